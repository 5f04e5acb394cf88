//! Repair: corrupt records are replaced by those of another replica, or else of the remote store.
//!
//! A replica requests records only if it still knows their offsets and epochs. Replicas that hold a
//! record of the same offset and epoch hold the same bytes. So any replica may be asked, leader or not, and a late
//! response does no harm. That does not hold for compacted records: `rebuilding.rs` has the rules for them.

mod from_store;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_raft::{Envelope, Message, Raft, RepairRequest, RepairResponse, ReplicaKey};
use millrace_storage::{
    Activity, CorruptRange, DetectedBy, IntegrityJob, IntegrityResult, Log, Rebuild, RebuildStep, SegmentRepair,
};
use millrace_types::{Instant, Now, Offset, TopicPartition};

use super::IntegrityTasks;
use super::giving_up::{WANTS_NEXT, is_awaited};
use super::rebuilding::{RebuildState, RepairSource, Stage};
use crate::event::ReplicaEffect;
use crate::job::DiskJob;
use crate::lifecycle::Phase;
use crate::log::LogFailed;
use crate::state::State;
use crate::task::RemoteCopy;

/// The timeout of a repair request to another replica.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The retry interval of a repair whose records are not yet known to be committed.
const UNTIL_COMMITTED: Duration = Duration::from_millis(500);
/// The retry interval of a repair when no replica has sent the records, or writing them has failed.
const PAUSE: Duration = Duration::from_secs(5);

/// The repair of one range of records.
#[derive(Debug)]
pub(super) struct Repair {
    segment: SegmentRepair,
    cause: DetectedBy,
    /// Where the repair continues: the byte position in the segment file, and the offset of the record that belongs
    /// there.
    at: (u64, Offset),
    /// The token and deadline of the pending repair request.
    asked: Option<(u64, Instant)>,
    /// Records of a response that are not written yet.
    received: Option<Bytes>,
    /// Whether the error "no reachable replica has these corrupt records" has been logged. It is logged once per
    /// repair.
    is_reported: bool,
    /// How many replicas in a row have been asked and have failed to supply the records.
    refusals: usize,
    /// The place of the replica that is asked first, among the other replicas. A rebuild stays with one that has helped.
    first_asked: usize,
    /// The earliest time for the next repair request.
    again_at: Instant,
    /// When the corruption was found.
    since: Instant,
    /// Set once it is known that the corrupt records are compacted, here or on the replica that was asked.
    rebuilding: Option<RebuildState>,
    /// The offset that a rebuild must reach, because a borrowed transaction ends there.
    rebuild_upto: Offset,
    /// Whether the replica that was asked last has sent records that only it can continue. It is then asked a second
    /// time after a failure, since turning to another replica would lose the progress.
    asks_again: bool,
    /// Whether the last round of requests has failed, and was not itself an attempt to give the records up.
    is_hopeless: bool,
    /// Whether the log has refused to give the records up.
    is_kept: bool,
    /// Whether the remote store may have the records, although this round has not got them.
    awaits_store: bool,
}

impl Repair {
    pub(super) fn new(segment: SegmentRepair, cause: DetectedBy, since: Instant) -> Self {
        let at = segment.begins();
        let asked = None;
        let received = None;
        let again_at = Instant::ZERO;
        let rebuilding = None;
        let rebuild_upto = 0;
        let asks_again = false;
        Self {
            segment,
            cause,
            at,
            asked,
            received,
            is_reported: false,
            refusals: 0,
            first_asked: 0,
            again_at,
            since,
            rebuilding,
            rebuild_upto,
            asks_again,
            is_hopeless: false,
            is_kept: false,
            awaits_store: false,
        }
    }

    pub(super) fn corrupt(&self) -> &CorruptRange {
        self.segment.corrupt_range()
    }

    pub(super) fn overlaps(&self, other: &CorruptRange) -> bool {
        self.corrupt().from < other.to && other.from < self.corrupt().to
    }

    pub(super) const fn cause(&self) -> DetectedBy {
        self.cause
    }

    pub(super) const fn since(&self) -> Instant {
        self.since
    }

