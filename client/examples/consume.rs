//! Prints a topic from its beginning, without a group, until Ctrl-C:
//! `cargo run --example consume -- 127.0.0.1:9092 topic`.

use std::time::Duration;

use millrace_client::{Admin, ClientConfig, TopicPartition};
use millrace_client::{ClientError, Consumer, ConsumerConfig, ConsumerRecord, Failure, OffsetReset, RunConfig};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "127.0.0.1:9092".to_owned());
    let topic = args.next().unwrap_or_else(|| "example".to_owned());
    read(&bootstrap, &topic, tokio::signal::ctrl_c(), print).await
}

async fn print(record: ConsumerRecord) -> Result<(), Failure> {
    println!("{}-{} @{}: {}", record.topic, record.partition, record.offset, record.value_text());
    Ok(())
}

pub(crate) async fn read<F: Future<Output = Result<(), Failure>>>(
    bootstrap: &str,
    topic: &str,
    stop: impl Future,
    handler: impl FnMut(ConsumerRecord) -> F,
) -> Result<(), ClientError> {
    let admin = Admin::connect(ClientConfig::new(bootstrap)).await?;
    let described = admin.wait_for_topic(topic, Duration::from_secs(5)).await?;
    let mut config = ConsumerConfig::new(bootstrap);
    config.offset_reset = OffsetReset::Earliest;
    let consumer = Consumer::connect(config).await?;
    let partitions = described.partitions.iter().map(|p| TopicPartition::new(topic, p.partition));
    consumer.assign(&partitions.collect::<Vec<_>>())?;
    consumer.run_with(RunConfig::default(), stop, handler).await
}
