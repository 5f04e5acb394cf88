//! Reads all topics that match a pattern until Ctrl-C, in a group whose coordinator assigns the partitions (KIP-848):
//! `cargo run --example pattern -- 127.0.0.1:9092 'example.*' group`.

use millrace_client::{
    ClientError, Consumer, ConsumerConfig, ConsumerRecord, Failure, GroupProtocol, OffsetReset, RunConfig,
};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "127.0.0.1:9092".to_owned());
    let pattern = args.next().unwrap_or_else(|| "example.*".to_owned());
    let group = args.next().unwrap_or_else(|| "example-pattern".to_owned());
    read(&bootstrap, &pattern, &group, tokio::signal::ctrl_c(), print).await
}

async fn print(record: ConsumerRecord) -> Result<(), Failure> {
    println!("{}-{} @{}: {}", record.topic, record.partition, record.offset, record.value_text());
    Ok(())
}

pub(crate) async fn read<F: Future<Output = Result<(), Failure>>>(
    bootstrap: &str,
    pattern: &str,
    group: &str,
    stop: impl Future,
    handler: impl FnMut(ConsumerRecord) -> F,
) -> Result<(), ClientError> {
    let mut config = ConsumerConfig::new(bootstrap);
    config.group_id = Some(group.to_owned());
    config.offset_reset = OffsetReset::Earliest;
    let consumer = Consumer::connect_with(config, GroupProtocol::consumer()).await?;
    consumer.subscribe_pattern(pattern)?;
    consumer.run_with(RunConfig::default(), stop, handler).await
}
