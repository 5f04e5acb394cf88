//! Handles the requests that clients and coordinators send to a replica. `admission.rs` decides whether the replica
//! takes a request. The request is then either answered at once, or waits as follows.
//!
//! | request | waits for | file |
//! | --- | --- | --- |
//! | produce with acks=all, transaction marker, copy | the high watermark | `purgatory.rs` |
//! | produce with acks=1 | this replica alone, as durable as the topic requires; after an absence also a majority (R29) | `purgatory.rs` |
//! | deletion of records | the deletion at every in-sync replica: else another leader would bring the records back | `deletions.rs` |
//! | watch | the high watermark, or another leader | `watchers.rs` |
//! | a write before this replica leads | the outcome of the election | `early.rs` |
//! | a write or copy to an adopted topic | a majority that holds the configuration | `early.rs` |
//! | read by key, failed condition, end of a restore point | the high watermark, and a probe | `held.rs` |
//! | produce during a hold | the cut of the restore point | `points.rs` |
//! | produce that may wait for a key | the deletion of the key | `contenders.rs` |

mod admission;
mod conditional;
mod contenders;
mod copies;
mod deletions;
mod early;
mod held;
mod last_stable;
mod points;
mod purgatory;
mod removals;
mod watchers;

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_raft::Refusal;
use millrace_storage::{AppendError, Appended};
use millrace_tier::point::PointAnswer;
use millrace_types::{ErrorCode, Instant, LeaderEpoch, MarkerSpan, Now, Offset};

use self::admission::NotAdmitted;
use self::conditional::Conditional;
use self::deletions::{Deletions, TO_HIGH_WATERMARK};
use self::early::EarlyWrites;
use self::points::Points;
use self::purgatory::{Purgatory, Reply, Waiting};
use self::watchers::Watchers;
use crate::call::{Acks, PartitionAnswer, PartitionOp, ReplicaDescription, ReplyTo};
use crate::event::ReplicaEffect;
use crate::lifecycle::Phase;
use crate::log::{Entry, LogFailed};
use crate::state::State;
use crate::tasks::queues;

/// How long a request may wait for the local disk, even if the client's timeout is shorter.
///
/// The client's timeout limits only the wait for other replicas. If it also limited the wait for the local disk, the
/// client would resend records that the log already has.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// The follow-up that the replica must perform after a request.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Next {
    /// No further action.
    Nothing,
    /// Records were appended, and Raft must be notified.
    Appended,
    /// The produce was a duplicate: its records are already in the log.
    Repeated,
    /// An answer waits for Raft's next probe.
    Probe,
    /// The log has failed.
    GiveUp(LogFailed),
}

impl Next {
    /// The follow-up of several appends, of which the last may have failed with `error`.
    pub(crate) fn after_appends(error: Option<&AppendError>, state: &mut State) -> Self {
        match error.map(|error| state.log.append_failed(error)) {
            Some(Err(failed)) => Self::GiveUp(failed),
            _ if state.log.stored().log_end() > state.raft.log_end() => Self::Appended,
            _ => Self::Nothing,
        }
    }
}

/// A request to append batches or a transaction marker.
#[derive(Debug)]
struct ProduceRequest {
    from: ReplyTo,
    entry: Entry,
    acks: Acks,
    deadline: Instant,
}

/// The requests that are waiting for an answer from this replica.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// Produces with acks=all.
    awaiting_commit: Purgatory,
    /// Produces with acks=1.
    awaiting_flush: Purgatory,
    deletions: Deletions,
    /// Whether a storage thread searches for the first remaining batches of open transactions.
    is_searching: bool,
    watchers: Watchers,
    early: EarlyWrites,
    /// Only leaders that have been measured or held pay for it.
    points: Option<Box<Points>>,
    /// Only replicas with conditional appends pay for it.
    conditional: Option<Box<Conditional>>,
}