    pub(super) fn due(&self) -> Instant {
        if self.is_borrowing() { self.asked.map_or(self.again_at, |(_, until)| until) } else { Instant::NEVER }
    }

    /// Whether the repair needs records from another replica to go on.
    fn is_borrowing(&self) -> bool {
        self.rebuilding.as_ref().is_none_or(|rebuilding| matches!(rebuilding.stage, Stage::Borrow))
    }

    /// The offsets to request. A rebuild sets no end, because a filler of the other replica may reach beyond any end.
    fn wanted(&self) -> Range<Offset> {
        match self.rebuilding.as_ref().and_then(|rebuilding| rebuilding.files.as_ref()) {
            Some(files) if self.is_giving_up() => files.next()..files.offsets().end,
            Some(files) => files.next()..Offset::MAX,
            None => self.at.1..self.corrupt().to,
        }
    }

    fn is_giving_up(&self) -> bool {
        self.rebuilding.as_ref().is_some_and(|rebuilding| rebuilding.search.is_some())
    }

    /// Begins to give the records up, if no replica has sent them or there is none to ask.
    fn give_up_if_due(&mut self, now: Now, others: &[ReplicaKey], state: &mut State) {
        let is_idle = self.rebuilding.is_none() && self.asked.is_none() && self.again_at <= now.instant;
        let is_missed = |key: &ReplicaKey| !state.raft.is_reachable(*key) && is_awaited(*key, &state.raft);
        if is_idle && (self.is_hopeless || source_count(state) == 0) && !self.is_kept && !others.iter().any(is_missed) {
            self.rebuilding = RebuildState::give_up(now, self.corrupt().from..self.corrupt().to, state);
            self.is_hopeless = false;
        }
    }

    /// Ends the rebuild, if there is one, and returns its unfinished segments.
    pub(super) fn abandon_rebuild(&mut self) -> Option<Rebuild> {
        self.rebuilding.take()?.files.map(|files| *files)
    }

    /// Whether part of the corrupt range is still uncommitted after the timeout `TIMEOUT`. The timeout starts when the
    /// corruption was found or when this replica became the leader (`led`), whichever is later. See
    /// [`IntegrityTasks::blocks_commit`].
    pub(super) fn stays_uncommitted(&self, now: Instant, led: Instant, high_watermark: Offset) -> bool {
        self.corrupt().to > high_watermark && self.since.max(led).after(TIMEOUT) <= now
    }

    fn is_committed(&self, state: &State) -> bool {
        self.corrupt().to.max(state.log.compacted().compared) <= state.high_watermark()
    }

    /// Whether the repair must begin before its records are committed. A follower may have to truncate them, but no
    /// follower gets past a leader's corrupt range, even if it has the corrupt batches.
    #[mutation(RepairOnlyCommitted => false)]
    fn cannot_wait(&self, state: &State) -> bool {
        state.is_elected() && self.rebuilding.is_none() && self.corrupt().from >= state.log.compacted().compared
    }

    fn is_late(&self, log: &Log) -> bool {
        log.remaining(self.corrupt()).is_none() || self.segment.is_late()
    }

    /// Counts a failed repair request, so that the next replica is asked. Once all `sources` have failed, starts a
    /// backoff and returns `true`.
    fn refused(&mut self, now: Instant, sources: usize) -> bool {
        self.asked = None;
        if std::mem::take(&mut self.asks_again) {
            return false;
        }
        self.refusals += 1;
        let all = self.refusals >= sources.max(1);
        if all {
            self.refusals = 0;
            self.again_at = now.after(PAUSE);
        }
        all
    }

