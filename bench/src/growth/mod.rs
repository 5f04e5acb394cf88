//! Measures how the broker and its command line scale: each job runs at one size, and at ten times that size.
//!
//! The tool starts new brokers for each measurement. A cost that grows faster than expected points to a bug, such as a
//! full scan per item, or a warning that is logged without a rate limit.

mod broker;
mod commands;
mod fill;
mod metadata;
mod options;
mod replicas;
mod segments;
mod table;
mod unauthenticated_clients;
mod written;

use millrace_driver::error::BenchError;
use rustix::process::{Resource, getrlimit, setrlimit};

pub(crate) use options::Growth;
use options::Job;
use table::{Figure, Report, Row};

/// Maximum partitions that one request may create, in Millrace and in Kafka.
const TOPIC_PARTITIONS: u32 = 10_000;

/// Measures each job and writes a table.
///
/// # Errors
/// At least one job has failed. The printed table shows which.
pub(crate) fn run(options: &Growth) -> Result<(), BenchError> {
    let mut limit = getrlimit(Resource::Nofile);
    // Raise the file descriptor limit, since some jobs open more connections than the usual soft limit allows. If that
    // fails, those jobs fail with "too many open files".
    limit.current = limit.maximum;
    let _ignored = setrlimit(Resource::Nofile, limit);
    let mut rows = Vec::new();
    for (job, small, large) in options.jobs()? {
        let figures = [small, large].map(|size| {
            let figures = measure(options, job, size);
            if !options.quiet {
                print(job, size, &figures);
            }
            figures
        });
        rows.extend(Row::of(job, (small, large), figures));
    }
    Report::new(options, rows).publish(options.json.as_deref())
}

fn measure(options: &Growth, job: Job, size: u32) -> Result<Vec<Figure>, BenchError> {
    match job {
        Job::Metadata => metadata::request_all(options, size),
        Job::Replicas => replicas::lead(options, size),
        Job::Retention => segments::remove(options, size),
        Job::Descriptors => written::under_a_limit(options, size),
        Job::Restart => segments::restart(options, size),
        Job::Consume => commands::consume(options, size),
        Job::Describe => commands::describe(options, size),
        Job::Produce => commands::produce(options, size),
        Job::Warnings => unauthenticated_clients::warnings(options, size),
        Job::Frames => unauthenticated_clients::frames(options, size),
    }
}

fn print(job: Job, size: u32, figures: &Result<Vec<Figure>, BenchError>) {
    match figures {
        Ok(figures) => {
            figures.iter().for_each(|figure| eprintln!("{job:?} {size}: {}: {}", figure.what, figure.shown()))
        }
        Err(error) => eprintln!("{job:?} {size}: the measurement failed: {error}"),
    }
}

/// Converts a job's size to the `i32` that the Kafka protocol uses for partition counts.
fn partitions(size: u32) -> Result<i32, BenchError> {
    i32::try_from(size).map_err(|_| BenchError::Options(format!("{size} partitions are too many")))
}

/// Splits `size` partitions into topics that one request can create. Yields the name and the partitions of each.
fn wide_topics(size: u32) -> impl Iterator<Item = (String, i32)> {
    let topic = move |first: u32| {
        (format!("wide-{}", first / TOPIC_PARTITIONS), TOPIC_PARTITIONS.min(size - first).cast_signed())
    };
    (0..size).step_by(TOPIC_PARTITIONS as usize).map(topic)
}
