//! Membership in a classic consumer group: join, sync, heartbeat and leave. Supports eager and cooperative rebalancing
//! (KIP-429), and static membership (KIP-345).
//!
//! Phases and their transitions:
//!
//! ```text
//! Out -- subscribe --> Unjoined -- sent --> Joining -- leader --> Planning -- metadata known --> Syncing
//!                         ^                    '-- follower -----------------------------------> Syncing
//!                         |                                                                         |
//!                         |   Stable <-- confirmed -- Assigning <-- nothing to revoke -- Received <-'
//!                         |     | rejoin                                                    | partitions to revoke
//!                         |     v                                                           |
//!                         '-- Revoking <-- committed -- Committing <------------------------'
//!                         '-- Losing <-- expelled -- any phase of a member
//! ```
//!
//! The consumer leaves `Received` and `Losing` only when the application polls. A rejoin that revokes partitions also
//! waits for a poll. If those partitions have unfinished records, `Draining` comes before `Committing`.
//!
//! A member of the consumer protocol (KIP-848) uses the same phases, except `Planning`, `Syncing` and `Received`.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::ResponseKind;
use millrace_types::{ErrorCode, Instant, Now};

use super::ConsumerCore;
use super::commits::refusal;
use super::incremental::Incremental;
use super::join::AssignmentInputs;
use crate::config::Assignor;
use crate::core::assignor::Member;
use crate::core::backoff::Backoff;
use crate::core::call::CallId;
use crate::core::cluster::RequestId;
use crate::error::{ClientError, Result};
use crate::model::TopicPartition;

/// A change of this consumer's partitions by a rebalance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rebalance {
    /// This consumer now owns these partitions.
    Assigned(Vec<TopicPartition>),
    /// This consumer is about to give up these partitions.
    Revoked(Vec<TopicPartition>),
    /// This consumer no longer owns these partitions. Another member may already read them.
    Lost(Vec<TopicPartition>),
}

/// The consumer's next step once its partitions are revoked.
#[derive(Debug, Clone)]
pub(super) enum AfterRevocation {
    Join,
    Apply(Vec<TopicPartition>),
}

#[derive(Debug)]
pub(super) enum Phase {
    Out,
    Unjoined,
    Joining(RequestId),
    /// This consumer leads the group and computes the assignment. The assignor is `None` if the coordinator has set
    /// `skip_assignment`, so that the group keeps its current assignment (KIP-814).
    Planning(Vec<Member>, Option<Assignor>),
    Syncing(RequestId),
    Received(Vec<TopicPartition>),
    /// Waits for unfinished records, until the first poll after this time.
    Draining(Instant, Vec<TopicPartition>, AfterRevocation),
    Committing(CallId, Vec<TopicPartition>, AfterRevocation),
    Revoking(Vec<TopicPartition>, AfterRevocation),
    Assigning(Vec<TopicPartition>),
    Losing,
    Stable,
    Leaving(CallId),
}

/// The group membership of this consumer.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) id: Arc<str>,
    pub(super) member_id: String,
    /// The generation of the membership, -1 outside the group.
    pub(super) generation: i32,
    pub(super) phase: Phase,
    /// The reason for a pending rejoin, if any. The rejoin starts once the phase is [`Phase::Stable`].
    pub(super) rejoin: Option<&'static str>,
    pub(super) rejoin_at: Instant,
    pub(super) failures: u32,
    /// Whether the application has polled again since it last received records. If so, all those records count as
    /// processed.
    pub(super) polling: bool,
    pub(super) last_poll: Option<Instant>,
    pub(super) heartbeat: Option<RequestId>,
    pub(super) next_heartbeat: Instant,
    pub(super) last_contact: Instant,
    pub(super) protocol: String,
    pub(super) planned: Option<AssignmentInputs>,
    pub(super) fatal: Option<ClientError>,
    /// The state of the consumer protocol (KIP-848), or `None` in the classic protocol.
    pub(super) incremental: Option<Incremental>,
}

