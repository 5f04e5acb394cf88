//! The results of the sampler, which handlers read.

use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::Directory;
use millrace_types::{Instant, TopicId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::tables::Tables;
use super::traffic::Traffic;
use crate::lag::sample::{GroupLag, QueueSample};
use crate::missing::Missing;

/// An older sample is not shown. The sampler is then stuck, as behind a disk that hangs.
const SAMPLE_VALIDITY: Duration = Duration::from_secs(35);

/// The last sample of a broker. Unlike the tables, it has all of its topics and groups.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(super) topics: Vec<TopicSample>,
    /// Each group with its lag in the last samples, oldest first.
    pub(crate) groups: Vec<(GroupLag, Vec<Option<f64>>)>,
    /// Only this broker's metrics show them.
    #[serde(skip)]
    pub(super) queues: Vec<QueueSample>,
    /// The age of the oldest incomplete transaction, or 0; `None` if it is unknown.
    pub(crate) oldest_transaction_seconds: Option<f64>,
}

/// The part of a topic that one broker serves.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TopicSample {
    pub(super) id: TopicId,
    /// The number of partitions that the broker leads, and their size.
    pub(super) led: usize,
    pub(super) bytes: u64,
    /// The offsets between their log starts and high watermarks. Brokers of earlier releases do not count them.
    #[serde(default)]
    pub(super) records: Option<u64>,
    /// Their size in the remote store, if it is known for all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) remote_bytes: Option<u64>,
    pub(super) bytes_in_per_second: f64,
}

/// The last samples of all brokers.
#[derive(Debug, Default)]
pub(super) struct Samples {
    pub(super) known: Vec<Arc<Sample>>,
    pub(super) missing: Vec<Missing>,
}

/// The state of the history in one broker.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(super) tables: Mutex<Tables>,
    pub(super) last: Mutex<Option<(Instant, Arc<Sample>)>>,
    /// The samples of all brokers with the time of their arrival. Requests that wait for the lock share the next ones.
    pub(super) gathered: tokio::sync::Mutex<Option<(Instant, Arc<Samples>)>>,
    traffic: Mutex<Traffic>,
}

impl History {
    /// Returns the traffic of this broker up to this moment.
    pub(crate) fn traffic(&self, directory: &Directory) -> Traffic {
        let mut traffic = self.traffic.lock();
        traffic.collect(directory);
        traffic.clone()
    }

    /// Returns the last sample of this broker, if it is recent.
    pub(crate) fn sample(&self, now: Instant) -> Option<Arc<Sample>> {
        self.last.lock().clone().filter(|(at, _)| now.since(*at) < SAMPLE_VALIDITY).map(|(_, sample)| sample)
    }
}
