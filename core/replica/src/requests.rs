//! The requests of clients and coordinators that wait at a replica. `admission.rs` decides whether the replica takes a
//! request. The request is then either answered at once, or waits as follows.
//!
//! | request | waits for | file |
//! | --- | --- | --- |
//! | produce with acks=all, transaction marker | the high watermark | `purgatory.rs` |
//! | produce with acks=1 | this replica alone, as durable as the topic requires; after an absence also a majority (R29) | `purgatory.rs` |
//! | deletion of records | the deletion at every in-sync replica: else another leader would bring the records back | `deletions.rs` |
//! | watch | the high watermark, or another leader | `watchers.rs` |
//! | a call before this replica leads, or before a task is ready | the outcome of the election, or the task | `early.rs` |
//! | the extent of the log | the high watermark, and a probe | `measures.rs`, `held.rs` |

mod admission;
mod deletions;
mod early;
mod held;
mod last_stable;
mod measures;
mod purgatory;
mod watchers;

use std::time::Duration;

use millrace_raft::Event;
use millrace_storage::AppendError;
use millrace_types::{ErrorCode, Instant, MarkerSpan, Offset};

pub(crate) use self::admission::NotAdmitted;
use self::deletions::Deletions;
pub(crate) use self::deletions::{TO_HIGH_WATERMARK, deletable_before_commit};
pub(crate) use self::early::EarlyCalls;
pub(crate) use self::held::HeldAnswers;
pub(crate) use self::measures::extent;
use self::purgatory::Purgatory;
pub(crate) use self::purgatory::{Reply, Waiting};
use self::watchers::Watchers;
use crate::call::{Acks, PartitionAnswer, ReplyTo};
use crate::event::ReplicaEffect;
use crate::lifecycle::Phase;
use crate::log::LogFailed;
use crate::state::State;

/// How long a request may wait for the local disk, even if the client's timeout is shorter.
///
/// The client's timeout limits only the wait for other replicas. If it also limited the wait for the local disk, the
/// client would resend records that the log already has.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// The follow-up that the replica must perform after a request, or after the work of a task.
#[derive(Debug)]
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
    /// Raft gets this event, if the replica takes part in the consensus.
    Tell(Box<Event>),
    /// The records at this offset seem corrupt, and must be checked.
    Suspect(Offset),
    /// The log has failed.
    GiveUp(LogFailed),
}

impl Next {
    pub(crate) fn tell(event: Event) -> Self {
        Self::Tell(Box::new(event))
    }

    /// The follow-up of several appends, of which the last may have failed with `error`.
    pub(crate) fn after_appends(error: Option<&AppendError>, state: &mut State) -> Self {
        if let Some(error) = error
            && let Err(failed) = state.log.append_failed(error)
        {
            return Self::GiveUp(failed);
        }
        if state.log.stored().log_end() > state.raft.log_end() { Self::Appended } else { Self::Nothing }
    }
}

/// The requests that are waiting for an answer from this replica.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    pub(crate) early: EarlyCalls,
    /// Produces with acks=all.
    awaiting_commit: Purgatory,
    /// Produces with acks=1.
    awaiting_flush: Purgatory,
    pub(crate) deletions: Deletions,
    /// Whether a storage thread searches for the first remaining batches of open transactions.
    is_searching: bool,
    watchers: Watchers,
    measures: HeldAnswers,
}

impl Requests {
    /// Whether no further append can wait for `acks`.
    pub(crate) fn is_full_for(&self, acks: Acks) -> bool {
        match acks {
            Acks::None => false,
            Acks::Leader => self.awaiting_flush.is_full(),
            Acks::All => self.awaiting_commit.is_full(),
        }
    }

    /// Acknowledges an append once `acks` is met.
    pub(crate) fn await_acks(&mut self, append: Waiting, acks: Acks, state: &State, out: &mut Vec<ReplicaEffect>) {
        debug_assert!(!self.is_full_for(acks), "the room is checked before the append");
        match acks {
            Acks::None => acknowledge(&append, state, out),
            Acks::Leader => self.awaiting_flush.push(append),
            Acks::All => self.awaiting_commit.push(append),
        }
    }

