//! The options of `failover`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use millrace_driver::brokers::{Brokers, Launch};
use millrace_driver::error::BenchError;
use millrace_driver::parse::{bytes, report_file, whole_rate};
use millrace_driver::values::Values;
use rustix::process::Signal;
use serde::Serialize;

/// How the leader fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Action {
    /// SIGKILL: the process ends at once.
    Kill,
    /// SIGSTOP: the process hangs, and its connections stay open.
    Stop,
    /// SIGTERM: the broker stops gracefully.
    Term,
}

impl Action {
    /// Restarts a broker that has exited, or resumes a paused one.
    pub(crate) fn undo(self, brokers: &mut Brokers, id: i32) -> Result<(), BenchError> {
        match self {
            Self::Kill | Self::Term => brokers.restart(id),
            Self::Stop => brokers.signal(id, Signal::CONT),
        }
    }

    pub(crate) const fn signal(self) -> Signal {
        match self {
            Self::Kill => Signal::KILL,
            Self::Stop => Signal::STOP,
            Self::Term => Signal::TERM,
        }
    }
}

/// Options of `failover`.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct Failover {
    /// Bootstrap addresses of the cluster, separated by commas.
    #[arg(long, short)]
    pub(crate) bootstrap: String,
    /// Id of a broker and the command that runs it, as in `1=millrace serve --broker-id 1`. Repeat it for each broker.
    /// The command is split at spaces.
    #[arg(long = "broker", value_name = "ID=COMMAND", required = true)]
    broker: Vec<String>,
    /// Topic to produce to. It is created if it does not exist.
    #[arg(long, default_value = "failover")]
    pub(crate) topic: String,
    /// Partition to produce to.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(i32).range(0..=100_000))]
    pub(crate) partition: i32,
    /// Let the first `--broker` lead this number of partitions, and measure its failure instead of that of one
    /// partition's leader. The measured time ends when each partition has acknowledged a record that was sent after the
    /// failure.
    #[arg(long, conflicts_with_all = ["partition", "rate"], value_parser = clap::value_parser!(i32).range(1..=100_000))]
    pub(crate) leaders: Option<i32>,
    /// Degrade a leader instead, once, and compare latencies: before, in the first 5 s, later, and with that broker
    /// dead. The other three phases last this long. The default fault pauses the broker for 300 ms in each 400.
    /// A topic that exists needs a partition for each broker.
    #[arg(long, value_name = "SECONDS", value_parser = millrace_driver::parse::seconds)]
    #[arg(conflicts_with_all = ["partition", "leaders", "action", "trials"])]
    pub(crate) degraded: Option<Duration>,
    /// Shell command that begins another fault, and returns. It gets `$BROKER_ID` and `$BROKER_PID`.
    #[arg(long, value_name = "COMMAND", requires = "degraded")]
    pub(crate) fault_begin: Option<String>,
    /// Shell command that ends this fault. It does not run if the tool is interrupted.
    #[arg(long, value_name = "COMMAND", requires = "fault_begin")]
    pub(crate) fault_end: Option<String>,
    /// Replicas of the created topic.
    #[arg(long, default_value_t = 3)]
    pub(crate) replication_factor: i16,
    /// Setting of the created topic, as in `min.insync.replicas=2`; may be repeated.
    #[arg(long = "topic-config", value_name = "KEY=VALUE", value_parser = millrace_driver::parse::key_value)]
    pub(crate) topic_config: Vec<(String, String)>,
    /// How the leader fails.
    #[arg(long, value_enum, default_value_t = Action::Kill)]
    pub(crate) action: Action,
    /// Number of trials.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) trials: u32,
    /// Records per second.
    #[arg(long, default_value_t = 1_000, value_parser = whole_rate(1_000_000))]
    pub(crate) rate: u64,
    /// Bytes of a record's value.
    #[arg(long, default_value_t = 100, value_parser = bytes(1..=1 << 20))]
    pub(crate) record_size: u32,
    /// Seconds of undisturbed load before each trial.
    #[arg(long, default_value = "2", value_parser = millrace_driver::parse::seconds)]
    pub(crate) settle: Duration,
    /// Milliseconds after which the client gives up a request without a response, for example to a hanging leader.
    #[arg(long, default_value = "1000", value_parser = millrace_driver::parse::millis)]
    pub(crate) request_timeout: Duration,
    /// Milliseconds between two attempts of the client.
    #[arg(long, default_value = "10", value_parser = millrace_driver::parse::millis)]
    pub(crate) retry_backoff: Duration,
    /// Write the result as JSON; `-` for standard output instead of the summary.
    #[arg(long, value_name = "FILE", value_parser = report_file)]
    pub(crate) json: Option<PathBuf>,
    /// Do not print single trials.
    #[arg(long, short)]
    pub(crate) quiet: bool,
}

impl Failover {
    /// Parses the `--broker ID=COMMAND` options into the brokers' command lines.
    pub(super) fn brokers(&self) -> Result<Vec<Launch>, BenchError> {
        Launch::parse_all(&self.broker)
    }

    /// Returns a filler value of `--record-size` bytes for the produced records.
    pub(super) fn value(&self) -> Vec<u8> {
        Values::new(1).value(usize::try_from(self.record_size).unwrap_or(1))
    }

    /// Number of replicas that must be in sync before a trial.
    pub(super) fn replicas(&self) -> usize {
        usize::try_from(self.replication_factor).unwrap_or(1).max(1)
    }
}
