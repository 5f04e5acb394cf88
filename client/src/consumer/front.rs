//! The consumer's state machine, and the application calls that wait for its results.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::{Instant, Now};
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};

use super::Offsets;
use crate::config::ConsumerConfig;
use crate::core::admin::LookupKey;
use crate::core::call::CallId;
use crate::core::consumer::{ConsumerCore, ConsumerEvent, Counts};
use crate::error::{ClientError, Result};
use crate::model::{ConsumerRecord, FoundOffset, TopicPartition};
use crate::net::Front;
use crate::run::Hook;
use crate::statistics::{Labels, Lags, Level, Series, Total};
use crate::watchdog::Watchdog;

type Found = BTreeMap<TopicPartition, Result<FoundOffset>>;
type CommitCallback = Arc<dyn Fn(&Offsets, &Result<()>) + Send + Sync>;

/// The counters, in the order of the fields of [`Counts`].
const TOTALS: [Series; 6] = [
    ("consumed_records_total", "Records that the application has got"),
    ("fetched_bytes_total", "Bytes of the fetched batches"),
    ("rebalances_total", "Changes of the assignment"),
    ("failed_commits_total", "Commits of offsets that have failed"),
    ("commit_stalls_total", "Times that one record has held up the commits of its partition for 30 s"),
    ("position_resets_total", "Positions that were moved without a seek, as after retention has deleted records"),
];
const ASSIGNED: Series = ("assigned_partitions", "Partitions that the consumer reads");

pub(super) struct ConsumerFront {
    pub(super) core: ConsumerCore,
    pub(super) commits: BTreeMap<CallId, oneshot::Sender<Result<()>>>,
    pub(super) offsets: BTreeMap<CallId, oneshot::Sender<Result<Offsets>>>,
    pub(super) lookups: BTreeMap<LookupKey, oneshot::Sender<Found>>,
    pub(super) leaving: Vec<oneshot::Sender<()>>,
    changed: Arc<Notify>,
    /// The streams of single partitions, by the id of their assignment.
    pub(super) splits: BTreeMap<u64, Arc<Notify>>,
    pub(super) on_commit: Option<CommitCallback>,
    pub(super) on_failure: Option<Hook<ConsumerRecord>>,
    /// The error of the last commit, until a caller has got it.
    pub(super) unseen: Option<ClientError>,
    /// Whether a task runs a callback of the listener.
    pub(super) is_calling: bool,
    /// The panic of a callback, for the next poll.
    pub(super) panic: Option<Box<dyn Any + Send>>,
    /// The number of subscriptions and assignments so far.
    pub(super) selections: u64,
    pub(super) is_closing: bool,
    /// An error that every poll would return, and the time before which it is not returned again.
    lasting: Option<(ClientError, Instant)>,
    error_pause: Duration,
    pub(super) labels: Labels,
    totals: [Total; 6],
    assigned: Level,
    lags: Lags,
    watchdog: Watchdog,
}

impl ConsumerFront {
    pub(super) fn new(core: ConsumerCore, config: &ConsumerConfig, changed: Arc<Notify>) -> Self {
        let id = &config.client.client_id;
        let group = config.group_id.as_deref();
        let labels = Labels::new(id, group);
        let name = group.map_or_else(|| format!("consumer {id}"), |group| format!("consumer of the group {group}"));
        Self {
            core,
            commits: BTreeMap::new(),
            offsets: BTreeMap::new(),
            lookups: BTreeMap::new(),
            leaving: Vec::new(),
            changed,
            splits: BTreeMap::new(),
            on_commit: None,
            on_failure: None,
            unseen: None,
            is_calling: false,
            panic: None,
            selections: 0,
            is_closing: false,
            lasting: None,
            error_pause: config.client.retry_backoff_max,
            totals: TOTALS.map(|name| labels.total(name)),
            assigned: labels.level(ASSIGNED),
            lags: Lags::new(labels.clone()),
            watchdog: Watchdog::new(name, &labels),
            labels,
        }
    }

    /// Changes the subscription or the assignment.
    pub(super) fn select(&mut self, change: impl FnOnce(&mut ConsumerCore) -> Result<()>) -> Result<()> {
        if self.is_closing {
            return Err(ClientError::Closed);
        }
        change(&mut self.core).inspect(|()| self.selections += 1)
    }

    /// Returns the time to wait before `error` is returned, if it lasts and was just returned.
    pub(super) fn delay_of(&mut self, now: Instant, error: &ClientError) -> Option<Duration> {
        if let Some((_, until)) = self.lasting.as_ref().filter(|(last, until)| last == error && *until > now) {
            return Some(until.since(now));
        }
        let lasts = *error != ClientError::Closed && self.core.has_lasting_error();
        self.lasting = lasts.then(|| (error.clone(), now.after(self.error_pause)));
        None
    }

    /// Wakes all calls that wait for records, also those of single partitions.
    pub(super) fn wake_all(&self) {
        self.splits.values().chain([&self.changed]).for_each(|changed| changed.notify_waiters());
    }
}

impl Front for ConsumerFront {
    type Machine = ConsumerCore;

    const IS_WATCHED: bool = true;

    fn machine(&mut self) -> &mut ConsumerCore {
        &mut self.core
    }

    fn deliver(&mut self, event: ConsumerEvent) {
        // `send` fails only if the caller has dropped its future.
        match event {
            ConsumerEvent::Changed => self.changed.notify_waiters(),
            ConsumerEvent::Committed(id, result) => {
                self.unseen = result.clone().err();
                self.commits.remove(&id).map(|waiting| waiting.send(result));
            }
            ConsumerEvent::Offsets(id, result) => _ = self.offsets.remove(&id).map(|waiting| waiting.send(result)),
            ConsumerEvent::Found(id, found) => _ = self.lookups.remove(&id).map(|waiting| waiting.send(found)),
            ConsumerEvent::Left => self.leaving.drain(..).for_each(|waiting| _ = waiting.send(())),
        }
    }

    fn watch(&mut self, now: Now) {
        self.watchdog.observe(now.instant, self.core.trouble(now.instant));
        self.core.report_progress(now.instant);
        self.core.look_up_ends(now.instant);
    }

    fn lose_runtime(&mut self, now: Now) {
        self.core.close(now);
        self.wake_all();
    }

    fn advanced(&mut self, now: Now, runtime: &Handle) {
        while let Some(id) = self.core.take_woken() {
            self.splits.get(&id).into_iter().for_each(|changed| changed.notify_waiters());
        }
        let mut last = None;
        while let Some((offsets, result)) = self.core.take_ended_commit() {
            last = Some(result.is_ok());
            if let Some(callback) = self.on_commit.clone() {
                runtime.spawn(async move { callback(&offsets, &result) });
            }
        }
        self.unseen.take_if(|_| last == Some(true));
        let Counts { records, bytes, rebalances, failed_commits, stalls } = self.core.counts;
        let counts = [records, bytes, rebalances, failed_commits, stalls, self.core.reset_count()];
        self.totals.iter_mut().zip(counts).for_each(|(total, count)| total.set(count));
        self.assigned.set(self.core.assigned_count() as f64);
        self.lags.update(now.instant, self.is_closing, self.core.lags());
    }
}