impl Group {
    pub(super) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            member_id: String::new(),
            generation: -1,
            phase: Phase::Out,
            rejoin: None,
            rejoin_at: Instant::ZERO,
            failures: 0,
            polling: false,
            last_poll: None,
            heartbeat: None,
            next_heartbeat: Instant::NEVER,
            last_contact: Instant::ZERO,
            protocol: String::new(),
            planned: None,
            fatal: None,
            incremental: None,
        }
    }

    /// Handles a new subscription: schedules a join, or a rejoin if the consumer is already in the group.
    pub(super) fn subscribed(&mut self, now: Instant) {
        self.fatal = None;
        match self.phase {
            Phase::Out | Phase::Leaving(_) => {
                self.phase = Phase::Unjoined;
                self.rejoin_at = now;
            }
            _ => self.rejoin = Some("the subscription changed"),
        }
    }

    /// Whether the member has to send heartbeats: it belongs to a generation and is neither joining nor leaving.
    pub(super) fn needs_heartbeats(&self) -> bool {
        let silent =
            matches!(self.phase, Phase::Out | Phase::Unjoined | Phase::Joining(_) | Phase::Losing | Phase::Leaving(_));
        self.generation >= 0 && !silent
    }
}

impl ConsumerCore {
    pub(crate) fn group_id(&self) -> Option<Arc<str>> {
        self.group.as_ref().map(|group| Arc::clone(&group.id))
    }

    pub(super) fn is_cooperative(&self) -> bool {
        self.config.assignors.iter().all(|assignor| *assignor == Assignor::CooperativeSticky)
    }

    /// Records that the application has called `poll`.
    pub(super) fn group_polled(&mut self, now: Instant) {
        if let Some(group) = &mut self.group {
            group.last_poll = Some(now);
            group.polling = true;
        }
    }

    /// Notes that a poll has returned records. The application may be processing them until its next poll.
    pub(super) fn records_returned(&mut self) {
        self.counts.records += 1;
        self.returned += 1;
        if let Some(group) = &mut self.group {
            group.polling = false;
        }
    }

    /// The assignment change that must be reported to the application before the rebalance continues.
    pub(super) fn pending_rebalance(&self) -> Option<Rebalance> {
        match &self.group.as_ref()?.phase {
            Phase::Revoking(partitions, _) => Some(Rebalance::Revoked(partitions.clone())),
            Phase::Assigning(partitions) => Some(Rebalance::Assigned(partitions.clone())),
            Phase::Losing => Some(Rebalance::Lost(self.assignment())),
            _ => None,
        }
    }

    /// Whether polls must hold back records, because partitions are being revoked or have been lost.
    pub(super) fn withholds_records(&self) -> bool {
        let phase = self.group.as_ref().map(|group| &group.phase);
        matches!(phase, Some(Phase::Committing(..) | Phase::Revoking(..) | Phase::Losing))
    }

    pub(super) fn is_losing(&self) -> bool {
        self.group.as_ref().is_some_and(|group| matches!(group.phase, Phase::Losing))
    }

    /// The error that has ended the membership for good.
    pub(super) fn group_fatal(&self) -> Option<ClientError> {
        self.group.as_ref()?.fatal.clone()
    }

    /// Confirms that the application has handled a [`Polled::Rebalance`](super::Polled::Rebalance).
    ///
    /// If this consumer has meanwhile been removed from the group, the next poll reports the partitions as lost.
    pub fn rebalanced(&mut self, now: Now, rebalance: &Rebalance) {
        if self.pending_rebalance().as_ref() != Some(rebalance) {
            return;
        }
        let Some(group) = &mut self.group else { return };
        self.counts.rebalances += 1;
        tracing::info!(group = %group.id, generation = group.generation, ?rebalance, "the assignment has changed");
        match std::mem::replace(&mut group.phase, Phase::Stable) {
            Phase::Revoking(partitions, then) => {
                self.park(&partitions);
                match then {
                    AfterRevocation::Join => self.unjoin(now.instant),
                    AfterRevocation::Apply(assigned) => {
                        if let Some(group) = &mut self.group {
                            group.rejoin = Some("partitions were revoked");
                        }
                        self.add(assigned);
                    }
                }
            }
            Phase::Losing => {
                self.park(&self.assignment());
                self.unjoin(now.instant);
            }
            Phase::Assigning(_) => self.compare_topics_again(),
            other => group.phase = other,
        }
        self.changed = true;
    }

    /// Joins the group (again) at the next opportunity.
    pub(super) fn unjoin(&mut self, now: Instant) {
        if let Some(group) = &mut self.group {
            group.phase = Phase::Unjoined;
            group.rejoin_at = now;
        }
    }

    /// Schedules another attempt to join the group, after a backoff.
    pub(super) fn unjoin_later(&mut self, now: Instant) {
        let client = &self.config.client;
        let Some(group) = &mut self.group else { return };
        let pause = self.cluster.random.backoff(client.retry_backoff, client.retry_backoff_max, group.failures);
        group.failures = group.failures.saturating_add(1);
        group.phase = Phase::Unjoined;
        group.rejoin_at = now.after(pause);
    }