impl Requests {
    /// Handles a partition operation: answers it at once, or parks it until it can be answered.
    pub(crate) fn call(
        &mut self,
        now: Now,
        from: ReplyTo,
        op: PartitionOp,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Next {
        match self.admit(&op, state).map_err(NotAdmitted::error) {
            Ok(()) if self.awaits_cut(&op, now.instant) => {
                if let Err(from) = self.keep_for_cut(now.instant, from, op) {
                    refuse(out, from, ErrorCode::NotLeaderOrFollower);
                }
            }
            Ok(()) => return self.dispatch(now, from, op, state, out),
            Err(Some(error)) => refuse(out, from, error),
            Err(None) => self.keep_early(now, from, op, out),
        }
        Next::Nothing
    }

    /// Passes an admitted call to its handler.
    fn dispatch(
        &mut self,
        now: Now,
        from: ReplyTo,
        op: PartitionOp,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Next {
        match op {
            PartitionOp::Produce { batches, token, at, acks, deadline } => {
                let request = ProduceRequest { from, entry: Entry::Batches(batches, token, at), acks, deadline };
                return match request.entry.keyed() {
                    None => self.produce(now, request, state, out),
                    Some(_) => self.produce_if(now, request, state, out),
                };
            }
            PartitionOp::WriteMarker { marker, token, deadline } => {
                let request = ProduceRequest { from, entry: Entry::Marker(marker, token), acks: Acks::All, deadline };
                return self.produce(now, request, state, out);
            }
            PartitionOp::Copy(copy) => return self.copy(now, from, &copy, state, out),
            PartitionOp::ReadKeys { query, .. } => return self.read_keys(now, from, &query, state, out),
            PartitionOp::DeleteRecords { before, deadline } => {
                self.delete_records(now, from, before, deadline, state, out);
            }
            PartitionOp::Watch { beyond, log_start } => self.watch(from, beyond, log_start, state, out),
            PartitionOp::Measure => return self.measure(now.instant, from, state),
            PartitionOp::Hold { stamp, limit } => {
                self.hold(now.instant, stamp, limit, state);
                answer(out, from, PartitionAnswer::Point(Box::new(PointAnswer::Held)));
            }
            PartitionOp::Cut(stamp) => return self.cut(now.instant, from, stamp, state, out),
            // A leader with an uploader has passed the anchor to it, and does not get here.
            PartitionOp::Anchor(_) => refuse(out, from, ErrorCode::NotLeaderOrFollower),
            PartitionOp::DescribeProducers => {
                answer(out, from, PartitionAnswer::Producers(state.log.stored().producers().collect()));
            }
            PartitionOp::Describe => answer(out, from, PartitionAnswer::Described(describe(state))),
        }
        Next::Nothing
    }

    /// Registers a watch. If the high watermark is already above `beyond`, it is answered at the end of this step.
    fn watch(
        &mut self,
        from: ReplyTo,
        beyond: Offset,
        log_start: Option<Offset>,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) {
        if log_start.is_some_and(|seen| seen < state.view.log.log_start()) {
            answer(out, from, PartitionAnswer::Advanced);
        } else if !self.watchers.add(from, beyond) {
            refuse(out, from, ErrorCode::ThrottlingQuotaExceeded);
        }
    }

    /// Raises the log start offset, once the keys below it have their tombstones (rule C9).
    fn delete_records(
        &mut self,
        now: Now,
        from: ReplyTo,
        before: Offset,
        deadline: Instant,
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) {
        // On a sole replica, the request waits only for the local disk. So it may wait for at least
        // `FLUSH_TIMEOUT`, even if the client's timeout is shorter. The same holds for a produce.
        let deadline = if state.is_alone() { deadline.max(now.instant.after(FLUSH_TIMEOUT)) } else { deadline };
        let before = if before == TO_HIGH_WATERMARK { state.raft.latest().unwrap_or(before) } else { before };
        let is_valid = before <= state.high_watermark() && before > 0;
        // The deletion may be the operator's way past corrupt records.
        if is_valid && !state.view.log.is_corrupt() && self.below_locks(before, now, state) < before {
            refuse(out, from, ErrorCode::PolicyViolation);
        } else if let Some(committed) = deletions::first_part(before, state) {
            let unlocked = self.below_locks(committed, now, state);
            let start = self.deletable(unlocked, state);
            if start > state.log.stored().log_start() && !state.log.is_writing_log_start() {
                state.log.write_log_start(start, out);
            }
            self.keep_early(now, from, PartitionOp::DeleteRecords { before, deadline }, out);
        } else if is_valid && self.deletable(before, state) < before {
            self.keep_early(now, from, PartitionOp::DeleteRecords { before, deadline }, out);
        } else {
            self.deletions.delete(from, before, deadline, state, out);
        }
    }

    /// Appends a batch or a marker. With acks=all, the answer waits for the high watermark to pass it. With acks=1, the
    /// answer waits until the batch is as durable on this replica as the topic requires.
    fn produce(&mut self, now: Now, request: ProduceRequest, state: &mut State, out: &mut Vec<ReplicaEffect>) -> Next {
        let ProduceRequest { from, entry, acks, deadline } = request;
        if self.awaiting_commit.is_full() || self.awaiting_flush.is_full() {
            refuse(out, from, ErrorCode::RequestTimedOut);
            return Next::Nothing;
        }
        let epoch = match append_epoch(acks, state) {
            Ok(epoch) => epoch,
            Err(Refusal::Transferring) => {
                self.keep_early(now, from, operation(entry, acks, deadline), out);
                return Next::Nothing;
            }
            Err(Refusal::NotEnoughReplicas) => {
                // This may be the retry of any batch.
                state.memory.note_retry(0);
                refuse(out, from, ErrorCode::NotEnoughReplicas);
                return Next::Nothing;
            }
            Err(Refusal::NotLeader) => {
                refuse(out, from, ErrorCode::NotLeaderOrFollower);
                return Next::Nothing;
            }
        };
        let (bytes, records, ended) = match &entry {
            Entry::Batches(_, _, Some(at)) if *at != state.log.stored().log_end() => {
                refuse(out, from, ErrorCode::OffsetOutOfRange);
                return Next::Nothing;
            }
            Entry::Batches(batches, ..) => (batches.size(), batches.records(), None),
            Entry::Marker(marker, _) => (0, 0, Some(state.view.log.open_transaction(marker.producer.id))),
        };
        let appended = match queues::admit(from, &entry, state).and_then(|()| self.append(entry, epoch, now, state)) {
            Ok(appended) => appended,
            Err(error) => {
                let failed = state.log.append_failed(&error);
                answer(out, from, PartitionAnswer::Refused { error, log_start: state.log.stored().log_start() });
                return failed.map_or_else(Next::GiveUp, |()| Next::Nothing);
            }
        };
        if !appended.duplicate {
            state.view.received.add(bytes, records.into());
            if let (Some(points), None) = (&mut self.points, &ended) {
                points.note_client_records();
            }
        }
        let waits_for_others = acks == Acks::All && !state.is_alone();
        let waiting = Waiting {
            from,
            base_offset: appended.base_offset,
            end: acknowledged_at(&appended),
            reply: if let Some(open) = ended {
                let first_offset = open.map_or(appended.base_offset, |open| open.first_offset);
                Reply::Marker { is_repeated: appended.duplicate, first_offset }
            } else {
                Reply::Records { log_append_time: appended.log_append_time }
            },
            bytes,
            deadline: if waits_for_others { deadline } else { deadline.max(now.instant.after(FLUSH_TIMEOUT)) },
        };
        match acks {
            Acks::None => produced(&waiting, state, out),
            Acks::Leader => self.awaiting_flush.push(waiting),
            Acks::All => self.awaiting_commit.push(waiting),
        }
        if appended.duplicate { Next::Repeated } else { Next::Appended }
    }

    /// Cancels the wait for the high watermark or for a key that `from` has registered.
    pub(crate) fn cancel(&mut self, from: ReplyTo) {
        self.watchers.cancel(from);
        self.early.cancel(from);
        self.conditional.iter_mut().for_each(|conditional| conditional.contenders.cancel(from));
    }

    /// Queues a write until the election or leadership transfer ends. The new leader is not known yet. A client that
    /// was refused now would not know where to go, and would retry in vain.
    fn keep_early(&mut self, now: Now, from: ReplyTo, op: PartitionOp, out: &mut Vec<ReplicaEffect>) {
        if let Err(from) = self.early.push(from, op, now.instant.after(FLUSH_TIMEOUT)) {
            refuse(out, from, ErrorCode::NotLeaderOrFollower);
        }
    }

    /// Returns, in arrival order, the writes that were waiting for this replica to become the leader, or for a cut.
    pub(crate) fn take_early(&mut self) -> impl Iterator<Item = (ReplyTo, PartitionOp)> + use<> {
        if let Some(points) = &mut self.points {
            points.has_queued = false;
        }
        self.early.take().into_iter()
    }

    /// Called when the log start offset written with `token` is durable on this replica.
    pub(crate) fn log_start_durable(&mut self, token: u64) {
        self.deletions.durable(token);
    }

    /// Fails the DeleteRecords request, if any, that was waiting for the failed WAL write `token`.
    pub(crate) fn write_failed(&mut self, token: u64, out: &mut Vec<ReplicaEffect>) {
        if let Some(from) = self.deletions.failed(token) {
            refuse(out, from, ErrorCode::KafkaStorageError);
        }
    }

    /// Answers the waiting requests whose records are now committed or, for acks=1, durable on this replica.
    pub(crate) fn advance(&mut self, state: &State, out: &mut Vec<ReplicaEffect>) {
        let high_watermark = state.high_watermark();
        while let Some(request) = self.awaiting_commit.release(high_watermark) {
            produced(&request, state, out);
        }
        while let Some(request) = self.awaiting_flush.release(state.raft.answerable()) {
            produced(&request, state, out);
        }
        // The caller of DeleteRecords may ask for the last stable offset next.
        if !self.is_searching {
            self.deletions.advance(state, out);
        }
        while let Some(from) = self.watchers.fire(high_watermark) {
            answer(out, from, PartitionAnswer::Advanced);
        }
    }

    /// Fails the requests whose deadline has passed. Records already appended stay in the log and may still commit.
    pub(crate) fn expire(&mut self, now: Now, state: &State, out: &mut Vec<ReplicaEffect>) {
        if let Some(points) = &mut self.points {
            points.expire(now.instant, state, out);
        }
        for requests in [&mut self.awaiting_commit, &mut self.awaiting_flush] {
            while let Some(request) = requests.expire(now.instant) {
                refuse(out, request.from, ErrorCode::RequestTimedOut);
            }
        }
        while let Some(from) = self.deletions.expire_replicating(now.instant) {
            refuse(out, from, ErrorCode::RequestTimedOut);
        }
        let writing = self.deletions.expire_writing(now.instant);
        for from in self.early.expire(now.instant).into_iter().chain(writing) {
            refuse(out, from, ErrorCode::RequestTimedOut);
        }
    }

    /// The earliest deadline of a request.
    pub(crate) fn deadline(&self) -> Instant {
        let produced = self.awaiting_commit.deadline().min(self.awaiting_flush.deadline());
        let points = self.points.as_deref().map_or(Instant::NEVER, Points::deadline);
        produced.min(self.deletions.deadline()).min(self.early.deadline()).min(points)
    }

    /// Fails the waiting acks=all produces when too few replicas are in sync, since their records may not commit for a
    /// long time.
    pub(crate) fn refuse_uncommitted(&mut self, out: &mut Vec<ReplicaEffect>) {
        for request in self.awaiting_commit.take() {
            refuse(out, request.from, ErrorCode::NotEnoughReplicasAfterAppend);
        }
    }

    /// Wakes all waiting fetches. After a change of leader or epoch they may have to go to another broker.
    pub(crate) fn wake_watchers(&mut self, out: &mut Vec<ReplicaEffect>) {
        for from in self.watchers.take() {
            answer(out, from, PartitionAnswer::Advanced);
        }
    }

    /// Refuses the writes that were waiting for an election, since this replica will not lead soon.
    pub(crate) fn refuse_early(&mut self, out: &mut Vec<ReplicaEffect>) {
        for (from, _) in self.early.take() {
            refuse(out, from, ErrorCode::NotLeaderOrFollower);
        }
    }

    /// Refuses waiting requests because the replica is stopping. Requests whose records are appended continue to wait.
    pub(crate) fn stop(&mut self, out: &mut Vec<ReplicaEffect>) {
        self.refuse_early(out);
        self.conditional.iter_mut().for_each(|conditional| conditional.refuse_all(ErrorCode::NotLeaderOrFollower, out));
        for from in self.take_measures().chain(self.watchers.take()) {
            refuse(out, from, ErrorCode::NotLeaderOrFollower);
        }
    }

    /// Answers every request with `error`.
    pub(crate) fn refuse_all(&mut self, error: ErrorCode, out: &mut Vec<ReplicaEffect>) {
        self.conditional.iter_mut().for_each(|conditional| conditional.refuse_all(error, out));
        let measures = self.take_measures();
        let early = self.early.take().into_iter().map(|(from, _)| from);
        let produced = self.awaiting_commit.take().chain(self.awaiting_flush.take()).map(|request| request.from);
        for from in early.chain(produced).chain(self.deletions.take()).chain(self.watchers.take()).chain(measures) {
            refuse(out, from, error);
        }
    }

    /// Checks the requests after a step, in debug builds.
    pub(crate) fn check(&self, state: &State) {
        let high_watermark = state.high_watermark();
        for requests in [&self.awaiting_commit, &self.awaiting_flush] {
            debug_assert!(requests.is_empty() || state.leads(), "only a leader's producers wait");
        }
        debug_assert!(
            self.awaiting_commit.first_end().is_none_or(|first| high_watermark < first),
            "purgatory: high watermark < end of each request"
        );
        debug_assert!(
            self.watchers.lowest().is_none_or(|beyond| high_watermark <= beyond),
            "watchers: high watermark <= beyond of each registration"
        );
        let idle =
            self.awaiting_commit.is_empty() && self.awaiting_flush.is_empty() && self.watchers.lowest().is_none();
        let is_dead = matches!(state.lifecycle.phase(), Phase::Failed | Phase::Stopped);
        debug_assert!(idle || !is_dead, "no request waits for a replica that has failed or stopped");
    }
}

/// Turns an append back into the operation that asked for it, so that it can wait for the end of a leadership transfer.
fn operation(entry: Entry, acks: Acks, deadline: Instant) -> PartitionOp {
    match entry {
        Entry::Batches(batches, token, at) => PartitionOp::Produce { batches, token, at, acks, deadline },
        Entry::Marker(marker, token) => PartitionOp::WriteMarker { marker, token, deadline },
    }
}

/// Returns the epoch in which to append a batch, or the reason to refuse it. Only acks=all requires enough in-sync
/// replicas.
fn append_epoch(acks: Acks, state: &State) -> Result<LeaderEpoch, Refusal> {
    match state.raft.admission() {
        Err(Refusal::NotEnoughReplicas) if acks != Acks::All => Ok(state.raft.epoch()),
        admission => admission,
    }
}

/// The offset that the high watermark (for acks=1, the durable offset) must reach before the produce is acknowledged. A
/// retried batch waits for the same offset as the original batch.
#[mutation(AcknowledgeDuplicateAtOnce => if appended.duplicate { 0 } else { appended.last_offset + 1 })]
fn acknowledged_at(appended: &Appended) -> Offset {
    appended.last_offset + 1
}

/// Sends the success answer for a produce that has met its `acks` requirement.
fn produced(request: &Waiting, state: &State, out: &mut Vec<ReplicaEffect>) {
    let base_offset = request.base_offset;
    let produced = match request.reply {
        Reply::Records { log_append_time } => {
            PartitionAnswer::Produced { base_offset, log_append_time, log_start: state.log.stored().log_start() }
        }
        Reply::Marker { is_repeated, first_offset } => {
            let span = MarkerSpan { first: state.view.place(first_offset), marker: state.view.place(base_offset) };
            PartitionAnswer::MarkerCommitted { offset: (!is_repeated).then_some(base_offset), span: Box::new(span) }
        }
    };
    answer(out, request.from, produced);
}

fn describe(state: &State) -> ReplicaDescription {
    ReplicaDescription {
        size_bytes: state.log.stored().size_bytes(),
        leader_epoch: state.raft.epoch(),
        log_end: state.log.stored().log_end(),
    }
}

fn answer(out: &mut Vec<ReplicaEffect>, to: ReplyTo, answer: PartitionAnswer) {
    out.push(ReplicaEffect::Answer { to, answer });
}

fn refuse(out: &mut Vec<ReplicaEffect>, to: ReplyTo, error: ErrorCode) {
    answer(out, to, PartitionAnswer::Failed(error));
}
