//! Tests the series that the clients report to a recorder.

use metrics_exporter_prometheus::PrometheusBuilder;

use super::*;

/// The runtime has one thread, so the recorder of this thread gets all series.
#[tokio::test]
async fn the_guide_names_each_series_and_the_counts_are_exact() {
    let broker = Server::start();
    let recorder = PrometheusBuilder::new().build_recorder();
    let _installed = metrics::set_default_local_recorder(&recorder);
    let producer = Producer::connect(ProducerConfig::new(&broker.bootstrap())).await.unwrap();
    send(&producer, (0..30).map(|n| n.to_string())).await;
    let consumer = Consumer::connect(from_the_start(&broker)).await.unwrap();
    consumer.assign(&partitions()).unwrap();
    for _ in 0..20 {
        within(consumer.recv()).await.unwrap().done();
    }
    let sum = |name: &str| -> f64 {
        let text = recorder.handle().render();
        let series = text.lines().filter(|line| line.starts_with(&format!("millrace_client_{name}{{")));
        series.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
    };
    within(async {
        while [sum("lag_records"), sum("consumed_records_total")] != [10.0, 20.0] {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    assert_eq!([sum("produced_records_total"), sum("failed_records_total"), sum("buffered_bytes")], [30.0, 0.0, 0.0]);
    consumer.close().await.unwrap();
    assert_eq!(sum("lag_records"), 0.0, "a closed consumer withdraws its lags");
    for line in recorder.handle().render().lines().filter(|line| line.starts_with("millrace_client_")) {
        let name = line.trim_start_matches("millrace_client_").split('{').next().unwrap();
        assert!(include_str!("../../GUIDE.md").contains(&format!("`{name}`")), "{name}");
    }
}