    /// Handles this consumer's removal from the group: fails pending commits, and rejoins after reporting any owned
    /// partitions as lost. `forget_member` also discards the member id.
    pub(super) fn expelled(&mut self, now: Instant, forget_member: bool) {
        let nothing_owned = self.readers.is_empty();
        let Some(group) = &mut self.group else { return };
        group.generation = -1;
        group.rejoin = None;
        // Ignore the in-flight heartbeat: its response refers to the membership that has just ended.
        group.heartbeat = None;
        if forget_member {
            group.member_id.clear();
        }
        if matches!(group.phase, Phase::Out | Phase::Leaving(_)) {
            return;
        }
        tracing::warn!(group = %group.id, "the membership has ended: uncommitted records will be read again");
        self.readers.close_all();
        // Fail the pending commits. Other members may have committed since, so sending these offsets under the next
        // generation would rewind the group.
        self.end_commits(&refusal(ErrorCode::UnknownMemberId));
        if nothing_owned {
            self.unjoin(now);
        } else if let Some(group) = &mut self.group {
            group.phase = Phase::Losing;
            self.changed = true;
        }
    }

    /// Does the group work that is due: sends a heartbeat, joins, or continues a rebalance.
    pub(super) fn group_advance(&mut self, now: Instant) {
        self.check_poll_interval(now);
        self.finish_draining(now);
        if self.incremental().is_some() {
            return self.advance_incremental(now);
        }
        self.send_heartbeat(now);
        let cooperative = self.is_cooperative();
        let is_leaving = self.is_leaving();
        let Some(group) = &mut self.group else { return };
        let alive = group.last_poll.is_some_and(|at| at.after(self.config.max_poll_interval) > now);
        match &group.phase {
            Phase::Planning(..) => self.plan(now),
            // A leaving consumer does not rejoin, because its final commits need the current generation.
            _ if is_leaving => {}
            Phase::Unjoined if alive && group.rejoin_at <= now => self.send_join(now),
            Phase::Stable if group.rejoin.is_some() && (cooperative || self.readers.is_empty()) => {
                group.phase = Phase::Unjoined;
                group.rejoin_at = now;
                self.group_advance(now);
            }
            Phase::Stable if group.rejoin.is_some() && group.polling => {
                let all = self.assignment();
                self.revoke(now, all, AfterRevocation::Join);
            }
            Phase::Received(assigned) if group.polling => {
                let assigned = assigned.clone();
                self.apply(now, assigned);
            }
            _ => {}
        }
    }

    pub(super) fn group_deadline(&self, now: Instant) -> Instant {
        let Some(group) = &self.group else { return Instant::NEVER };
        let beat =
            if group.needs_heartbeats() && group.heartbeat.is_none() { group.next_heartbeat } else { Instant::NEVER };
        let session = if group.needs_heartbeats() {
            group.last_contact.after(self.config.session_timeout)
        } else {
            Instant::NEVER
        };
        let timeout = group.last_poll.map_or(Instant::ZERO, |at| at.after(self.config.max_poll_interval));
        let join = match group.phase {
            // If the application has stopped polling, no timer is needed: its next poll triggers the join.
            Phase::Unjoined if timeout > now && !self.is_leaving() => group.rejoin_at,
            Phase::Draining(until, ..) if until > now => until,
            _ => Instant::NEVER,
        };
        let timeout = if group.generation >= 0 && group.last_poll.is_some() { timeout } else { Instant::NEVER };
        let names = group.incremental.as_ref().and_then(|member| member.next_name_lookup).unwrap_or(Instant::NEVER);
        beat.min(session).min(join).min(timeout).min(names)
    }

    /// Starts to revoke the sorted `partitions`; `then` is the step that follows.
    fn revoke(&mut self, now: Instant, partitions: Vec<TopicPartition>, then: AfterRevocation) {
        for partition in &partitions {
            let Some(entry) = self.readers.slot(partition).and_then(|slot| self.readers.at_mut(slot)) else { continue };
            entry.reader.is_closing = true;
            entry.may_return = matches!(then, AfterRevocation::Join);
        }
        let Some(group) = &mut self.group else { return };
        group.phase = Phase::Draining(now.after(self.drain_timeout), partitions, then);
        self.finish_draining(now);
    }

