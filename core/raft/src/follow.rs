//! The follower's side of replication: it appends, truncates its log, or resets it (rules R5 to R8).
//!
//! A reset (rule R6) gives the follower the leader's newest epoch that begins below the leader's log start. The leader
//! keeps that epoch in its epoch cache for this purpose, even when the epoch's records are deleted. An empty log at
//! offset 0 needs no reset, since every log begins with epoch 0 there. A follower that would have to truncate below its
//! own log start resets too. Only the leader of a configuration that an operator has forced (R15) can cause that.
//!
//! A follower of a compacted log also drops its log in these cases (rule K13):
//!
//! - It has to truncate below its compared offset or its high watermark.
//! - It has to truncate records from before a forced recovery. Such records may have been below its high watermark,
//!   which a restart forgets. The follower recognizes them by their epochs, which belong to an earlier generation.
//! - Its compared offset is above everything that the leader has committed. Its compaction has then relied on records
//!   that were given up.

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset, generation_above};

use crate::effect::{Effect, Record};
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::{FetchBody, FetchResponse};
use crate::position::{EpochStart, Position};
use crate::raft::Raft;
use crate::role::{Role, learn_offsets};
use crate::state::{Continuation, State};
use crate::violation::Invariant;

impl Raft {
    pub(crate) fn on_fetch_response(&mut self, from: ReplicaInstance, response: FetchResponse, out: &mut Vec<Effect>) {
        let is_leader = response.body != FetchBody::NotLeader;
        if response.epoch != self.state.epoch() {
            return;
        }
        if is_leader && matches!(self.role, Role::Unattached(_)) {
            return self.follow(from.key, out);
        }
        let Role::Follower(follower) = &mut self.role else { return };
        if follower.leader() != from.key {
            return;
        }
        if !is_leader {
            return self.leave_refusing_leader(from.key, response.leader, out);
        }
        follower.note_stream(&response, &self.state);
        if self.state.is_busy() {
            // A late message of the election can bring a configuration while a fetch is pending.
            return follower.fetch_lost();
        }
        if self.state.is_stale(&response) || self.state.is_for_earlier_copy(&response) {
            return;
        }
        follower.answered(&self.state);
        if self.state.is_for_successor(&response) {
            return self.take_response(self.state.log.end(), response.with_members_alone(), out);
        }
        self.state.copying.keep_tombstones(response.keeps_tombstones);
        if self.state.changes_source(&response) {
            self.state.copying.begin(Some((response.epoch, response.compacted)));
        }
        match &response.body {
            FetchBody::NotLeader => {}
            FetchBody::Records { upto, .. } if self.state.is_witness() => {
                let end = *upto;
                self.take_response(end, response, out);
            }
            FetchBody::Records { epoch_markers, spans, .. } => {
                let from = self.state.log.end();
                let end = self.state.log.end_with(epoch_markers, spans);
                if end == from {
                    return self.take_response(end, response, out);
                }
                self.state.log.begin_append(response);
                out.push(Effect::Append { from, upto: end });
            }
            FetchBody::Tail { tail, .. } if self.state.is_witness() || tail.offset <= self.state.log.end() => {}
            FetchBody::Tail { tail, epoch_markers } => {
                self.state.copying.begin(Some((response.epoch, response.compacted)));
                self.state.log.begin_skip(epoch_markers.clone());
                out.push(Effect::Skip { tail: *tail, epoch_markers: epoch_markers.clone() });
            }
            FetchBody::Diverging { epoch, end } => {
                let to = self.state.log.common_prefix(*epoch, *end).offset;
                if self.state.require(follower.check_truncation(to, &response, &self.state.log)) {
                    self.state.drop_diverging(*epoch, *end, out);
                }
            }
            FetchBody::Reset { start, below } => {
                self.state.copying.begin(Some((response.epoch, response.compacted)));
                self.state.log.compare_before_reset(*start, *below);
                self.state.reset_log(*start, *below, out);
            }
        }
    }

    /// Stops following `refusing`, which has answered "not leader", and follows the `leader` that it named, if any.
    ///
    /// Normally a follower notices a lost leader when the session between their brokers ends. After a refusal that
    /// session stays up. If the follower ignored the refusal, it would never start an election, and the partition could
    /// stay leaderless (rules R5, R17).
    #[mutation(DoubtRefusal)]
    fn leave_refusing_leader(&mut self, refusing: ReplicaKey, leader: Option<ReplicaKey>, out: &mut Vec<Effect>) {
        let leader = leader.filter(|leader| *leader != refusing);
        self.become_unattached(leader);
        if let Some(leader) = leader {
            self.follow(leader, out);
        }
    }

