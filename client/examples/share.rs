//! Works on a topic as a queue until Ctrl-C, as a member of a share group. Start it several times, then produce records:
//! `cargo run --example share -- 127.0.0.1:9092 topic group`.
//!
//! A record with the value `retry` is released at its first delivery, and one without a value is rejected.

use millrace_client::{ClientError, Failure, RunConfig, ShareConfig, ShareConsumer, ShareRecord};

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let mut args = std::env::args().skip(1);
    let bootstrap = args.next().unwrap_or_else(|| "127.0.0.1:9092".to_owned());
    let topic = args.next().unwrap_or_else(|| "example".to_owned());
    let group = args.next().unwrap_or_else(|| "example-workers".to_owned());
    read(&bootstrap, &topic, &group, tokio::signal::ctrl_c(), handle).await
}

async fn handle(job: ShareRecord) -> Result<(), Failure> {
    println!("{}-{} @{}, delivery {}", job.topic, job.partition, job.offset, job.delivery_count);
    match &*job.value_text() {
        "" => Err(Failure::permanent("the job has no value")),
        "retry" if job.delivery_count == 1 => Err("the job asks for another delivery".into()),
        _ => Ok(()),
    }
}

pub(crate) async fn read<F: Future<Output = Result<(), Failure>>>(
    bootstrap: &str,
    topic: &str,
    group: &str,
    stop: impl Future,
    handler: impl FnMut(ShareRecord) -> F,
) -> Result<(), ClientError> {
    let consumer = ShareConsumer::connect(ShareConfig::new(bootstrap, group)).await?;
    consumer.subscribe(&[topic])?;
    consumer.run_with(RunConfig::default(), stop, handler).await
}
