//! One of the two clusters of a job. A job can run for hours, so its requests outlast elections and restarts.
//!
//! `adopt verify` and `adopt return` retry a failed request for 60 s. They keep to `adopt.bytes.per.second`, counted
//! separately from the mirror fetcher's traffic.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use millrace_client::ClientError;
use millrace_host::{Answer, Brokers, Failure, Leader, RetryBudget};
use millrace_types::{Instant, Offset};

use super::context::{Job, Partition, names};
use crate::error::{Error, Result};
use crate::source::{self, Cluster, End, Group};

/// How long a request is repeated.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The shortest time between two reads of the metadata.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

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

    pub(super) fn has(&self, partition: Partition<'_>) -> bool {
        self.cluster().origin_of(partition.topic).is_some_and(|topic| topic.leaders.len() > partition.number as usize)
    }

    /// Returns the partition's leader, in whichever epoch.
    pub(super) fn leader(&self, partition: Partition<'_>) -> Option<Leader> {
        Some(Leader { epoch: -1, ..self.cluster().origin_of(partition.topic)?.leader(partition.number)? })
    }

    /// Repeats an idempotent `attempt` with fresh metadata while its error may pass. The last error names the cluster.
    pub(super) async fn write<T>(&self, attempt: impl AsyncFn() -> Answer<T, Error>) -> Answer<T, Error> {
        let here = self.job.here;
        let mut has_failed = false;
        let answer = RetryBudget::new(here, TIMEOUT).write(true, async || {
            if std::mem::replace(&mut has_failed, true) {
                self.refresh().await;
            }
            here.image().link().ok_or(Failure::Refused(Error::NoLink))?;
            attempt().await
        });
        let named = |error| match error {
            Error::Source(error) => Error::refused(format!("{}: {error}", self.name())),
            error => error,
        };
        answer.await.map_err(|failure| failure.map(named))
    }

    /// Like [`Self::write`], if it does not matter whether a failed attempt has taken effect.
    pub(super) async fn retry<T>(&self, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
        self.write(async || attempt().await.map_err(Failure::Unknown)).await.map_err(Failure::into_cause)
    }

    async fn refresh(&self) {
        let now = self.job.here.now().instant;
        if now.since(self.refreshed_at.get()) >= REFRESH_INTERVAL {
            self.refreshed_at.set(now);
            if let Ok(cluster) = source::cluster(self.brokers).await {
                self.cluster.replace(Rc::new(cluster));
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
            let now = here.now().instant;
            let cost = Duration::from_micros(bytes as u64 * 1_000_000 / rate.max(1));
            let turn = self.busy_until.get().max(now);
            self.busy_until.set(turn.after(cost));
            here.sleep(turn.since(now)).await;
        }
    }
}

fn no_leader(Partition { topic, number }: Partition<'_>) -> Error {
    ClientError::NoLeader { topic: (*topic.name).into(), partition: number, replicas: [].into() }.into()
}
