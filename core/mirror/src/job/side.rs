//! One of the two clusters of a job. A job can run for hours, so its requests outlast elections and restarts.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_types::{ErrorCode, Instant, Offset};
use uuid::Uuid;

use super::context::{Job, Partition, names};
use crate::error::{Error, Result};
use crate::host::Brokers;
use crate::source::{self, Cluster, End, Group, Leader};

/// How long a request is repeated.
const PATIENCE: Duration = Duration::from_secs(60);

const BACKOFF: Duration = Duration::from_millis(250);

pub(super) struct Side<'a> {
    pub(super) job: Job<'a>,
    pub(super) brokers: &'a dyn Brokers,
    is_source: bool,
    cluster: RefCell<Rc<Cluster>>,
    refreshed_at: Cell<Instant>,
    /// The time until which the transferred bytes use up `adopt.bytes.per.second`.
    busy_until: Cell<Instant>,
}

impl<'a> Side<'a> {
    /// Returns this cluster and the source.
    pub(super) async fn both(job: Job<'a>) -> Result<[Self; 2]> {
        let side = async |brokers: &'a dyn Brokers, is_source| -> Result<Self> {
            let cluster = RefCell::new(Rc::new(source::cluster(brokers).await?));
            Ok(Self { job, brokers, is_source, cluster, refreshed_at: Cell::default(), busy_until: Cell::default() })
        };
        Ok([side(job.ours, false).await?, side(job.source, true).await?])
    }

    pub(super) const fn name(&self) -> &'static str {
        if self.is_source { "the source" } else { "this cluster" }
    }

    pub(super) fn cluster(&self) -> Rc<Cluster> {
        Rc::clone(&self.cluster.borrow())
    }

    fn find(&self, partition: Partition<'_>) -> Option<(Leader, Uuid)> {
        let cluster = self.cluster();
        let topic = cluster.origin_of(partition.topic)?;
        let leader = topic.leaders.get(usize::try_from(partition.number).ok()?)?;
        Some((*leader, topic.id.map_or(Uuid::nil(), |id| id.0)))
    }

    pub(super) fn has(&self, partition: Partition<'_>) -> bool {
        self.find(partition).is_some()
    }

    /// Returns the partition's leader and topic id.
    pub(super) fn leader(&self, partition: Partition<'_>) -> Result<(Target, Uuid)> {
        let found = self.find(partition).and_then(|(leader, id)| Some((Target::Broker(leader.broker?), id)));
        found.ok_or_else(|| no_leader(partition))
    }

    /// Repeats `attempt` with fresh metadata while its error may pass. The last error names the cluster.
    pub(super) async fn retry<T>(&self, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
        let here = self.job.here;
        let began = here.now().instant;
        loop {
            here.image().link().ok_or(Error::NoLink)?;
            let result = attempt().await;
            let waited = here.now().instant.since(began);
            match result {
                Err(Error::Source(error)) if error.is_retriable() && waited < PATIENCE => {}
                Err(Error::Here(error)) if error.code == ErrorCode::RequestTimedOut && waited < PATIENCE => {}
                Err(Error::Source(error)) => return Err(Error::refused(format!("{}: {error}", self.name()))),
                result => return result,
            }
            here.sleep(BACKOFF).await;
            if here.now().instant.since(self.refreshed_at.get()) >= BACKOFF {
                self.refreshed_at.set(here.now().instant);
                if let Ok(cluster) = source::cluster(self.brokers).await {
                    self.cluster.replace(Rc::new(cluster));
                }
            }
        }
    }

    /// Returns one offset for each partition.
    pub(super) async fn ends(&self, partitions: &[Partition<'_>], end: End) -> Result<Vec<Offset>> {
        self.retry(async || {
            let ends = source::ends(self.brokers, &self.cluster(), &names(partitions), end).await;
            partitions.iter().map(|partition| ends.of(&partition.topic.name, partition.number)).collect()
        })
        .await
    }

    /// Returns the cut of each partition, or `None` for a mirror.
    pub(super) async fn cuts(&self, partitions: &[Partition<'_>]) -> Result<Vec<Option<Offset>>> {
        self.retry(async || {
            let reports = self.job.here.reports().await;
            let cut = |partition: &Partition<'_>| match reports.get(&partition.id()).and_then(|report| report.cut) {
                None if !partition.topic.is_mirror() => Err(no_leader(*partition)),
                cut => Ok(cut),
            };
            partitions.iter().map(cut).collect()
        })
        .await
    }

    /// Returns all groups, with their offsets in `topics`. Waits for offsets that an open transaction holds.
    pub(super) async fn groups(&self, topics: &[&str]) -> Result<Vec<Group>> {
        self.retry(async || {
            let (groups, errors) = source::groups(self.brokers, &self.cluster(), topics).await;
            errors.into_iter().next().map_or(Ok(groups), Err)
        })
        .await
    }

    /// Waits until the link's limit allows `bytes` more to or from the source.
    pub(super) async fn pace(&self, bytes: usize) {
        let here = self.job.here;
        if let Some(rate) = here.image().adopt_bytes_per_second().filter(|_| self.is_source) {
            let (now, cost) = (here.now().instant, Duration::from_micros(bytes as u64 * 1_000_000 / rate.max(1)));
            let turn = self.busy_until.get().max(now);
            self.busy_until.set(turn.after(cost));
            here.sleep(turn.since(now)).await;
        }
    }
}

fn no_leader(Partition { topic, number }: Partition<'_>) -> Error {
    ClientError::NoLeader { topic: (*topic.name).into(), partition: number, replicas: [].into() }.into()
}
