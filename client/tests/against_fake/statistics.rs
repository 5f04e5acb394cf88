//! Tests the series that the clients report to a recorder.

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};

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
    let sum = |name: &str| sum(&recorder, name);
    until(|| [sum("lag_records"), sum("consumed_records_total")] == [10.0, 20.0]).await;
    assert_eq!([sum("produced_records_total"), sum("failed_records_total"), sum("buffered_bytes")], [30.0, 0.0, 0.0]);
    consumer.close().await.unwrap();
    assert_eq!(sum("lag_records"), 0.0, "a closed consumer withdraws its lags");
    broker.with(|kafka| kafka.produce_error = millrace_client::ErrorCode::MessageTooLarge.code());
    assert!(producer.deliver(ProducerRecord::to("t")).await.is_err());
    assert_eq!([sum("produced_records_total"), sum("failed_records_total")], [30.0, 1.0]);
    assert_documented(&recorder);
}

/// The sum of the series `name` over all labels.
pub(super) fn sum(recorder: &PrometheusRecorder, name: &str) -> f64 {
    let text = recorder.handle().render();
    let series = text.lines().filter(|line| line.starts_with(&format!("millrace_client_{name}{{")));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

/// Asserts that each series has a description, and is in the guide.
pub(super) fn assert_documented(recorder: &PrometheusRecorder) {
    let text = recorder.handle().render();
    for line in text.lines().filter_map(|line| line.strip_prefix("# TYPE millrace_client_")) {
        let name = line.split(' ').next().unwrap();
        assert!(text.contains(&format!("# HELP millrace_client_{name} ")), "{name}");
        assert!(include_str!("../../GUIDE.md").contains(&format!("`{name}`")), "{name}");
    }
}
