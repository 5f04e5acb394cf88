//! The requests to a topic with conditional appends, and the tombstones that end its leases (rules C1 to C4, C7, C9, C10).

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_protocol::conditional::{ABSENT, Condition, EXPIRED, KeyedBatch, Query, Refusal};
use millrace_protocol::{BatchBuilder, BatchLimits, Codec, RecordFields, ValidBatches};
use millrace_storage::{AppendError, Appended, ConditionalConfig, Log};
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Now, Offset, SKIPPED_EPOCHS};
use millrace_types::{generation_of, is_restore_epoch};

use super::contenders::{Contender, Contenders};
use super::held::HeldAnswers;
use super::removals::Removals;
use super::{FLUSH_TIMEOUT, Next, ProduceRequest, Requests, answer, append_epoch, operation, refuse};
use crate::call::{Acks, PartitionAnswer, PartitionOp, ReplyTo};
use crate::event::ReplicaEffect;
use crate::job::DiskJob;
use crate::lifecycle::Phase;
use crate::log::Entry;
use crate::state::State;
use crate::tasks::keys::{Keys, Loaded, Source};

/// The time after which a tombstone that could not be appended is tried again.
const EXPIRY_PAUSE: Duration = Duration::from_millis(100);
/// Up to this size, pages may wait although their owner has no room. So a full store can still be read.
const FREE_PAGE_BYTES: u64 = 64 << 10;

/// The state of a replica whose topic has or had the setting. It stays, because a load may still be running.
#[derive(Debug)]
pub(super) struct Conditional {
    keys: Keys,
    held: HeldAnswers,
    pub(super) contenders: Contenders,
    removals: Removals,
    /// No lease ends before this time.
    expire_from: Instant,
}

impl Conditional {
    const fn memory(&self) -> u64 {
        self.keys.memory() + self.held.bytes()
    }

    pub(super) fn refuse_all(&mut self, error: ErrorCode, out: &mut Vec<ReplicaEffect>) {
        self.held.take().chain(self.contenders.take()).for_each(|from| refuse(out, from, error));
    }

    fn hold(
        &mut self,
        now: Now,
        to: ReplyTo,
        held: PartitionAnswer,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Next {
        if self.held.is_full() {
            refuse(out, to, ErrorCode::RequestTimedOut);
            return Next::Nothing;
        }
        self.held.push(to, held, state, now.instant);
        Next::Probe
    }

    /// The time at which this leader must append its next tombstone.
    fn next_expiry(&self, state: &State) -> Option<Instant> {
        let end = state.log.stored().log_end();
        let is_due = self.removals.is_due(state) || self.keys.first_unannounced().is_some();
        let removal = (is_due && !self.keys.is_behind(end)).then_some(Instant::ZERO);
        let first = removal.or_else(|| Some(self.keys.first_lease(end)?.0));
        first
            .filter(|_| state.leads() && state.takes_writes() && lost_offsets(state).is_none())
            .map(|at| at.max(self.expire_from))
    }

    /// The key whose lease is over, or else one whose record is removed, or about to be.
    fn expired_key(&mut self, now: Instant, state: &State) -> Option<Box<[u8]>> {
        self.next_expiry(state).filter(|at| *at <= now)?;
        let lease = self.keys.first_lease(state.log.stored().log_end()).filter(|(ends, _)| *ends <= now);
        let key = lease.map(|(_, key)| key).or_else(|| self.keys.first_unannounced());
        key.map(Box::from).or_else(|| self.removals.next_key(&self.keys, state))
    }
}

impl Requests {
    /// Whether the topic has or had conditional appends.
    pub(crate) fn has_keys(&self, state: &State) -> bool {
        self.conditional.is_some() || state.log.stored().config().conditional.is_some()
    }

    /// The memory of the key index, and of the pages that wait.
    pub(crate) fn key_memory(&self) -> u64 {
        self.conditional.as_deref().map_or(0, Conditional::memory)
    }