    /// Takes the new segments back from a job that has ended with `step`. Returns the failure to handle, if it failed.
    fn rebuild_advanced(
        &mut self,
        files: Box<Rebuild>,
        step: RebuildStep,
        partition: TopicPartition,
        abandoned: &mut Vec<Rebuild>,
    ) -> Option<IntegrityResult> {
        let rebuilding = self.rebuilding.as_mut()?;
        if matches!(step, RebuildStep::Continue) && std::mem::take(&mut rebuilding.has_borrowed_alone) {
            // The replicas that have failed at this corrupt range may still have the next one.
            self.first_asked += std::mem::take(&mut self.refusals);
        }
        rebuilding.files = Some(files);
        rebuilding.stage = Stage::Borrow;
        match step {
            RebuildStep::Borrow => {}
            RebuildStep::Continue => rebuilding.stage = Stage::Write(None),
            RebuildStep::Staged => rebuilding.stage = Stage::Staged,
            RebuildStep::Widen(upto) => {
                self.rebuild_upto = upto;
                abandoned.extend(self.abandon_rebuild());
            }
            RebuildStep::Refused(reason) => {
                self.asks_again = false;
                return Some(IntegrityResult::Refused { reason });
            }
            RebuildStep::Kept(Range { start: from, end: to }) => {
                tracing::error!(%partition, from, to, "these corrupt records may end a transaction, so they are not given up; restore the segment from a copy");
                self.is_kept = true;
                abandoned.extend(self.abandon_rebuild());
            }
            RebuildStep::Failed(error) => return Some(IntegrityResult::Failed { error, fatal: false }),
        }
        None
    }

    /// Takes the `records` that `source` has for the wanted offsets. Returns whether the repair goes on with it.
    fn take_records(
        &mut self,
        now: Now,
        source: RepairSource,
        records: Bytes,
        state: &mut State,
        abandoned: &mut Vec<Rebuild>,
    ) -> bool {
        let offset = self.wanted().start;
        let own = state.log.compacted();
        let is_compacted = self.corrupt().from < own.compared.max(source.compacted.compared);
        let may_rebuild = self.rebuilding.is_some() || self.is_committed(state);
        match &mut self.rebuilding {
            None if !is_compacted && !records.is_empty() => self.received = Some(records),
            Some(rebuilding) if !records.is_empty() && rebuilding.accepts(offset, source, own) => {
                self.asks_again = rebuilding.needs_one_repair_source(offset);
                rebuilding.borrow(offset, source, records);
            }
            Some(_) if records.is_empty() => return false,
            None if !is_compacted => return false,
            _ if state.log.is_truncating() || !may_rebuild => return false,
            // A rebuild begins, or begins again because this source's records do not fit to those borrowed so far.
            _ => {
                abandoned.extend(self.abandon_rebuild());
                // The new plan must also cover the offset at which the previous rebuild was stuck.
                let offsets = self.corrupt().from.min(offset)..self.corrupt().to.max(self.rebuild_upto);
                self.rebuilding = RebuildState::begin(now, offsets, source, state);
                return self.rebuilding.is_some();
            }
        }
        true
    }

    /// Restarts the repair after a backoff.
    fn begin_again(&mut self, now: Instant, segment: SegmentRepair) {
        let again_at = now.after(PAUSE);
        *self = Self {
            again_at,
            is_reported: self.is_reported,
            rebuild_upto: self.rebuild_upto,
            is_kept: self.is_kept,
            ..Self::new(segment, self.cause, self.since)
        };
    }
}

