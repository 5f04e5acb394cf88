//! Copies a topic to another one in upper case, until Ctrl-C. Each record is in the output exactly once, even if the
//! program is killed and started again: `cargo run --example exactly_once -- 127.0.0.1:9092 input output`.

use millrace_client::{ConsumerRecord, ProducerRecord, Properties, Result, RunConfig};

#[tokio::main]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "127.0.0.1:9092".to_owned());
    let input = args.next().unwrap_or_else(|| "example".to_owned());
    let output = args.next().unwrap_or_else(|| "example-upper".to_owned());
    let upper = async |record: &ConsumerRecord| Ok(record.value_text().to_uppercase());
    copy_all(&bootstrap, "example-copier-1", &input, &output, tokio::signal::ctrl_c(), upper).await
}

/// Each instance of the program needs its own transactional `id`, which it keeps when it restarts.
pub(crate) async fn copy_all(
    bootstrap: &str,
    id: &str,
    input: &str,
    output: &str,
    stop: impl Future,
    transform: impl AsyncFn(&ConsumerRecord) -> Result<String>,
) -> Result<()> {
    let settings = Properties::default()
        .with("bootstrap.servers", bootstrap)
        .with("group.id", "example-copier")
        .with("auto.offset.reset", "earliest")
        .with("transactional.id", id);
    let (producer, transactions) = settings.transactional_producer()?;
    let producer = producer.connect_transactional(transactions).await?;
    let consumer = settings.consumer()?.connect().await?;
    consumer.subscribe(&[input])?;
    let copying = consumer.run_transactions(producer, RunConfig::default(), stop, async |records| {
        let mut copies = Vec::new();
        for record in &records {
            copies.push(ProducerRecord::from(record).topic(output).value(transform(record).await?));
        }
        Ok(copies)
    });
    copying.await
}
