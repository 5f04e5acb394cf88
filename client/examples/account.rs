//! An event-sourced account that is never overdrawn, although four tellers withdraw from it at once:
//! `cargo run --example account -- 127.0.0.1:9092`.

use std::time::Duration;

use millrace_client::admin::NewTopic;
use millrace_client::kv::ABSENT;
use millrace_client::{Admin, ClientConfig, Consumer, ConsumerConfig, ErrorCode, OffsetSpec, Result, TopicPartition};
use millrace_client::{Producer, ProducerConfig, ProducerRecord};

const TOPIC: &str = "accounts";
const ACCOUNT: &str = "alice";

#[tokio::main]
async fn main() -> Result<()> {
    let bootstrap = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:9092".to_owned());
    let topic = NewTopic::new(TOPIC, 1).config("conditional.append.enable", "true").config("retention.ms", "-1");
    let admin = Admin::connect(ClientConfig::new(&bootstrap)).await?;
    if let Some((_, Err(error))) = admin.create_topics(&[topic], false).await?.pop()
        && error.code() != Some(ErrorCode::TopicAlreadyExists)
    {
        return Err(error);
    }
    book(&bootstrap, 100).await?;
    futures_util::future::try_join_all((0..4).map(|_| book(&bootstrap, -30))).await?;
    Ok(())
}

/// Appends an event with `amount`, if the balance after all earlier events allows it.
pub(crate) async fn book(bootstrap: &str, amount: i64) -> Result<()> {
    let producer = Producer::connect(ProducerConfig::new(bootstrap)).await?;
    let consumer = Consumer::connect(ConsumerConfig::new(bootstrap)).await?;
    let partition = TopicPartition::new(TOPIC, 0);
    consumer.assign(std::slice::from_ref(&partition))?;
    consumer.seek(&partition, 0)?;
    let mut balance = 0;
    let mut version = ABSENT;
    loop {
        let end = consumer.offsets(&[(partition.clone(), OffsetSpec::Latest)].into()).await?[&partition].offset;
        while consumer.position(&partition).await? < end {
            let events = consumer.poll(Duration::from_secs(1)).await?;
            for event in events.iter().filter(|event| event.key_text() == ACCOUNT) {
                balance += event.value_text().parse::<i64>().unwrap_or(0);
                version = event.offset;
            }
        }
        if balance + amount < 0 {
            println!("{amount:+} is declined: the balance is {balance}");
            return Ok(());
        }
        // Events of other accounts have other keys, and do not disturb this condition.
        let event = ProducerRecord::to(TOPIC).key(ACCOUNT).value(amount.to_string()).expect_key_offset(version);
        match producer.send(event).await?.await {
            Err(error) if error.unmet().is_some() => println!("{amount:+} is checked again: an event came between"),
            booked => {
                println!("{amount:+} is booked at offset {}: the balance is {}", booked?.offset, balance + amount);
                return Ok(());
            }
        }
    }
}
