//! Works on a topic as a queue, as a member of a share group. Start it several times, then produce records:
//! `cargo run --example share -- 127.0.0.1:9092 topic group [number of records]`.
//!
//! A record with the value `retry` is released at its first delivery, and one without a value is rejected.

use std::time::Duration;

use millrace_client::{Acknowledgement, AcknowledgementMode, Result, ShareConfig, ShareConsumer};

#[tokio::main]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "127.0.0.1:9092".to_owned());
    let topic = args.next().unwrap_or_else(|| "example".to_owned());
    let group = args.next().unwrap_or_else(|| "example-workers".to_owned());
    let mut left: usize = args.next().and_then(|count| count.parse().ok()).unwrap_or(usize::MAX);
    let mut config = ShareConfig::new(&bootstrap, group);
    config.acknowledgement_mode = AcknowledgementMode::Explicit;
    let mut consumer = ShareConsumer::connect(config).await?;
    consumer.subscribe(&[&topic])?;
    while left > 0 {
        for job in consumer.poll(Duration::from_secs(1)).await? {
            let decision = match &*job.value_text() {
                "" => Acknowledgement::Reject,
                "retry" if job.delivery_count == 1 => Acknowledgement::Release,
                _ => Acknowledgement::Accept,
            };
            println!("{}-{} @{}, delivery {}: {decision:?}", job.topic, job.partition, job.offset, job.delivery_count);
            consumer.acknowledge(&job, decision)?;
            left = left.saturating_sub(1);
        }
        for (partition, result) in consumer.commit().await? {
            if let Err(error) = result {
                eprintln!("records of {partition} may be delivered again: {error}");
            }
        }
    }
    consumer.close().await
}
