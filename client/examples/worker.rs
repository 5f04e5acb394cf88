//! A worker of a job queue, which runs a program for each job:
//!
//! ```text
//! millrace queue create emails
//! cargo run --example worker -- 127.0.0.1:9092 emails ./send-email
//! ```
//!
//! The program gets the job's value as its last argument. With exit code 0 the job is done, and with 65 it is a dead
//! letter at once. After any other end it comes again, when its back-off is over.

use std::process::Command;
use std::time::Duration;

use millrace_client::{Acknowledgement, AcknowledgementMode, Result, ShareConfig, ShareConsumer};

/// `EX_DATAERR` of `sysexits.h`: the input is wrong, so that another attempt would fail too.
const BAD_JOB: i32 = 65;

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, queue, program, arguments @ ..] = &args[..] else {
        eprintln!("usage: worker BOOTSTRAP QUEUE PROGRAM [ARGUMENT]...");
        std::process::exit(2);
    };
    let mut config = ShareConfig::new(bootstrap, queue);
    // The jobs of one poll must be done before their locks end.
    (config.acknowledgement_mode, config.max_poll_records) = (AcknowledgementMode::Explicit, 10);
    let mut consumer = ShareConsumer::connect(config).await?;
    consumer.subscribe(&[queue])?;
    loop {
        for job in consumer.poll(Duration::from_secs(1)).await? {
            let run = || Command::new(program).args(arguments).arg(&*job.value_text()).status();
            let decision = match tokio::task::block_in_place(run).map(|status| status.code()) {
                Ok(Some(0)) => Acknowledgement::Accept,
                Ok(Some(BAD_JOB)) => Acknowledgement::Reject,
                other => {
                    eprintln!("delivery {} of offset {} has failed: {other:?}", job.delivery_count, job.offset);
                    Acknowledgement::Release
                }
            };
            consumer.acknowledge(&job, decision)?;
        }
        for (partition, result) in consumer.commit().await? {
            if let Err(error) = result {
                eprintln!("jobs of {partition} may run again: {error}");
            }
        }
    }
}
