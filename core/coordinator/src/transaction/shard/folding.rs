//! Folds the ids of a series into one entry when their owner is short of room, and takes single ids out again.
//!
//! When the owner of a series, usually a user, holds more memory than it may still add (its *room*), each coordinator
//! replaces its consecutive ids of a series by one entry, a *fold*. The ids must be empty or committed, and have the
//! same epoch and timeout. The fold is stored as the record of the last id, with the number of the first id and ranges
//! that cover all their producer ids. Requests may still be on their way for a transaction of the last minute. So ids
//! that recent are folded, and marker histories that recent deleted, only when the owner holds more than eight times
//! its room.
//!
//! Requests for a folded id get these answers:
//!
//! - Another epoch, or a producer id outside the ranges: fenced.
//! - A repeated commit: success.
//! - A new transaction: takes the id out of the fold, which splits in two, and continues.
//! - `InitProducerId`: a new producer id with a higher epoch. After a restart, Flink aborts leftover transactions by
//!   initializing one id after another, and would stop at an id that looks unused.
//! - `DescribeTransactions`, `ListTransactions`: not found.
//!
//! A fold keeps only ranges of producer ids, so it cannot prove that a producer id belongs to the client that names it.
//! A producer that continues with a folded id therefore cannot add `__consumer_offsets`, which all users share, to its
//! transaction. Its marker there could otherwise decide the offsets of another user's producer. The client recovers by
//! getting a new producer id:
//!
//! - In the new flow it gets TRANSACTION_ABORTABLE, and a new producer id when it aborts.
//! - In the old flow it gets UNKNOWN_PRODUCER_ID, and must send `InitProducerId`. librdkafka only aborts at this point.
//!   So the next partition that it adds gets the same error, which does make it ask for a new producer id.
//!
//! An id is not folded while it has a marker history in `__consumer_offsets`, which shows that it commits offsets in
//! transactions. Flink does not do that.
//!
//! A fold expires with its newest id, so it takes in further ids for one `transactional.id.expiration.ms` at most.
//! Folds need feature level 4. Below that level a series cannot shrink, so its new ids are accepted even if the pool
//! has no room.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use millrace_pools::Account;
use millrace_types::{Now, Producer, Timestamp};

use super::TransactionShard;
use super::due::Timer;
use crate::transaction::series::{Fold, Numbered};
use crate::transaction::stored::TransactionMetadata;
use crate::transaction::{Out, record};

/// After so many milliseconds, no request of an ended transaction is on its way between brokers.
const SETTLED_MS: i64 = 60_000;

/// The largest distance between the numbers of two neighbours in a fold.
const MAX_GAP: i64 = 2_048;

const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
const STEP_INTERVAL: Duration = Duration::from_millis(10);
const IDS_PER_STEP: usize = 128;
const IDS_PER_REQUEST: usize = 8;

/// The series of a shard.
#[derive(Debug, Default)]
pub(super) struct Series {
    /// Whether all brokers can read folds.
    pub(super) is_enabled: bool,
    /// The entries that belong to a series.
    pub(super) ids: BTreeSet<Numbered>,
    /// The id at which the current sweep continues.
    cursor: Option<Numbered>,
}

/// Whether the owner holds more than `factor` times its room. Recent things stay until it has hardly any.
pub(super) fn must_shrink(account: &Account, factor: usize, updated: Timestamp, now: Now) -> bool {
    account.held() / (if is_settled(updated, now) { factor } else { 8 }) > account.room()
}

const fn is_settled(updated: Timestamp, now: Now) -> bool {
    now.wall.saturating_sub(updated) >= SETTLED_MS
}

impl TransactionShard {
    /// Lets the shard fold ids, once the cluster's upgrade is finalized. An earlier release would forget them.
    pub const fn set_folds_ids(&mut self, is_enabled: bool) {
        self.series.is_enabled = is_enabled;
    }

    /// Returns the fold that has `id`, with its last id and its state.
    pub(super) fn fold_of(&self, id: &str) -> Option<(&Numbered, &TransactionMetadata, &Fold)> {
        let own = Numbered::of(id)?;
        let last = self.series.ids.range(own.clone()..).next().filter(|last| last.series == own.series)?;
        let stored = self.entries.get(&last.name(last.number))?;
        Some((last, stored, stored.fold.as_deref().filter(|fold| fold.first <= own.number)?))
    }