    /// Lets the keys follow the log and the topic's settings.
    pub(crate) fn follow_log(&mut self, now: Now, state: &State, out: &mut Vec<ReplicaEffect>) {
        let log = state.log.stored();
        let compacted = state.log.compacted();
        let config = log.config().conditional.unwrap_or(ConditionalConfig { max_bytes: 0, keeps_values: false });
        let Conditional { keys, .. } = &mut **self.conditional.get_or_insert_with(|| {
            let (held, contenders, removals) = Default::default();
            Box::new(Conditional { keys: Keys::new(config), held, contenders, removals, expire_from: Instant::ZERO })
        });
        let may_load = state.lifecycle.phase() == Phase::Running && !state.log.is_truncating();
        let source = Source {
            log,
            config,
            end: state.raft.log_end().min(log.log_end()),
            removed: (compacted.purged, compacted.removals),
            stable: if may_load { state.view.log.last_stable_offset().min(state.view.readable_end()) } else { 0 },
            led: (state.is_elected() && state.takes_writes()).then(|| state.raft.epoch()),
            is_writable: state.takes_writes(),
            restored_at: restored_at(state),
        };
        out.extend(keys.follow(&source, now.instant).map(ReplicaEffect::DetachedJob));
        out.extend(keys.load(&source, now.instant).map(|load| ReplicaEffect::Job(DiskJob::load_keys(load))));
    }

    pub(crate) fn keys_loaded(&mut self, now: Now, loaded: &Loaded) {
        if let Some(conditional) = &mut self.conditional {
            conditional.keys.loaded(loaded, now.instant);
        }
    }

    /// Whether produces and reads must wait for the key index.
    pub(crate) fn awaits_keys(&self, state: &State) -> bool {
        self.conditional.as_ref().is_some_and(|one| one.keys.is_behind(state.log.stored().log_end()))
    }

    /// Whether a leader would only queue all early calls again, because the key index is still loading.
    pub(crate) fn early_await_keys(&self, state: &State) -> bool {
        self.awaits_keys(state) && state.takes_writes() && !state.lifecycle.is_stopping() && self.early.all_need_keys()
    }

    /// Returns `None` while the connection's thread knows of the setting and this replica does not, or no longer.
    fn enabled(&mut self, state: &State) -> Option<&mut Conditional> {
        self.conditional.as_deref_mut().filter(|_| state.log.stored().config().conditional.is_some())
    }