    /// Registers a watch. If the high watermark is already above `beyond`, it is answered at the end of this step.
    pub(crate) fn watch(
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

    /// Drops the watch or the early call of `from`.
    pub(crate) fn cancel(&mut self, from: ReplyTo) {
        self.watchers.cancel(from);
        self.early.cancel(from);
    }

    /// Answers the waiting requests whose records are now committed or, for acks=1, durable on this replica.
    pub(crate) fn advance(&mut self, state: &State, out: &mut Vec<ReplicaEffect>) {
        let high_watermark = state.high_watermark();
        while let Some(append) = self.awaiting_commit.release(high_watermark) {
            acknowledge(&append, state, out);
        }
        while let Some(append) = self.awaiting_flush.release(state.raft.answerable()) {
            acknowledge(&append, state, out);
        }
        // The caller of DeleteRecords may ask for the last stable offset next.
        if !self.is_searching {
            self.deletions.advance(state, out);
        }
        while let Some(from) = self.watchers.fire(high_watermark) {
            answer(out, from, PartitionAnswer::Advanced);
        }
    }

    /// Answers the measurements that are confirmed or have waited too long.
    pub(crate) fn release_measures(&mut self, now: Instant, state: &State, out: &mut Vec<ReplicaEffect>) {
        self.measures.release(state, now, out);
    }

    /// Fails the requests whose deadline has passed. Records already appended stay in the log and may still commit.
    pub(crate) fn expire(&mut self, now: Instant, out: &mut Vec<ReplicaEffect>) {
        for appends in [&mut self.awaiting_commit, &mut self.awaiting_flush] {
            while let Some(append) = appends.expire(now) {
                refuse(out, append.from, ErrorCode::RequestTimedOut);
            }
        }
        while let Some(from) = self.deletions.expire_replicating(now) {
            refuse(out, from, ErrorCode::RequestTimedOut);
        }
        for from in self.early.expire(now).into_iter().chain(self.deletions.expire_writing(now)) {
            refuse(out, from, ErrorCode::RequestTimedOut);
        }
    }

    /// The earliest deadline of a request.
    pub(crate) fn deadline(&self) -> Instant {
        let appends = self.awaiting_commit.deadline().min(self.awaiting_flush.deadline());
        appends.min(self.deletions.deadline()).min(self.early.deadline()).min(self.measures.deadline())
    }

    /// Wakes all waiting fetches. After a change of leader or epoch they may have to go to another broker.
    pub(crate) fn wake_watchers(&mut self, out: &mut Vec<ReplicaEffect>) {
        for from in self.watchers.take() {
            answer(out, from, PartitionAnswer::Advanced);
        }
    }

    /// Fails the waiting acks=all produces when too few replicas are in sync, since their records may not commit for a
    /// long time.
    pub(crate) fn refuse_uncommitted(&mut self, out: &mut Vec<ReplicaEffect>) {
        for append in self.awaiting_commit.take() {
            refuse(out, append.from, ErrorCode::NotEnoughReplicasAfterAppend);
        }
    }

    /// Refuses the calls that were waiting for an election, since this replica will not lead soon.
    pub(crate) fn refuse_early(&mut self, out: &mut Vec<ReplicaEffect>) {
        for (from, _) in self.early.take() {
            refuse(out, from, ErrorCode::NotLeaderOrFollower);
        }
    }

    /// Refuses the measurements and watches, because the replica is stopping.
    pub(crate) fn refuse_reads(&mut self, out: &mut Vec<ReplicaEffect>) {
        for from in self.measures.take().chain(self.watchers.take()) {
            refuse(out, from, ErrorCode::NotLeaderOrFollower);
        }
    }

    /// Answers every request with `error`.
    pub(crate) fn refuse_all(&mut self, error: ErrorCode, out: &mut Vec<ReplicaEffect>) {
        let early = self.early.take().into_iter().map(|(from, _)| from);
        let appends = self.awaiting_commit.take().chain(self.awaiting_flush.take()).map(|append| append.from);
        let others = self.deletions.take().chain(self.watchers.take()).chain(self.measures.take());
        for from in early.chain(appends).chain(others) {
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

/// Sends the success answer for an append that has met its `acks` requirement.
fn acknowledge(append: &Waiting, state: &State, out: &mut Vec<ReplicaEffect>) {
    let base_offset = append.base_offset;
    let success = match append.reply {
        Reply::Records { log_append_time } => {
            PartitionAnswer::Produced { base_offset, log_append_time, log_start: state.log.stored().log_start() }
        }
        Reply::Marker { is_repeated, first_offset } => {
            let span = MarkerSpan { first: state.view.place(first_offset), marker: state.view.place(base_offset) };
            PartitionAnswer::MarkerCommitted { offset: (!is_repeated).then_some(base_offset), span: Box::new(span) }
        }
    };
    answer(out, append.from, success);
}

pub(crate) fn answer(out: &mut Vec<ReplicaEffect>, to: ReplyTo, answer: PartitionAnswer) {
    out.push(ReplicaEffect::Answer { to, answer });
}

pub(crate) fn refuse(out: &mut Vec<ReplicaEffect>, to: ReplyTo, error: ErrorCode) {
    answer(out, to, PartitionAnswer::Failed(error));
}
