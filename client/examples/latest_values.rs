//! Prints the latest value of each key of a topic. With `follow`, it then prints every change:
//! `cargo run --example latest_values -- 127.0.0.1:9092 topic [follow]`.

use futures_util::TryStreamExt;
use millrace_client::{ConsumerConfig, KeyUpdate, LatestValues, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "127.0.0.1:9092".to_owned());
    let topic = args.next().unwrap_or_else(|| "example".to_owned());
    let follows = args.next().is_some_and(|word| word == "follow");
    let config = ConsumerConfig::new(&bootstrap);
    let mut updates = std::pin::pin!(LatestValues::connect(config, &topic, 1 << 30).await?.stream());
    while let Some(update) = updates.try_next().await? {
        match update {
            KeyUpdate::Value(record) => println!("{} = {}", record.key_text(), record.value_text()),
            KeyUpdate::Deleted(record) => println!("{} was deleted", record.key_text()),
            KeyUpdate::CaughtUp if follows => println!("waiting for changes"),
            KeyUpdate::CaughtUp => break,
        }
    }
    Ok(())
}
