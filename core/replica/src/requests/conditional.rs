//! The requests to a topic with conditional appends, and the tombstones that end its leases (rules C1 to C4, C7).

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_protocol::conditional::{ABSENT, Condition, KeyedBatch, Query, Refusal};
use millrace_protocol::{BatchBuilder, BatchLimits, Codec, ValidBatches};
use millrace_storage::{AppendError, Appended, ConditionalConfig, Log};
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Now};

use super::contenders::{Contender, Contenders};
use super::held::Held;
use super::{FLUSH_PATIENCE, Next, Requests, admit, answer, operation, refuse};
use crate::call::{Acks, PartitionAnswer, PartitionOp, ReplyTo};
use crate::event::ReplicaEffect;
use crate::job::DiskJob;
use crate::keys::{Keys, Loaded, Source};
use crate::lifecycle::Phase;
use crate::log::Entry;
use crate::state::State;

/// The time after which a tombstone that could not be appended is tried again.
const EXPIRY_PAUSE: Duration = Duration::from_millis(100);

/// The state of a replica whose topic has or had the setting. It stays, because a load may still be running.
#[derive(Debug)]
pub(super) struct Conditional {
    keys: Keys,
    held: Held,
    pub(super) contenders: Contenders,
    /// No lease ends before this time.
    expire_from: Instant,
}

impl Conditional {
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

    /// The key whose lease this leader must end next, and the time.
    fn expiring(&self, state: &State) -> Option<(Instant, &[u8])> {
        let first =
            self.keys.first_lease(state.log.stored().log_end()).filter(|_| state.leads() && state.takes_writes());
        first.map(|(ends, key)| (ends.max(self.expire_from), key))
    }
}

impl Requests {
    /// Whether the topic has or had conditional appends.
    pub(crate) fn has_keys(&self, state: &State) -> bool {
        self.conditional.is_some() || state.log.stored().config().conditional.is_some()
    }

    /// Lets the keys follow the log and the topic's settings.
    pub(crate) fn follow_log(&mut self, now: Now, state: &State, out: &mut Vec<ReplicaEffect>) {
        let (log, compacted) = (state.log.stored(), state.log.compacted());
        let config = log.config().conditional.unwrap_or(ConditionalConfig { max_bytes: 0, keeps_values: false });
        let Conditional { keys, .. } = &mut **self.conditional.get_or_insert_with(|| {
            let (held, contenders) = Default::default();
            Box::new(Conditional { keys: Keys::new(config), held, contenders, expire_from: Instant::ZERO })
        });
        let may_load = state.lifecycle.phase() == Phase::Running && !state.log.is_truncating();
        let source = Source {
            log,
            config,
            end: state.raft.log_end().min(log.log_end()),
            removed: (compacted.purged, compacted.removals),
            stable: if may_load { state.view.log.last_stable_offset().min(state.view.readable_end()) } else { 0 },
            led: (state.is_elected() && state.takes_writes()).then(|| state.raft.epoch()),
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
        from: ReplyTo,
        (mut entry, acks, deadline): (Entry, Acks, Instant),
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Next {
        let (log, has_conditions) = (state.log.stored(), entry.keyed().is_some_and(KeyedBatch::has_conditions));
        let (acks, deadline) = if has_conditions { committed(acks, deadline, now) } else { (acks, deadline) };
        let conditional = self.enabled(state);
        if has_conditions && conditional.is_none() {
            refuse(out, from, ErrorCode::NotLeaderOrFollower);
            return Next::Nothing;
        }
        // During a handover, earlier batches may be waiting. `produce` puts this one behind them.
        if let (Some(conditional), Entry::Batches(batches, ..), Ok(_)) = (conditional, &mut entry, admit(acks, state))
            && let Some(batch) = batches.keyed().filter(|_| is_new(batches, log))
            && let Err(refusal) = conditional.keys.check(batch, log.log_end())
        {
            let key = awaited_key(batch, refusal).filter(|_| conditional.contenders.has_room_for(batches.memory()));
            let Some(key) = key else {
                return conditional.hold(now, from, PartitionAnswer::Declined(refusal), state, out);
            };
            // The other half of the request's time is for the commit.
            let until = now.instant.after(batch.wait().min(deadline.since(now.instant) / 2));
            batches.end_wait();
            conditional.contenders.push(Contender { from, op: operation(entry, acks, deadline), key, until });
            return Next::Nothing;
        }
        self.produce(now, from, (entry, acks, deadline), state, out)
    }

    /// Appends `entry` to the log, and its records to the key index. The index loads any other entry from the log.
    pub(super) fn append(
        &mut self,
        entry: Entry,
        epoch: LeaderEpoch,
        now: Now,
        state: &mut State,
    ) -> Result<Appended, AppendError> {
        let keyed = self.conditional.as_mut().zip(entry.keyed().cloned());
        let appended = state.log.append(entry, epoch, now)?;
        if let Some((conditional, batch)) = keyed.filter(|_| !appended.duplicate) {
            conditional.keys.appended(&batch, (appended.base_offset, appended.last_offset + 1), now.instant);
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

    /// Ends the next lease that is over, if there is one.
    pub(crate) fn end_lease(&mut self, now: Now, state: &mut State) -> Option<Next> {
        let conditional = self.conditional.as_ref().filter(|_| state.lifecycle.phase() == Phase::Running)?;
        let (_, key) = conditional.expiring(state).filter(|(ends, _)| *ends <= now.instant)?;
        // A holder cannot renew its lease while acks=all is refused, so the lease stays too.
        let append = tombstone(key, state.log.stored(), now).zip(admit(Acks::All, state).ok());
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
            state.view.set_key_bytes(conditional.keys.bytes());
        }
    }

    /// The time of the next load, expiry, or end of a wait.
    pub(crate) fn keys_deadline(&self, state: &State) -> Instant {
        let Some(conditional) = &self.conditional else { return Instant::NEVER };
        let expiry = conditional.expiring(state).map_or(Instant::NEVER, |(ends, _)| ends);
        expiry.min(conditional.keys.deadline()).min(conditional.held.deadline()).min(conditional.contenders.deadline())
    }
}

/// Turns acks=1 into acks=all. Another writer could win the same condition under the next leader.
#[mutation(AcknowledgeConditionAlone => (acks, deadline))]
fn committed(acks: Acks, deadline: Instant, now: Now) -> (Acks, Instant) {
    if acks == Acks::Leader { (Acks::All, now.instant.after(FLUSH_PATIENCE)) } else { (acks, deadline) }
}

/// Whether the log would append the batch. A retry would be refused because of its own records (rule C2).
#[mutation(CheckBeforeDuplicates => true)]
fn is_new(batches: &ValidBatches, log: &Log) -> bool {
    log.is_due(batches.header())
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
    let batch = BatchBuilder::new(now.wall, Codec::None).push(Some(key), None).build().ok()?;
    let limits =
        BatchLimits { is_conditional: true, timestamp_type: log.config().timestamp_type, ..BatchLimits::default() };
    ValidBatches::check(batch, &limits, now.wall).ok()
}