impl IntegrityTasks {
    /// Advances the current repair: writes the records received from another replica, or requests more records.
    pub(super) fn repair(
        &mut self,
        now: Now,
        remote: Option<&mut dyn RemoteCopy>,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) {
        if self.is_busy {
            return;
        }
        while self.repairs.front().is_some_and(|repair| repair.is_late(state.log.stored())) {
            self.repair_is_late(state.log.stored());
        }
        let Some(repair) = self.repairs.front_mut() else { return };
        let others = others(&state.raft);
        let sources = source_count(state);
        if state.replication.gives_up_corrupt {
            repair.give_up_if_due(now, &others, state);
        } else if repair.is_giving_up() && repair.is_borrowing() {
            repair.asked = None;
            self.abandoned.extend(repair.abandon_rebuild());
        }
        let job = match &mut repair.rebuilding {
            Some(rebuilding) => rebuilding.next_job(&others, state, out),
            None => repair.received.take().map(|records| IntegrityJob::fill(&repair.segment, repair.at, records)),
        };
        if let Some(job) = job {
            self.is_busy = true;
            repair.asked = None;
            return out.push(ReplicaEffect::Job(DiskJob::integrity(job)));
        }
        if repair.asked.is_some_and(|(_, until)| until <= now.instant) && repair.refused(now.instant, sources) {
            return self.all_refused(now, state.log.stored());
        }
        if !repair.is_borrowing() || repair.asked.is_some() || repair.again_at > now.instant {
            return;
        }
        let is_due = repair.is_committed(state) || repair.cannot_wait(state);
        let to = match repair.rebuilding.as_ref().and_then(|rebuilding| rebuilding.search.as_ref()) {
            Some(search) => search.next_source(&others, &state.raft),
            None => others.get((repair.first_asked + repair.refusals) % sources.max(1)).copied(),
        };
        let is_turn_of_store = to.is_none() && sources > others.len();
        if is_due
            && is_turn_of_store
            && let Some(remote) = remote
        {
            let answer = remote.read_for_repair(now.instant, repair.wanted(), state, out);
            self.store_answered(now, answer, state);
            return self.repair(now, Some(remote), state, out);
        }
        let to = match to {
            Some(to) if is_due => to,
            _ => {
                repair.again_at = now.instant.after(if sources == 0 { PAUSE } else { UNTIL_COMMITTED });
                return;
            }
        };
        self.last_request += 1;
        let token = self.last_request | if repair.is_giving_up() { WANTS_NEXT } else { 0 };
        repair.asked = Some((token, now.instant.after(TIMEOUT)));
        let Range { start: from, end: upto } = repair.wanted();
        let message = Message::Repair(RepairRequest { token, from, upto });
        out.push(ReplicaEffect::Send { to, message, records: Bytes::new(), catch_up: false });
    }

    /// Whether a repair may be exchanging segments right now.
    pub(super) fn is_exchanging(&self) -> bool {
        let rebuilding = self.repairs.front().and_then(|repair| repair.rebuilding.as_ref());
        rebuilding.is_some_and(|rebuilding| matches!(rebuilding.stage, Stage::Commit))
    }

    /// Handles a repair response. `records` is empty if the other replica could not supply the requested range.
    pub(crate) fn borrowed(
        &mut self,
        now: Now,
        envelope: &Envelope,
        response: RepairResponse,
        records: Bytes,
        state: &mut State,
    ) {
        if envelope.to != state.raft.me().key || state.lifecycle.phase() != Phase::Running {
            return;
        }
        let Some(repair) = self.repairs.front_mut() else { return };
        if repair.asked.is_none_or(|(token, _)| token != response.token) || response.from != repair.wanted().start {
            return;
        }
        let repair_source = RepairSource { replica: Some(envelope.from), compacted: response.compacted };
        repair.asked = None;
        let search = repair.rebuilding.as_mut().and_then(|rebuilding| rebuilding.search.as_mut());
        if search.is_some_and(|search| search.lacks(envelope.from.key, response.from, &records)) {
            return;
        }
        let is_taken = repair.take_records(now, repair_source, records, state, &mut self.abandoned);
        if !is_taken && repair.refused(now.instant, source_count(state)) {
            self.all_refused(now, state.log.stored());
        }
    }

    /// Called when no replica could supply the records for the current repair. Moves on to the next queued repair.
    fn all_refused(&mut self, now: Now, log: &Log) {
        let Some(mut repair) = self.repairs.pop_front() else { return };
        let CorruptRange { from, to, .. } = *repair.corrupt();
        let is_hopeless = !repair.is_giving_up() && !repair.awaits_store;
        self.abandoned.extend(repair.abandon_rebuild());
        if !std::mem::replace(&mut repair.is_reported, true) {
            tracing::error!(
                partition = %log.partition(),
                from,
                to,
                "no reachable replica has these corrupt records; the repair will be retried. Offsets `from` to `to` \
                 are unreadable: bring back a replica with an intact copy, or give them up by \
                 setting unclean.recovery.strategy=after:0 on the topic"
            );
        }
        match log.begin_repair(repair.corrupt()) {
            Some(segment) => repair.begin_again(now.instant, segment),
            None => return self.repairs.push_front(repair),
        }
        repair.is_hopeless = is_hopeless;
        self.repairs.push_back(repair);
    }

