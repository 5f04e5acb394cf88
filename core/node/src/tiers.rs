//! The state of tiered storage on this broker, for metrics, the log and the HTTP interface.

pub mod apps;

use std::time::Duration;

use millrace_cluster::Directory;
use millrace_metadata::{Broker, Image};
use millrace_replica::PartitionView;
use millrace_tier::TieringProblem;
use millrace_types::{Instant, TopicPartition};

use crate::front_state::FrontState;

/// Uploads count as stalled when a sealed segment has waited this long, even if no call has failed.
const STALL_THRESHOLD: Duration = Duration::from_secs(15 * 60);

/// How long a failed remote read is reported.
const READ_FAILURE_TTL: Duration = Duration::from_secs(60);

/// Whether this broker has work in the store, and is no mere witness.
pub(crate) fn needs_store(image: &Image) -> bool {
    image.uses_store_here() && image.local().broker.and_then(|id| image.broker(id)).is_some_and(Broker::holds_data)
}

/// Whether nothing is to be uploaded, and the store is not verified either.
fn is_idle(directory: &Directory, image: &Image) -> bool {
    !image.has_uploads() && !directory.store().is_verified()
}

/// The cause of a remote read that has failed lately.
#[must_use]
pub fn read_failure(reader: &millrace_tier::Reader, now: Instant) -> Option<String> {
    reader.stats().last_failure.filter(|(at, _)| now.since(*at) < READ_FAILURE_TTL).map(|(_, cause)| cause)
}

/// The uploads of a partition that this broker leads.
#[derive(Debug)]
pub struct Uploads {
    /// The size of the batches in the store; `None` until the leader has read the manifest.
    pub remote_bytes: Option<u64>,
    /// The number of objects with records.
    pub objects: u64,
    /// The size of the sealed segments that wait for their upload.
    pub lag_bytes: u64,
    /// How long the oldest of them has waited.
    pub lag: Duration,
    /// The number of objects that may have records which the log lacks.
    pub unexplained: u64,
    /// The reason why the uploads are stalled.
    pub problem: Option<String>,
    /// The reason why expired objects stay in the store.
    pub sweep_failure: Option<String>,
}

impl Uploads {
    /// Returns `None` unless the replica leads.
    #[must_use]
    pub fn of(view: &PartitionView, now: Instant) -> Option<Self> {
        let status = view.tier_status()?;
        let lag = status.waiting_since.map_or(Duration::ZERO, |since| now.since(since));
        let late = || {
            let minutes = lag.as_secs() / 60;
            format!("a segment has waited for {minutes} minutes, because the store is slow or a transaction is open")
        };
        let (problem, sweep_failure) = match &status.problem {
            Some(TieringProblem::Sweep(cause)) => (None, Some(cause.clone())),
            other => (other.as_ref().map(ToString::to_string), None),
        };
        Some(Self {
            remote_bytes: status.remote_bytes,
            objects: status.objects,
            unexplained: status.unexplained,
            lag_bytes: status.waiting_bytes,
            lag,
            sweep_failure,
            problem: problem.or_else(|| (lag >= STALL_THRESHOLD).then(late)),
        })
    }
}

/// The totals of a broker.
#[derive(Debug, Default)]
pub struct TierTotals {
    /// The size of its replicas of tiered topics.
    pub local_bytes: u64,
    /// The sum of [`Uploads::remote_bytes`].
    pub remote_bytes: u64,
    /// The sum of [`Uploads::objects`].
    pub objects: u64,
    /// The sum of [`Uploads::unexplained`].
    pub unexplained: u64,
    /// The sum of [`Uploads::lag_bytes`].
    pub lag_bytes: u64,
    /// The greatest [`Uploads::lag`].
    pub lag: Duration,
    /// The partitions whose uploads are stalled.
    pub stalled: Vec<TopicPartition>,
    /// The reason why segments stay on the disk: a store that is not verified, or the first stalled partition.
    pub problem: Option<String>,
    /// The reason why a purge or a sweep does not advance.
    pub purge_failure: Option<String>,
    /// The cause of a remote read that has failed lately.
    pub read_failure: Option<String>,
}

impl TierTotals {
    /// Looks at every replica, unless the cluster does not use a store.
    #[must_use]
    pub fn of(front: &FrontState, now: Instant) -> Self {
        let directory = &front.directory;
        let image = directory.image();
        let mut all = Self::default();
        if !needs_store(&image) {
            return all;
        }
        all.problem = directory.store().doubt();
        all.purge_failure = directory.store().purge_failure();
        if is_idle(directory, &image) {
            // No segment waits. Only the executor, which knows the age of the points, has work that stalls.
            let purge_failure = if directory.store().points().age(now).is_some() { all.problem } else { None };
            return Self { purge_failure, ..Self::default() };
        }
        all.read_failure = read_failure(&front.remote, now);
        let settings = |view: &PartitionView| image.topic_by_id(view.partition.topic)?.settings.tier.as_deref();
        for view in directory.partitions_where(|view| settings(view).is_some()) {
            all.local_bytes += view.log.size_bytes();
            let Some(uploads) = Uploads::of(&view, now) else { continue };
            all.remote_bytes = all.remote_bytes.saturating_add(uploads.remote_bytes.unwrap_or(0));
            all.objects += uploads.objects;
            all.unexplained += uploads.unexplained;
            all.lag_bytes += uploads.lag_bytes;
            all.lag = all.lag.max(uploads.lag);
            all.stalled.extend(uploads.problem.is_some().then_some(view.partition));
            all.problem = all.problem.or(uploads.problem);
            all.purge_failure = all.purge_failure.or(uploads.sweep_failure);
        }
        all
    }
}