    /// Called after the host has appended records, either from a fetch response or, on a leader, from producers.
    pub(crate) fn appended(&mut self, end: Offset, out: &mut Vec<Effect>) {
        if !self.state.require(Invariant::EndNeverFalls.require(self.state.log.end(), end)) {
            return;
        }
        if let Some(response) = self.state.log.end_append() {
            return self.take_response(end, response, out);
        }
        self.state.log.extend(end, &[]);
    }

    pub(crate) fn appended_little(&mut self, end: Offset, out: &mut Vec<Effect>) {
        self.appended(end, out);
        if let Role::Follower(follower) = &mut self.role {
            follower.await_flush(end);
        }
    }

    /// Handles an append that failed on a full disk. The follower stops fetching until the host asks it to resume.
    ///
    /// The offsets of the response still apply to the records that it has. It needs them to make room (rule H8).
    pub(crate) fn append_refused(&mut self, out: &mut Vec<Effect>) {
        let response = self.state.log.end_append();
        if (response.is_some() || self.state.log.refused())
            && let Role::Follower(follower) = &mut self.role
        {
            follower.append_refused();
            if let Some(response) = response.filter(|response| response.epoch == self.state.epoch()) {
                learn_offsets(&response, &mut self.state.log, out);
            }
        }
    }

    /// Applies the epochs and offsets of a fetch response once its records are appended. `end` is the new log end
    /// offset.
    fn take_response(&mut self, end: Offset, response: FetchResponse, out: &mut Vec<Effect>) {
        let FetchBody::Records { epoch_markers, .. } = &response.body else { return };
        self.state.extend_log(end, epoch_markers, out);
        let Role::Follower(follower) = &mut self.role else { return };
        if response.epoch != self.state.epoch() {
            return;
        }
        follower.apply_response(&response, &mut self.state.log, out);
        self.state.members.set_log_checked(true);
        if let Some(configuration) = response.configuration {
            self.adopt(configuration, out);
        }
    }
}

impl State {
    /// Whether the response does not continue the log, or was meant for an earlier process (rule R5).
    #[mutation(TakeStaleAnswer => false)]
    fn is_stale(&self, response: &FetchResponse) -> bool {
        response.position != self.log.position() || response.incarnation != self.me().incarnation
    }

    /// Whether the response has records from a log that may have removed other tombstones or transaction markers than
    /// the log from which this replica has copied so far.
    fn changes_source(&self, response: &FetchResponse) -> bool {
        let source = response.compacted;
        let end = self.log.end();
        let is_other = match self.copying.since(self.epoch(), end) {
            Some(since) => source.purged == 0 || source.removals != since,
            None => end < source.purged,
        };
        is_other && matches!(&response.body, FetchBody::Records { spans, .. } if !spans.is_empty())
    }

    /// Whether the response has records for a copy of the leader's log that has since been restarted. The position does
    /// not show that, because each copy passes the same positions. The records may include a value whose tombstone the
    /// leader has removed by now.
    #[mutation(TakeEarlierCopy => false)]
    fn is_for_earlier_copy(&self, response: &FetchResponse) -> bool {
        self.changes_source(response) && !self.copying.prefix().is_some_and(|prefix| prefix.fits(response.compacted))
    }

    /// Drops the records that diverge from the leader's log. `epoch` is the last epoch that the logs may share, and
    /// `end` is its end offset on the leader.
    fn drop_diverging(&mut self, epoch: LeaderEpoch, end: Offset, out: &mut Vec<Effect>) {
        let before = self.log.end();
        let needed = self.needed_by_compaction();
        let left = self.log.truncate_to_leader(epoch, end);
        // Below the local start there is no segment to truncate, and no producer state to go on from (rule B7).
        let is_remote = left.offset < self.log.tiers().local_start;
        if is_remote || left.offset < before.min(needed) {
            let start = self.log.start();
            self.copying.begin(None);
            self.reset_log(start, self.log.epochs().newest_below(start), out);
        } else {
            self.write_truncation(left, out);
        }
    }