    /// Returns the state of `id` for a request of `client`.
    pub(super) fn state_of(
        &self,
        id: &str,
        client: Option<Producer>,
        is_commit: bool,
    ) -> Option<Cow<'_, TransactionMetadata>> {
        match self.entries.get(id) {
            Some(stored) if stored.fold.is_none() => Some(Cow::Borrowed(stored)),
            _ => self.fold_of(id).map(|(_, stored, fold)| Cow::Owned(stored.unfolded(fold, client, is_commit))),
        }
    }

    /// Divides the fold that has `id` around it. The caller's next record must be that of `id`.
    pub(super) fn unfold(&mut self, now: Now, id: &str, out: &mut Out) {
        let (Some(own), Some((last, stored, fold))) = (Numbered::of(id), self.fold_of(id)) else { return };
        let below = self.number_before(&own, own.number, fold.first).map(|number| (number, stored.clone()));
        let above = (own.number < last.number).then(|| {
            let fold = Some(Box::new(Fold { first: own.number + 1, ..fold.clone() }));
            (last.number, TransactionMetadata { fold, ..stored.clone() })
        });
        let start = out.records.len();
        for (number, part) in below.into_iter().chain(above) {
            self.replace(now, &own.name(number), Some(part), out);
        }
        out.atomic.push(start..out.records.len() + 1);
    }

    /// The highest number in `least..end` that the series of `own` has in this shard.
    fn number_before(&self, own: &Numbered, end: i64, least: i64) -> Option<i64> {
        let mut id = own.series.to_string();
        let mut shard = |number: i64| {
            id.truncate(own.series.len());
            write!(id, "-{number}").ok()?;
            (self.config.shard_of)(&id, self.config.shards)
        };
        let here = shard(own.number);
        (least.max(end - MAX_GAP)..end).rev().find(|number| shard(*number) == here)
    }

    /// Makes room for `id` at the cost of its own job.
    pub(super) fn shrink_series(&mut self, now: Now, id: &str, out: &mut Out) {
        if !self.is_crowded() {
            return;
        }
        let Some(own) = Numbered::of(id) else { return };
        let mut before: Vec<_> = self.series.ids.range(..own).rev().take(IDS_PER_REQUEST).cloned().collect();
        before.reverse();
        self.fold_all(now, &before, out);
        self.trim_job(now, &self.job(id), 0, out);
        self.plan_sweep(now, SWEEP_INTERVAL);
    }

    fn is_crowded(&self) -> bool {
        self.config.pools.ids.used() > self.config.pools.ids.size() / 4
    }

    pub(super) fn plan_sweep(&mut self, now: Now, wait: Duration) {
        if self.is_crowded() && !self.series.ids.is_empty() && !self.timers.contains(&Timer::Sweep) {
            self.timers.set(Timer::Sweep, now.instant.after(wait));
        }
    }

    /// Takes one step through all series, for those that get no new ids in this shard.
    pub(super) fn sweep(&mut self, now: Now, out: &mut Out) {
        let from = self.series.cursor.take().unwrap_or_else(|| Numbered { series: "".into(), number: 0 });
        let ids: Vec<_> = self.series.ids.range(from..).take(IDS_PER_STEP).cloned().collect();
        self.fold_all(now, &ids, out);
        let has_more = ids.len() == IDS_PER_STEP || self.trim_jobs(now, out);
        self.series.cursor = if has_more { ids.last().cloned() } else { None };
        self.plan_sweep(now, if has_more { STEP_INTERVAL } else { SWEEP_INTERVAL });
    }

    fn fold_all(&mut self, now: Now, ids: &[Numbered], out: &mut Out) {
        for (lower, upper) in ids.iter().zip(ids.iter().skip(1)) {
            if let Some(folded) = self.folded(now, lower, upper) {
                out.atomic.push(out.records.len()..out.records.len() + 2);
                self.replace(now, &upper.name(upper.number), Some(folded), out);
                self.replace(now, &lower.name(lower.number), None, out);
            }
        }
    }

    /// Returns the state that should replace two entries.
    fn folded(&self, now: Now, lower: &Numbered, upper: &Numbered) -> Option<TransactionMetadata> {
        let id = (self.series.is_enabled && lower.series == upper.series).then(|| upper.name(upper.number))?;
        let one = self.entries.get(&lower.name(lower.number))?;
        let next = self.entries.get(&id)?;
        let folded = one.folded_with(lower.number, next)?;
        // A fold expires with its newest id, so it must stop growing.
        let period = |time: Timestamp| u128::from(time.unsigned_abs()) / self.config.id_expiration.as_millis().max(1);
        // In the new flow, a late write of a committed id would look like the first write of an empty one.
        let is_mixed = folded.previous.is_some() && folded.fold.as_ref()?.has_empty;
        let is_due = must_shrink(self.charges.ids.get(&id)?.account(), 1, folded.updated, now)
            && period(one.updated) == period(next.updated)
            && (!is_mixed || is_settled(folded.updated, now))
            && ![one, next].iter().any(|stored| self.histories.has_offsets(stored.producer.id))
            && record::max_size(&id, &folded) <= self.config.max_record_bytes
            && self.number_before(upper, next.as_fold(upper.number).first, lower.number) == Some(lower.number);
        is_due.then_some(folded)
    }

    /// Replaces or deletes an entry that has no open transaction, or only an imported one.
    pub(super) fn replace(&mut self, now: Now, id: &Arc<str>, stored: Option<TransactionMetadata>, out: &mut Out) {
        self.push_record(id, stored.as_ref(), out);
        self.connections.remove(id);
        self.timers.cancel(&Timer::State(Arc::clone(id)));
        self.apply(id, stored);
        self.schedule(now, id);
    }
}
