//! Reads all topics that match a pattern, in a group whose coordinator assigns the partitions (KIP-848):
//! `cargo run --example pattern -- 127.0.0.1:9092 'example.*' group [number of records]`.

use futures_util::{StreamExt, TryStreamExt};
use millrace_client::{Consumer, ConsumerConfig, GroupProtocol, OffsetReset, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "127.0.0.1:9092".to_owned());
    let pattern = args.next().unwrap_or_else(|| "example.*".to_owned());
    let group = args.next().unwrap_or_else(|| "example-pattern".to_owned());
    let count: usize = args.next().and_then(|count| count.parse().ok()).unwrap_or(usize::MAX);
    let mut config = ConsumerConfig::new(&bootstrap);
    config.group_id = Some(group);
    config.offset_reset = OffsetReset::Earliest;
    let consumer = Consumer::connect_with(config, GroupProtocol::consumer()).await?;
    consumer.subscribe_pattern(&pattern)?;
    let mut records = std::pin::pin!(consumer.stream().take(count));
    while let Some(record) = records.try_next().await? {
        println!("{}-{} @{}: {}", record.topic, record.partition, record.offset, record.value_text());
    }
    consumer.close().await
}
