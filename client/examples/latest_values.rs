//! Prints the latest value of each key of a topic. With `follow`, it then prints every change:
//! `cargo run --example latest_values -- 127.0.0.1:9092 topic [follow]`.

use millrace_client::{ConsumerConfig, KeyUpdate, LatestValues, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "127.0.0.1:9092".to_owned());
    let topic = args.next().unwrap_or_else(|| "example".to_owned());
    let follows = args.next().is_some_and(|word| word == "follow");
    let print = async |update: KeyUpdate| {
        match update {
            KeyUpdate::Value(record) => println!("{} = {}", record.key_text(), record.value_text()),
            KeyUpdate::Deleted(record) => println!("{} was deleted", record.key_text()),
            KeyUpdate::CaughtUp => println!("waiting for changes"),
        }
        Ok(())
    };
    read(&bootstrap, &topic, follows, print).await
}

/// It commits nothing, so a start after a failure reads the whole table again.
pub(crate) async fn read(
    bootstrap: &str,
    topic: &str,
    follows: bool,
    apply: impl AsyncFn(KeyUpdate) -> Result<()>,
) -> Result<()> {
    let mut updates = LatestValues::connect(ConsumerConfig::new(bootstrap), topic, 1 << 30).await?;
    loop {
        match updates.next().await? {
            KeyUpdate::CaughtUp if !follows => return Ok(()),
            update => apply(update).await?,
        }
    }
}