    /// The end of the records on which compaction may have relied. A truncation below it could leave a key without its
    /// value, so the whole log is copied again (compaction K13). Only a recovery gives up such records.
    ///
    /// Any committed record counts, since transaction markers above the compared offset decide the transactions below
    /// it. A restart forgets the high watermark, so all records from before a forced recovery count too.
    #[mutation(TruncateCompacted => 0)]
    fn needed_by_compaction(&self) -> Offset {
        match self.copying.own().compared {
            0 => 0,
            _ if generation_above(self.log.position().epoch) < generation_above(self.epoch()) => Offset::MAX,
            compared => compared.max(self.log.high_watermark()),
        }
    }

    /// Whether this replica runs as a witness (a voter without records) although the configuration no longer lists it
    /// as one.
    ///
    /// The response is then meant for the data replica that will replace it on this broker.
    ///
    /// The witness must not apply the response's offsets, since the leader sends a data replica even those that no
    /// other follower holds. If the replacement were then abandoned, the witness could be ahead of the data replicas,
    /// and would refuse to vote for them (rule R14).
    #[mutation(LearnAsWitness => false)]
    fn is_for_successor(&self, response: &FetchResponse) -> bool {
        let known = response.configuration.as_ref().unwrap_or_else(|| self.configuration());
        self.is_witness() && !known.is_witness(self.key())
    }

    /// Advances the log end offset to `end`, and writes the new epoch starts among `epoch_markers` to the write-ahead
    /// log. A witness stores no records, so it also writes its end offset to the write-ahead log.
    fn extend_log(&mut self, end: Offset, epoch_markers: &[EpochStart], out: &mut Vec<Effect>) {
        let witness_end = Some(end).filter(|end| self.is_witness() && *end > self.log.end());
        let begun = self.log.extend(end, epoch_markers);
        let epochs = begun.iter().map(|epoch_marker| Record::Epoch(*epoch_marker));
        let records: Vec<Record> = epochs.chain(witness_end.map(Record::WitnessEnd)).collect();
        if !records.is_empty() {
            self.writes.write(records, out);
        }
        if let Some(latest) = begun.last() {
            self.writes.then(Continuation::EpochMarkers(latest.epoch));
        }
        if let Some(end) = witness_end {
            self.writes.then(Continuation::WitnessEnd(end));
        }
    }

    /// Begins to truncate the log so that it ends at position `left`. The truncation's WAL record becomes durable
    /// first, then the truncation itself. Only then may the next append follow (rule R8).
    #[mutation(AppendBeforeTruncation => out.push(Effect::Truncate { to: left.offset, epoch: left.epoch }))]
    fn write_truncation(&mut self, left: Position, out: &mut Vec<Effect>) {
        self.log.begin_truncation();
        self.writes.write(vec![Record::Truncated { to: left.offset, epoch: left.epoch }], out);
        self.writes.then(Continuation::Truncate);
    }

    /// Begins to empty the log, so that the replica fetches it again from `start` (rule R6).
    fn reset_log(&mut self, start: Offset, below: Option<EpochStart>, out: &mut Vec<Effect>) {
        self.counters.log_reset(!self.is_witness() && self.log.end() > self.log.start());
        self.log.reset(start, below);
        self.writes.write(vec![Record::Reset { start, below }], out);
        self.writes.then(Continuation::Truncate);
    }

    /// Asks the host to truncate or reset the log, now that the WAL record for it is durable. A witness has no log to
    /// truncate.
    pub(crate) fn truncation_written(&mut self, out: &mut Vec<Effect>) {
        if self.is_witness() {
            self.log.truncated(self.log.end());
        } else {
            out.extend(self.log.truncation());
        }
    }

    /// Updates the volatile flag, which records in the write-ahead log that acknowledged records may be unflushed.
    ///
    /// The flag is set before the first acknowledgement from the page cache, and cleared when the topic requires
    /// flushes again.
    pub(crate) fn follow_flush_mode(&mut self, out: &mut Vec<Effect>) {
        if self.is_witness() {
            return;
        }
        if let Some(is_volatile) = self.log.follow_flush_mode(self.settings().flush) {
            self.writes.write(vec![Record::Volatile(is_volatile)], out);
            self.writes.then(Continuation::Volatile(is_volatile));
        }
    }
}
