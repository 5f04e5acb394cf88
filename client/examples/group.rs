//! Reads a topic as a member of a group, until Ctrl-C. Start it twice to see a rebalance:
//! `cargo run --example group -- 127.0.0.1:9092 topic group`.

use std::sync::Arc;

use millrace_client::{Assignor, BoxFuture, RebalanceListener, TopicPartition};
use millrace_client::{ClientError, Consumer, ConsumerConfig, ConsumerRecord, Failure, OffsetReset, RunConfig};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "127.0.0.1:9092".to_owned());
    let topic = args.next().unwrap_or_else(|| "example".to_owned());
    let group = args.next().unwrap_or_else(|| "example-group".to_owned());
    read(&bootstrap, &topic, &group, tokio::signal::ctrl_c(), print).await
}

async fn print(record: ConsumerRecord) -> Result<(), Failure> {
    println!("{}-{} @{}: {}", record.topic, record.partition, record.offset, record.value_text());
    Ok(())
}

pub(crate) async fn read<F: Future<Output = Result<(), Failure>>>(
    bootstrap: &str,
    topic: &str,
    group: &str,
    stop: impl Future,
    handler: impl FnMut(ConsumerRecord) -> F,
) -> Result<(), ClientError> {
    let mut config = ConsumerConfig::new(bootstrap);
    config.group_id = Some(group.to_owned());
    config.offset_reset = OffsetReset::Earliest;
    config.assignors = vec![Assignor::CooperativeSticky];
    let consumer = Consumer::connect(config).await?;
    consumer.subscribe_with(&[topic], Arc::new(Printer))?;
    consumer.run_with(RunConfig::default(), stop, handler).await
}

struct Printer;

fn announce<'a>(change: &'static str, partitions: &'a [TopicPartition]) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let names: Vec<String> = partitions.iter().map(ToString::to_string).collect();
        println!("{change}: {}", names.join(" "));
    })
}

impl RebalanceListener for Printer {
    fn assigned<'a>(&'a self, _consumer: &'a Consumer, partitions: &'a [TopicPartition]) -> BoxFuture<'a, ()> {
        announce("assigned", partitions)
    }

    fn revoked<'a>(&'a self, _consumer: &'a Consumer, partitions: &'a [TopicPartition]) -> BoxFuture<'a, ()> {
        announce("revoked", partitions)
    }

    fn lost<'a>(&'a self, _consumer: &'a Consumer, partitions: &'a [TopicPartition]) -> BoxFuture<'a, ()> {
        announce("lost", partitions)
    }
}