    pub(super) fn read_keys(
        &mut self,
        now: Now,
        from: ReplyTo,
        query: &Query,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Next {
        let Some(conditional) = self.enabled(state) else {
            refuse(out, from, ErrorCode::NotLeaderOrFollower);
            return Next::Nothing;
        };
        if conditional.held.bytes() > FREE_PAGE_BYTES && conditional.memory() >= state.memory.most_key_bytes() {
            state.memory.count_key_refusal();
            refuse(out, from, ErrorCode::RequestTimedOut);
            return Next::Nothing;
        }
        match conditional.keys.read(query, now.instant) {
            Ok(page) => return conditional.hold(now, from, PartitionAnswer::Page(page.encode()), state, out),
            Err(refusal) => answer(out, from, PartitionAnswer::Declined(refusal)),
        }
        Next::Nothing
    }

    /// Appends a batch of a topic with the setting, if its conditions hold.
    pub(super) fn produce_if(
        &mut self,
        now: Now,
        request: ProduceRequest,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Next {
        let ProduceRequest { from, mut entry, acks, deadline } = request;
        let log = state.log.stored();
        let has_conditions = entry.keyed().is_some_and(KeyedBatch::has_conditions);
        let (acks, deadline) = if has_conditions { committed(acks, deadline, now) } else { (acks, deadline) };
        let conditional = self.enabled(state);
        if (has_conditions && conditional.is_none()) || lost_offsets(state).is_some() {
            refuse(out, from, ErrorCode::NotLeaderOrFollower);
            return Next::Nothing;
        }
        // During a handover, earlier batches may be waiting. `produce` puts this one behind them.
        if let (Some(conditional), Entry::Batches(batches, ..), Ok(_)) =
            (conditional, &mut entry, append_epoch(acks, state))
            && let Some(batch) = batches.keyed().filter(|_| is_new(batches, log))
            && let Err(refusal) = conditional.keys.check(batch, log.log_end(), state.memory.most_key_bytes())
        {
            if matches!(refusal, Refusal::NoMemory) {
                state.memory.count_key_refusal();
            }
            let key = awaited_key(batch, refusal).filter(|_| conditional.contenders.has_capacity_for(batches.memory()));
            let Some(key) = key else {
                return conditional.hold(now, from, PartitionAnswer::Declined(refusal), state, out);
            };
            // The other half of the request's time is for the commit.
            let until = now.instant.after(batch.wait().min(deadline.since(now.instant) / 2));
            batches.end_wait();
            conditional.contenders.push(Contender { from, op: operation(entry, acks, deadline), key, until });
            return Next::Nothing;
        }
        self.produce(now, ProduceRequest { from, entry, acks, deadline }, state, out)
    }

    /// Appends `entry` to the log, and its records to the key index. The index loads any other entry from the log.
    pub(super) fn append(
        &mut self,
        entry: Entry,
        epoch: LeaderEpoch,
        now: Now,
        state: &mut State,
    ) -> Result<Appended, AppendError> {
        state.memory.admit(&entry, &mut state.log)?;
        let keyed = self.conditional.as_mut().zip(entry.keyed().cloned());
        let appended = state.log.append(entry, epoch, now)?;
        if appended.duplicate {
            state.memory.note_retry(appended.base_offset);
        }
        if let Some((conditional, batch)) = keyed.filter(|_| !appended.duplicate) {
            conditional.keys.appended(&batch, appended.base_offset, appended.last_offset + 1, now.instant);
        }
        Ok(appended)
    }

    /// Takes the contender of the producer of `op`. It must be decided first, to keep that producer's sequence.
    pub(crate) fn take_predecessor(&mut self, op: &PartitionOp) -> Option<(ReplyTo, PartitionOp)> {
        self.conditional.as_mut()?.contenders.take_predecessor(op).map(|one| (one.from, one.op))
    }

    /// Checks the next contender that is due, if there is one.
    pub(crate) fn next_contender(&mut self, now: Now, state: &mut State, out: &mut Vec<ReplicaEffect>) -> Option<Next> {
        let conditional = self.conditional.as_mut().filter(|_| state.lifecycle.phase() == Phase::Running)?;
        let due = conditional.contenders.take_due(&mut conditional.keys, state.log.stored().log_end(), now.instant);
        due.map(|Contender { from, op, .. }| self.call(now, from, op, state, out))
    }

    /// Appends a filler over the offsets that a lost end of the log may have had, if that is due.
    pub(crate) fn skip_lost_offsets(&mut self, now: Now, state: &mut State) -> Option<Next> {
        let is_due = self.conditional.as_ref().is_some_and(|one| one.expire_from <= now.instant);
        let count = lost_offsets(state).filter(|_| is_due && state.lifecycle.phase() == Phase::Running)?;
        match state.log.append_filler(count, state.raft.admission().ok()?, now) {
            Ok(()) => Some(Next::Appended),
            Err(error) => {
                self.conditional.as_mut()?.expire_from = now.instant.after(EXPIRY_PAUSE);
                state.log.append_failed(&error).err().map(Next::GiveUp)
            }
        }
    }

    /// Lowers `start` so that the records of held locks stay.
    pub(crate) fn below_locks(&mut self, start: Offset, now: Now, state: &State) -> Offset {
        let conditional = self.enabled(state).filter(|_| state.takes_writes());
        let held = conditional.and_then(|one| one.keys.first_held(state.log.stored().log_end(), now.instant));
        held.map_or(start, |held| held.min(start))
    }

    /// Returns how far the log start offset may rise towards `start` now. A full disk needs the space first, and takes
    /// the tombstones afterwards.
    #[mutation(RemoveKeysInSilence => start)]
    pub(crate) fn deletable(&mut self, start: Offset, state: &State) -> Offset {
        if state.takes_writes() && self.awaits_keys(state) {
            // The locks are not known yet.
            return start.min(state.log.stored().log_start());
        }
        let is_watched =
            |one: &&mut Conditional| one.keys.is_readable() && state.takes_writes() && !state.log.disk_is_full();
        self.enabled(state).filter(is_watched).map_or(start, |one| one.removals.allow(start, state))
    }

    /// Appends the next tombstone that is due, if there is one.
    pub(crate) fn expire_key(&mut self, now: Now, state: &mut State) -> Option<Next> {
        let may_expire = state.lifecycle.phase() == Phase::Running && !self.is_holding();
        let conditional = self.conditional.as_mut().filter(|_| may_expire)?;
        let key = &conditional.expired_key(now.instant, state)?;
        // A holder cannot renew its lease while acks=all is refused, so the lease stays too.
        let append = tombstone(key, state.log.stored(), now).zip(append_epoch(Acks::All, state).ok());
        match append.map(|(batch, epoch)| self.append(Entry::Batches(batch, None, None), epoch, now, state)) {
            Some(Ok(_)) => Some(Next::Appended),
            failed => {
                self.conditional.as_mut()?.expire_from = now.instant.after(EXPIRY_PAUSE);
                state.log.append_failed(&failed?.err()?).err().map(Next::GiveUp)
            }
        }
    }

    /// Sends the reads and refusals that have become safe.
    pub(crate) fn release_held(&mut self, now: Now, state: &State, out: &mut Vec<ReplicaEffect>) {
        if let Some(conditional) = &mut self.conditional {
            conditional.held.release(state, now.instant, out);
            state.view.set_keys(conditional.keys.bytes(), conditional.keys.is_overfull());
            state.view.set_load_refused(conditional.keys.is_unreadable());
        }
    }

    /// The time of the next load, expiry, or end of a wait.
    pub(crate) fn keys_deadline(&self, state: &State) -> Instant {
        let Some(conditional) = &self.conditional else { return Instant::NEVER };
        let expiry = conditional.next_expiry(state).filter(|_| !self.is_holding()).unwrap_or(Instant::NEVER);
        expiry.min(conditional.keys.deadline()).min(conditional.held.deadline()).min(conditional.contenders.deadline())
    }
}

/// Returns the number of offsets that a store's new leader must skip, so that no token or revision repeats (rule C10).
///
/// A forced recovery, a restore and an unclean election skip many epochs. Every later leader sees that, until a record
/// follows the skip.
#[mutation(RepeatLostOffsets => None)]
fn lost_offsets(state: &State) -> Option<Offset> {
    let log = state.log.stored();
    let epoch = state.raft.epoch();
    if !log.config().is_store() || !state.is_ready_to_lead() || !state.takes_writes() {
        return None;
    }
    let last = state.view.log.epoch_at(log.log_end() - 1).or_else(|| state.view.has_cut().then_some(epoch));
    let count = leap(last, epoch, state.raft.status().unanimous).unwrap_or_else(|| least_offset(epoch) - log.log_end());
    (count > 0).then(|| count.min(i32::MAX.into()))
}

/// The number of offsets to skip in `epoch`, if the log may have lost its end since its `last` epoch.
fn leap(last: Option<LeaderEpoch>, epoch: LeaderEpoch, is_unanimous: bool) -> Option<Offset> {
    let skipped = i64::from(epoch) - i64::from(last.unwrap_or(0));
    // A restore writes markers in the epoch before its first leader.
    let is_lost = skipped >= SKIPPED_EPOCHS || last.is_some_and(is_restore_epoch) || (skipped > 0 && is_unanimous);
    // Two restores of one copy skip different numbers of epochs, or have different generations.
    is_lost.then(|| skipped.max(SKIPPED_EPOCHS) << 20)
}

/// The lowest offset of a store's new records in `epoch`. The generation before may have skipped offsets from the same
/// end of the log, if both were restored from one copy.
#[mutation(RepeatSkippedOffsets => 0)]
fn least_offset(epoch: LeaderEpoch) -> Offset {
    Offset::from(generation_of(epoch).saturating_sub(1)) << 33
}

/// The offset at which the log was last restored from another cluster's folder, or 0.
fn restored_at(state: &State) -> Offset {
    let is_restored = state.log.stored().config().tier.as_ref().is_some_and(|tier| tier.is_restored);
    let mut marks = state.raft.epochs().rev().take_while(|_| is_restored);
    marks.find(|mark| is_restore_epoch(mark.epoch)).map_or(0, |mark| mark.start)
}

/// Turns acks=1 into acks=all. Another writer could win the same condition under the next leader.
#[mutation(AcknowledgeConditionAlone => (acks, deadline))]
fn committed(acks: Acks, deadline: Instant, now: Now) -> (Acks, Instant) {
    if acks == Acks::Leader { (Acks::All, now.instant.after(FLUSH_TIMEOUT)) } else { (acks, deadline) }
}

/// Whether the log would append the batch. A retry would be refused because of its own records (rule C2).
#[mutation(CheckBeforeDuplicates => true)]
fn is_new(batches: &ValidBatches, log: &Log) -> bool {
    log.is_next_in_sequence(batches)
}

/// The key for whose deletion the batch may wait.
fn awaited_key(batch: &KeyedBatch, refusal: Refusal) -> Option<Box<[u8]>> {
    let Refusal::Unmet(unmet) = refusal else { return None };
    if batch.wait().is_zero() || (unmet.condition, unmet.expected) != (Condition::KeyOffset, ABSENT) {
        return None;
    }
    batch.records(0).nth(usize::try_from(unmet.record).ok()?)?.key.map(Box::from)
}

fn tombstone(key: &[u8], log: &Log, now: Now) -> Option<ValidBatches> {
    let mut builder = BatchBuilder::new(now.wall, Codec::None);
    let headers = std::iter::once((EXPIRED.as_bytes(), None));
    builder.append(now.wall, &RecordFields { key: Some(key), value: None, headers });
    let batch = builder.build().ok()?;
    let limits =
        BatchLimits { is_conditional: true, timestamp_type: log.config().timestamp_type, ..BatchLimits::default() };
    ValidBatches::check(batch, &limits, now.wall).ok()
}

#[cfg(test)]
mod tests {
    use millrace_types::restore_epoch;

    use super::*;
    use crate::mutation::{Mutation, assert_noticed};

    /// Two restores of one copy begin at the same end, and a filler skips at most `i32::MAX` offsets.
    #[test]
    fn a_generation_begins_far_above_the_filler_of_the_one_before() {
        for generation in 1..1_000 {
            let [before, own] = [generation, generation + 1].map(|one| least_offset(restore_epoch(one) + 1));
            assert!(own - before >= 4 * Offset::from(i32::MAX));
        }
    }

    #[test]
    fn the_first_leader_leaps_after_the_markers_of_a_restore() {
        let epoch = restore_epoch(1);
        assert_eq!(leap(Some(epoch), epoch + 1, false), Some(1 << 30));
        assert_eq!(leap(Some(epoch + 1), epoch + 2, false), None);
    }

    #[test]
    fn a_repeated_leap_is_noticed() {
        let rule = (Mutation::RepeatSkippedOffsets, a_generation_begins_far_above_the_filler_of_the_one_before as fn());
        assert_noticed("requests/conditional.rs", &[rule]);
    }
}
