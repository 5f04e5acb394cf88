//! A worker of a job queue, which runs a program for each job, four at a time:
//!
//! ```text
//! millrace queue create emails
//! cargo run --example worker -- 127.0.0.1:9092 emails ./send-email
//! ```
//!
//! The program gets the job's value as its last argument. With exit code 0 the job is done, and with 65 it is a dead
//! letter at once. After any other end it comes again, when its back-off is over.

use std::process::{Child, Command};
use std::time::Duration;

use millrace_client::{ClientError, Failure, RunConfig, ShareConfig, ShareConsumer, ShareRecord};

/// `EX_DATAERR` of `sysexits.h`: the input is wrong, so that another attempt would fail too.
const BAD_JOB: i32 = 65;

#[tokio::main]
async fn main() -> Result<(), ClientError> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, queue, program, arguments @ ..] = &args[..] else {
        eprintln!("usage: worker BOOTSTRAP QUEUE PROGRAM [ARGUMENT]...");
        std::process::exit(2);
    };
    work(bootstrap, queue, program, arguments).await
}

pub(crate) async fn work(bootstrap: &str, queue: &str, program: &str, arguments: &[String]) -> Result<(), ClientError> {
    let consumer = ShareConsumer::connect(ShareConfig::new(bootstrap, queue)).await?;
    consumer.subscribe(&[queue])?;
    let handler = |job: ShareRecord| async move {
        execute(program, arguments, &job).await.inspect_err(|failure| {
            eprintln!("delivery {} of offset {} has failed: {failure}", job.delivery_count, job.offset);
        })
    };
    consumer.run_with(RunConfig::default().concurrency(4), std::future::pending::<()>(), handler).await
}

async fn execute(program: &str, arguments: &[String], job: &ShareRecord) -> Result<(), Failure> {
    let mut child = KillOnDrop(Command::new(program).args(arguments).arg(&*job.value_text()).spawn()?);
    loop {
        match child.0.try_wait()? {
            None => tokio::time::sleep(Duration::from_millis(5)).await,
            Some(status) if status.success() => return Ok(()),
            Some(status) if status.code() == Some(BAD_JOB) => return Err(Failure::permanent(status.to_string())),
            Some(status) => return Err(status.to_string().into()),
        }
    }
}

/// Ends the program when its handler is cancelled, because another worker may have the job then.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}
