//! The options of `openmessaging`, and the load that results from them.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use millrace_driver::error::BenchError;
use millrace_driver::parse::{bytes, key_value, millis, seconds};
use millrace_driver::stage::Protocol;
use serde::Serialize;

use super::file::WorkloadFile;
use crate::load::Codec;

/// OpenMessaging's `max-rate` files use this rate to mean "no limit".
const UNLIMITED: f64 = 10_000_000.0;
/// Each client needs local ports, of which Linux has about 28,000 for one broker.
const CLIENTS_MAX: usize = 10_000;
/// The ledger has an entry for each combination of a partition, a producer and a group.
const ENTRIES_MAX: usize = 10_000_000;
/// The timeline has an entry for each second.
const SECONDS_MAX: f64 = 30.0 * 86_400.0;

/// Settings of `openmessaging`.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct OpenMessaging {
    /// A workload file of the OpenMessaging Benchmark, in YAML.
    #[arg(value_parser = load)]
    pub(super) file: WorkloadFile,
    /// Multiply the file's rate by this.
    #[arg(long, value_name = "FACTOR", default_value = "1", value_parser = factor)]
    rate_scale: f64,
    /// Multiply the file's duration and warm-up by this.
    #[arg(long, value_name = "FACTOR", default_value = "1", value_parser = factor)]
    duration_scale: f64,
    /// Multiply the file's backlog by this.
    #[arg(long, value_name = "FACTOR", default_value = "1", value_parser = factor)]
    backlog_scale: f64,
    /// Multiply the file's number of topics by this. The total rate stays.
    #[arg(long, value_name = "FACTOR", default_value = "1", value_parser = factor)]
    topic_scale: f64,
    /// Seconds to fill and drain the backlog. By default, a minute plus ten times the filling at the given rate.
    #[arg(long, value_parser = seconds)]
    backlog_timeout: Option<Duration>,
    /// Seconds without progress after the load, after which records count as unanswered or lost.
    #[arg(long, default_value = "30", value_parser = seconds)]
    pub(super) timeout: Duration,
    /// Replicas of the topics; -1 for the cluster's default.
    #[arg(long, default_value_t = -1, allow_negative_numbers = true)]
    pub(super) replication_factor: i16,
    /// Setting of the topics, as in `flush.messages=1`; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(super) topic_config: Vec<(String, String)>,
    /// Do not delete the topics.
    #[arg(long)]
    pub(super) keep_topic: bool,
    /// Bytes of records in one batch before compression.
    #[arg(long, default_value_t = 1 << 20, value_parser = bytes(1..=64 << 20))]
    pub(super) batch_size: u32,
    /// Milliseconds that a producer waits to fill a batch.
    #[arg(long, default_value = "1", value_parser = millis)]
    pub(super) linger: Duration,
    /// Compression of batches.
    #[arg(long, value_enum, default_value_t = Codec::None)]
    pub(super) codec: Codec,
    /// The protocol of the groups.
    #[arg(long, value_enum, default_value_t = Protocol::Classic)]
    pub(super) protocol: Protocol,
}

/// The speed of the producers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Pace {
    /// Records per second over all producers.
    Rate(f64),
    /// As fast as the cluster acknowledges records.
    Unlimited,
    /// As fast as the groups read records.
    Sustained,
}

/// The scaled load.
#[derive(Debug)]
pub(super) struct Plan {
    /// The file, with the scaled number of topics.
    pub(super) file: WorkloadFile,
    pub(super) pace: Pace,
    pub(super) warm_up: Duration,
    pub(super) duration: Duration,
    /// Records, as a sum over all groups.
    pub(super) backlog: u64,
    /// Zero without a backlog.
    pub(super) backlog_timeout: Duration,
    pub(super) timeout: Duration,
}

impl OpenMessaging {
    /// Checks that one process can generate the scaled load.
    pub(crate) fn validate(&self) -> Result<(), BenchError> {
        self.plan().map(drop)
    }

    /// The scaled records per second, if the rate is fixed.
    pub(crate) fn rate(&self) -> Option<f64> {
        if let Pace::Rate(rate) = self.plan().ok()?.pace { Some(rate) } else { None }
    }

    pub(super) fn plan(&self) -> Result<Plan, BenchError> {
        let topics = ((self.file.topics as f64 * self.topic_scale).round() as usize).max(1);
        let file = WorkloadFile { topics, ..self.file.clone() };
        check_size(&file).map_err(BenchError::Options)?;
        let time = |seconds: f64, flag: &str| {
            let time = Duration::try_from_secs_f64(seconds).ok().filter(|_| seconds <= SECONDS_MAX);
            time.ok_or_else(|| BenchError::Options(format!("the run could take more than 30 days: lower {flag}")))
        };
        let rate = file.rate * self.rate_scale;
        let backlog_bytes = file.backlog_gib * self.backlog_scale * f64::from(1u32 << 30);
        let backlog = (backlog_bytes / file.record_size as f64).ceil() as u64;
        let backlog_seconds = match self.backlog_timeout {
            _ if backlog == 0 => 0.0,
            Some(timeout) => timeout.as_secs_f64(),
            None => 60.0 + 10.0 * backlog as f64 / (rate * file.groups_per_topic as f64),
        };
        Ok(Plan {
            pace: match rate {
                UNLIMITED.. => Pace::Unlimited,
                _ if rate > 0.0 => Pace::Rate(rate),
                _ => Pace::Sustained,
            },
            warm_up: time(file.warm_up_minutes * 60.0 * self.duration_scale, "--duration-scale")?,
            duration: time(file.minutes * 60.0 * self.duration_scale, "--duration-scale")?,
            backlog,
            backlog_timeout: time(backlog_seconds, "--backlog-scale or --backlog-timeout")?,
            timeout: time(self.timeout.as_secs_f64(), "--timeout")?,
            file,
        })
    }
}

/// Checks that the clients and the ledger fit into one process.
pub(super) fn check_size(file: &WorkloadFile) -> Result<(), String> {
    let clients = file.producers().saturating_add(file.consumers());
    if clients > CLIENTS_MAX {
        return Err(format!("{clients} clients exceed the {CLIENTS_MAX} of one process: use --topic-scale"));
    }
    if file.producers() * file.groups_per_topic.max(1) > ENTRIES_MAX / file.partitions_per_topic as usize {
        return Err(format!("partitions times producers times groups exceed {ENTRIES_MAX}: lower one of them"));
    }
    Ok(())
}

fn load(path: &str) -> Result<WorkloadFile, String> {
    WorkloadFile::load(Path::new(path))
}

fn factor(text: &str) -> Result<f64, &'static str> {
    let factor = text.parse().ok().filter(|factor: &f64| (1e-6..=1e6).contains(factor));
    factor.ok_or("expected a factor from 0.000001 to 1000000, as in 0.1")
}
