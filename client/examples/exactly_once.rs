//! Copies a topic to another one in upper case. Each record is in the output exactly once, even if the program is killed
//! and started again: `cargo run --example exactly_once -- 127.0.0.1:9092 input output [number of records]`.
//!
//! It polls instead of using `run`, because the transaction has to commit the offsets.

use std::time::Duration;

use millrace_client::{
    Consumer, ConsumerConfig, ConsumerRecord, Isolation, OffsetReset, ProducerConfig, ProducerRecord, Result,
    TransactionConfig, TransactionalProducer,
};

#[tokio::main]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "127.0.0.1:9092".to_owned());
    let input = args.next().unwrap_or_else(|| "example".to_owned());
    let output = args.next().unwrap_or_else(|| "example-upper".to_owned());
    let count = args.next().and_then(|count| count.parse().ok()).unwrap_or(usize::MAX);
    let upper = async |record: &ConsumerRecord| Ok(record.value_text().to_uppercase());
    copy_all(&bootstrap, "example-copier-1", &input, &output, count, upper).await
}

/// Each instance of the program needs its own transactional `id`, which it keeps when it restarts.
pub(crate) async fn copy_all(
    bootstrap: &str,
    id: &str,
    input: &str,
    output: &str,
    mut left: usize,
    transform: impl AsyncFn(&ConsumerRecord) -> Result<String>,
) -> Result<()> {
    let mut producer =
        TransactionalProducer::connect(ProducerConfig::new(bootstrap), TransactionConfig::new(id)).await?;

    let mut config = ConsumerConfig::new(bootstrap);
    config.group_id = Some("example-copier".to_owned());
    config.offset_reset = OffsetReset::Earliest;
    config.isolation = Isolation::ReadCommitted;
    config.auto_commit = false;
    let consumer = Consumer::connect(config).await?;
    consumer.subscribe(&[input])?;

    while left > 0 {
        let records = consumer.poll(Duration::from_secs(1)).await?;
        if records.is_empty() {
            continue;
        }
        match copy(&mut producer, &consumer, &records, output, &transform).await {
            Ok(()) => {
                println!("committed {} records", records.len());
                left = left.saturating_sub(records.len());
            }
            Err(error) if error.is_abortable() => {
                eprintln!("{error}");
                producer.abort().await?;
                consumer.rewind();
            }
            // After any other error, a restart continues behind the last committed transaction.
            Err(error) => return Err(error),
        }
    }
    producer.close().await?;
    consumer.close().await
}

/// Writes the results of `records` and the consumer's offsets in one transaction.
async fn copy(
    producer: &mut TransactionalProducer,
    consumer: &Consumer,
    records: &[ConsumerRecord],
    output: &str,
    transform: &impl AsyncFn(&ConsumerRecord) -> Result<String>,
) -> Result<()> {
    producer.begin()?;
    for record in records {
        let mut copy = ProducerRecord::to(output).value(transform(record).await?);
        copy.key = record.key.clone();
        producer.send(copy).await?;
    }
    producer.send_offsets(consumer.group_offsets()?).await?;
    producer.commit().await
}
