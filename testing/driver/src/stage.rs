//! The cluster on which a scenario runs, and the parts that all scenarios have.

use std::time::Duration;

use clap::ValueEnum;
use millrace_client::{GroupProtocol, ProducerConfig, TransactionConfig};
use serde::Serialize;
use tokio::runtime::{Builder, Runtime};

use crate::error::BenchError;
use crate::owned::Change;
use crate::process::BrokerUse;
use crate::raw::Cluster;
use crate::security::secure;
use crate::tally::{Outcome, Tally};
use crate::topic::TopicOptions;

/// Brokers that a scenario may kill.
pub trait Killable {
    /// The ids of the brokers.
    fn ids(&self) -> Vec<i32>;

    /// Kills broker `id`, starts it again after `downtime`, and waits until it answers clients.
    fn crash(&mut self, id: i32, downtime: Duration) -> Result<(), BenchError>;
}

/// The cluster and the topic of a run.
#[derive(Debug, Clone)]
pub struct Stage {
    /// Bootstrap addresses, separated by commas.
    pub bootstrap: String,
    /// Name of the topic. The names of groups, transactional ids and further topics begin with it.
    pub topic: String,
    /// Number of partitions of the topic.
    pub partitions: i32,
    /// Process ids of the brokers, if they run on this machine.
    pub pids: Vec<u32>,
}

/// The results of a scenario.
pub struct Measured {
    /// Records and bytes of the measured part.
    pub tally: Tally,
    /// Latencies, figures and faults.
    pub outcome: Outcome,
    /// Resource usage of the brokers in the measured part.
    pub broker: Option<BrokerUse>,
}

/// Starts a tokio runtime with this number of worker threads.
pub fn runtime(threads: usize) -> Result<Runtime, BenchError> {
    let built = Builder::new_multi_thread().worker_threads(threads).enable_all().build();
    built.map_err(|source| BenchError::Io { address: "this process".to_owned(), operation: "start tokio", source })
}

impl Stage {
    /// Returns a name for a group or a transactional id. Beside a user's topic, it must not be one of the user's own.
    pub fn client_name(&self, number: impl std::fmt::Display) -> String {
        format!("millrace-bench-{}-{number}", self.topic.trim_start_matches("millrace-bench-"))
    }
}

/// Returns the guard of a change that clients will make. `what` is the work of `undo`, in words.
pub fn undone_by(
    what: &'static str,
    undo: impl Future<Output = Result<(), BenchError>> + Send + 'static,
) -> Result<Change, BenchError> {
    let undo = move || {
        // The calling thread may belong to a runtime.
        if let Ok(Err(error)) = std::thread::spawn(|| runtime(1)?.block_on(undo)).join() {
            eprintln!("millrace-bench: cannot {what} of the run: {error}");
        }
    };
    Change::make(|| Ok(()), undo)
}

/// Returns a guard that aborts the transactions of `ids`. They would hold up the readers of a topic that stays.
pub fn open_transactions(stage: &Stage, ids: Vec<String>) -> Result<Change, BenchError> {
    let config = ProducerConfig::new(&stage.bootstrap);
    undone_by("abort the transactions", async move {
        for id in ids {
            secure(config.clone()).connect_transactional(TransactionConfig::new(id)).await?;
        }
        Ok(())
    })
}

/// Creates a second topic for the time of `work`, which gets its name.
pub fn with_topic(
    stage: &Stage,
    suffix: &str,
    options: &TopicOptions,
    work: impl FnOnce(&str) -> Result<Measured, BenchError>,
) -> Result<Measured, BenchError> {
    let name = format!("{}-{suffix}", stage.topic);
    let mut cluster = Cluster::open(&stage.bootstrap)?;
    let _topic = Change::topic(&stage.bootstrap, &name, options.keep_topic, || cluster.create_topic(&name, options))?;
    cluster.leaders(&name)?;
    work(&name)
}

/// The protocol of a consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Protocol {
    /// JoinGroup and SyncGroup.
    Classic,
    /// KIP-848. The brokers set the session timeout and the heartbeat interval.
    Consumer,
}

impl From<Protocol> for GroupProtocol {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::Classic => Self::Classic,
            Protocol::Consumer => Self::consumer(),
        }
    }
}