    /// Ends the wait for unfinished records. It outlasts its limit while the application does not poll, since a
    /// handler that takes one record at a time is then still at work.
    fn finish_draining(&mut self, now: Instant) {
        if self.is_stopping {
            return;
        }
        let Some(group) = &mut self.group else { return };
        let Phase::Draining(until, ..) = group.phase else { return };
        if !group.polling || (self.readers.is_draining() && group.last_poll.is_none_or(|at| at < until)) {
            self.changed |= until <= now;
        } else if let Phase::Draining(_, partitions, then) = std::mem::replace(&mut group.phase, Phase::Stable) {
            for (partition, reader) in self.readers.iter().filter(|(_, reader)| reader.is_closing) {
                // The scheduler of `run` reports the handlers that it cancels.
                if !reader.receipts.has_unfinished() || reader.receipts.lent.is_some() {
                    continue;
                }
                let Some((offset, _)) = reader.receipts.first() else {
                    continue;
                };
                tracing::warn!(%partition, offset, "the drain timeout has ended: a new owner repeats this record");
            }
            self.commit_before_revoking(now, partitions, then);
        }
    }

    /// Waits for the automatic commit (if enabled) and for the application's pending commits. After the next join, it
    /// would be too late to commit offsets for the revoked partitions.
    fn commit_before_revoking(&mut self, now: Instant, partitions: Vec<TopicPartition>, then: AfterRevocation) {
        let call = self.commit_processed(now).or_else(|| self.commits.last());
        let Some(group) = &mut self.group else { return };
        group.phase = match call {
            Some(call) => Phase::Committing(call, partitions, then),
            None => Phase::Revoking(partitions, then),
        };
        self.changed = true;
    }

    /// Applies a new assignment. First revokes any owned partitions that are not in `assigned`.
    pub(super) fn apply(&mut self, now: Instant, assigned: Vec<TopicPartition>) {
        let kept: BTreeSet<&TopicPartition> = assigned.iter().collect();
        let revoked: Vec<TopicPartition> =
            self.readers.keys().filter(|partition| !kept.contains(partition)).cloned().collect();
        if revoked.is_empty() {
            self.add(assigned)
        } else {
            self.revoke(now, revoked, AfterRevocation::Apply(assigned))
        }
    }

    fn add(&mut self, assigned: Vec<TopicPartition>) {
        let added = self.readers.add(assigned);
        self.readers.end_parked();
        self.readers.parked.retain(|partition, _| self.cluster.metadata.topics.contains_key(&partition.topic));
        if self.is_stopping {
            self.readers.close_all();
        }
        // A lookup from an earlier ownership of a partition could miss what another member has committed since.
        let is_stale = |(_, asked): &mut (CallId, Vec<TopicPartition>)| asked.iter().any(|at| added.contains(at));
        if let Some((call, _)) = self.committed_call.take_if(is_stale) {
            self.calls.cancel(call);
        }
        if added.is_empty() {
            self.compare_topics_again();
        }
        if let Some(group) = &mut self.group {
            group.phase = if added.is_empty() { Phase::Stable } else { Phase::Assigning(added) };
        }
        self.changed = true;
    }

    /// Makes the next `advance` treat the cached metadata as new. It then checks whether topics or partition counts
    /// have changed since the group's assignment was computed.
    fn compare_topics_again(&mut self) {
        self.metadata_version = 0;
    }

    /// If `id` is the in-flight Heartbeat, JoinGroup or SyncGroup request, handles its result and returns `None`.
    /// Otherwise returns `result` for the caller to handle.
    pub(super) fn group_answered(
        &mut self,
        now: Instant,
        id: RequestId,
        result: Result<ResponseKind>,
    ) -> Option<Result<ResponseKind>> {
        let Some(group) = &mut self.group else { return Some(result) };
        let is_heartbeat = group.heartbeat.take_if(|request| *request == id).is_some();
        let is_join = matches!(group.phase, Phase::Joining(request) if request == id);
        if group.incremental.is_some() && (is_heartbeat || is_join) {
            self.member_heartbeat_answered(now, result);
            return None;
        }
        if is_heartbeat {
            self.heartbeat_answered(now, result);
            return None;
        }
        match group.phase {
            Phase::Joining(_) if is_join => self.joined(now, result),
            Phase::Syncing(request) if request == id => self.synced(now, result),
            _ => return Some(result),
        }
        None
    }

    /// Lets a pending revocation proceed if it was waiting for commit `id`.
    pub(super) fn committed_before_revoking(&mut self, id: CallId) {
        let Some(group) = &mut self.group else { return };
        match std::mem::replace(&mut group.phase, Phase::Out) {
            Phase::Committing(call, partitions, then) if call == id => {
                group.phase = Phase::Revoking(partitions, then);
                self.changed = true;
            }
            phase => group.phase = phase,
        }
    }
}