    /// Handles the result of a storage job that writes repaired records.
    pub(super) fn repair_step_done(
        &mut self,
        now: Now,
        step: IntegrityResult,
        state: &mut State,
    ) -> Result<(), LogFailed> {
        let sources = source_count(state);
        if matches!(step, IntegrityResult::Rebuilt(_)) {
            state.log.count_replacement();
        }
        let Some(repair) = self.repairs.front_mut() else { return Ok(()) };
        let partition = state.partition();
        let log = state.log.stored();
        let CorruptRange { from, to, len: bytes, .. } = *repair.corrupt();
        match step {
            IntegrityResult::Checked { .. }
            | IntegrityResult::RepairData { .. }
            | IntegrityResult::NextIntact { .. } => {}
            IntegrityResult::Filled { next } => {
                repair.at = next;
                repair.refusals = 0;
            }
            IntegrityResult::Rebuilding { rebuild, step } => {
                if let Some(failure) = repair.rebuild_advanced(rebuild, step, partition, &mut self.abandoned) {
                    return self.repair_step_done(now, failure, state);
                }
            }
            IntegrityResult::Rebuilt(offsets) => {
                let has_lost = repair.rebuilding.as_ref().is_some_and(|rebuilding| rebuilding.has_lost);
                self.rebuilt(&offsets, has_lost, log);
            }
            IntegrityResult::Refused { reason } => {
                tracing::warn!(%partition, offset = repair.wanted().start, reason, "the records sent by another replica cannot repair the log");
                if repair.refused(now.instant, sources) {
                    self.all_refused(now, log);
                }
            }
            IntegrityResult::Repaired => {
                tracing::info!(%partition, from, to, bytes, "corrupt records have been repaired");
                log.integrity().repaired(repair.cause, bytes);
                self.repairs.pop_front();
            }
            IntegrityResult::Late => self.repair_is_late(log),
            IntegrityResult::Failed { error, fatal: true } => return Err(state.log.fail(Activity::Repair, &error)),
            IntegrityResult::Failed { error, fatal: false } => {
                tracing::warn!(%partition, %error, "cannot write repaired records; the repair will be retried");
                self.abandoned.extend(repair.abandon_rebuild());
                match log.begin_repair(repair.corrupt()) {
                    Some(segment) => repair.begin_again(now.instant, segment),
                    None => self.repair_is_late(log),
                }
            }
        }
        Ok(())
    }

    /// Ends all repairs within `offsets`, whose segments were written anew. With `has_lost`, records were given up.
    fn rebuilt(&mut self, offsets: &Range<Offset>, has_lost: bool, log: &Log) {
        self.repairs.retain(|repair| {
            let CorruptRange { from, to, len: bytes, .. } = *repair.corrupt();
            if !offsets.contains(&(to - 1)) {
                return true;
            }
            log.release(from..to);
            if has_lost {
                log.integrity().given_up(repair.cause);
            } else {
                tracing::info!(partition = %log.partition(), from, to, bytes, rewritten = ?offsets, "corrupt records of a compacted log have been repaired");
                log.integrity().repaired(repair.cause, bytes);
            }
            false
        });
    }
}

/// The number of sources that a repair asks in turn: the other replicas, and then the remote store.
fn source_count(state: &State) -> usize {
    others(&state.raft).len() + usize::from(state.log.stored().config().tier.is_some())
}

/// The other replicas with a log, the leader first.
fn others(raft: &Raft) -> Vec<ReplicaKey> {
    let me = raft.me().key;
    let leader = raft.leader();
    let members = raft.configuration();
    let mut others: Vec<ReplicaKey> = members.members().filter(|key| *key != me && !members.is_witness(*key)).collect();
    others.sort_by_key(|key| Some(*key) != leader);
    others
}
