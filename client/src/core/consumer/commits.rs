//! Offset commits. Only one is in flight at a time, so that a retried commit cannot overwrite a later one.
//!
//! Further commits are queued and merged into one request, with the latest offset of each partition. Commits also stay
//! queued while the consumer joins the group. The coordinator would handle them only after the join, and by then their
//! generation would be outdated. If the consumer keeps the partitions across the rebalance, their offsets are committed
//! under the new generation.

use std::collections::BTreeMap;

use kafka_protocol::messages::{OffsetCommitRequest, RequestKind, ResponseKind};
use millrace_types::{ErrorCode, Instant};

use super::group::Phase;
use super::{ConsumerCore, ConsumerEvent, Selection};
use crate::core::admin::read::partitions;
use crate::core::admin::request::commit_topics;
use crate::core::call::CallId;
use crate::core::cluster::Target;
use crate::error::{ClientError, Result};
use crate::model::{OffsetAndMetadata, TopicPartition};
use crate::wire::text;

/// The reason for a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    Requested,
    Automatic,
}

#[derive(Debug)]
struct Waiter {
    id: CallId,
    reason: Reason,
    deadline: Instant,
}

/// Offsets to commit, and the calls that wait for the result.
#[derive(Debug)]
struct PendingCommit {
    offsets: BTreeMap<TopicPartition, OffsetAndMetadata>,
    waiters: Vec<Waiter>,
    /// The group generation in which this consumer read the records that `offsets` covers, or -1 outside a group.
    generation: i32,
}

impl PendingCommit {
    /// Merges two commits. The offsets of `later` replace earlier ones.
    fn join(mut self, later: Self) -> Self {
        self.offsets.extend(later.offsets);
        self.waiters.extend(later.waiters);
        self
    }
}

/// The offset commits that are queued or in flight.
#[derive(Debug, Default)]
pub(super) struct Commits {
    under_way: Option<(CallId, PendingCommit)>,
    next: Option<PendingCommit>,
}

impl Commits {
    /// Whether an automatic commit has no result yet.
    pub(super) fn has_automatic(&self) -> bool {
        let commits = self.under_way.iter().map(|(_, commit)| commit).chain(&self.next);
        commits.flat_map(|commit| &commit.waiters).any(|waiter| waiter.reason == Reason::Automatic)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.under_way.is_none() && self.next.is_none()
    }

    /// The id of the pending commit call that will complete last.
    pub(super) fn last(&self) -> Option<CallId> {
        let under_way = self.under_way.as_ref().map(|(_, commit)| commit);
        self.next.as_ref().or(under_way)?.waiters.last().map(|waiter| waiter.id)
    }

    /// Requeues `commit`. If another commit is already queued, the two are merged and the queued, newer offsets win.
    fn put_back(&mut self, commit: PendingCommit) {
        self.next = Some(match self.next.take() {
            Some(later) => commit.join(later),
            None => commit,
        });
    }

    /// Returns the earliest deadline among the callers that wait for the queued commit.
    pub(super) fn deadline(&self) -> Instant {
        let waiters = self.next.iter().flat_map(|commit| &commit.waiters);
        waiters.map(|waiter| waiter.deadline).min().unwrap_or(Instant::NEVER)
    }
}

impl ConsumerCore {
    pub(super) fn begin_commit(
        &mut self,
        now: Instant,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
        reason: Reason,
    ) -> Result<CallId> {
        if self.closed {
            return Err(ClientError::Closed);
        }
        if self.group.is_none() {
            return Err(ClientError::State { reason: "committing needs a group_id" });
        }
        let generation = self.commit_generation();
        if generation < 0 && matches!(self.selection, Selection::Topics(_)) {
            return Err(refusal(ErrorCode::UnknownMemberId));
        }
        let id = self.calls.allocate();
        let waiter = Waiter { id, reason, deadline: now.after(self.config.client.api_timeout) };
        let commit = PendingCommit { offsets: offsets.clone(), waiters: vec![waiter], generation };
        self.commits.next = Some(match self.commits.next.take() {
            Some(earlier) => earlier.join(commit),
            None => commit,
        });
        Ok(id)
    }

    /// Returns the generation to send with a commit, or -1 for a consumer with manually assigned partitions.
    fn commit_generation(&self) -> i32 {
        let member = matches!(self.selection, Selection::Topics(_));
        self.group.as_ref().filter(|_| member).map_or(-1, |group| group.generation)
    }

    /// Sends the next commit if none is in flight.
    pub(super) fn send_commit(&mut self, now: Instant) {
        self.give_up_late_commits(now);
        let phase = self.group.as_ref().map(|group| &group.phase);
        let joining = matches!(phase, Some(Phase::Joining(_) | Phase::Planning(..) | Phase::Syncing(_)));
        if joining || self.commits.next.is_some() {
            // If the current commit is backing off before a retry, cancel the retry and requeue its offsets. Otherwise
            // the old request would be sent after the join, or after a later commit.
            let refused = self.commits.under_way.take_if(|(call, _)| !self.calls.is_running(*call));
            if let Some((call, commit)) = refused {
                self.calls.cancel(call);
                self.commits.put_back(commit);
            }
        }
        let awaits_epoch =
            self.commit_generation() >= 0 && self.incremental().is_some_and(|member| member.awaits_epoch);
        if joining || awaits_epoch || self.commits.under_way.is_some() {
            return;
        }
        let Some(mut commit) = self.commits.next.take() else { return };
        let generation = self.commit_generation();
        if commit.generation != generation {
            let kept = commit.offsets.keys().all(|partition| self.readers.contains_key(partition));
            let code = if generation < 0 { ErrorCode::UnknownMemberId } else { ErrorCode::RebalanceInProgress };
            if generation < 0 || !kept {
                return self.commit_ended(commit, &Err(refusal(code)));
            }
            commit.generation = generation;
        }
        let Some(group) = &self.group else { return };
        let mut request = OffsetCommitRequest::default()
            .with_group_id(text(&group.id).into())
            .with_generation_id_or_member_epoch(generation)
            .with_topics(commit_topics(&commit.offsets));
        if generation >= 0 {
            request.member_id = text(&group.member_id);
            request.group_instance_id = self.config.group_instance_id.as_deref().map(text);
        }
        let target = Target::Coordinator(std::sync::Arc::clone(&group.id));
        let deadline = commit.waiters.iter().map(|waiter| waiter.deadline).max().unwrap_or(now);
        let call = self.calls.begin(&self.cluster, target, RequestKind::OffsetCommit(request), deadline, None);
        self.commits.under_way = Some((call, commit));
    }

    fn give_up_late_commits(&mut self, now: Instant) {
        let Some(commit) = &mut self.commits.next else { return };
        let (late, waiters) = std::mem::take(&mut commit.waiters).into_iter().partition(|w| w.deadline <= now);
        commit.waiters = waiters;
        let generation = commit.generation;
        if commit.waiters.is_empty() {
            self.commits.next = None;
        }
        let late = PendingCommit { offsets: BTreeMap::new(), waiters: late, generation };
        self.commit_ended(late, &Err(ClientError::timeout("OffsetCommit", self.cluster.trouble())));
    }

    /// If `id` is the in-flight commit, handles its result and returns `None`. Otherwise returns `result` for the
    /// caller to handle.
    pub(super) fn commit_answered(
        &mut self,
        now: Instant,
        id: CallId,
        result: Result<ResponseKind>,
    ) -> Option<Result<ResponseKind>> {
        let Some((_, commit)) = self.commits.under_way.take_if(|(call, _)| *call == id) else { return Some(result) };
        let result = result.and_then(partitions);
        let result = result.and_then(|rows| rows.into_iter().try_for_each(|(_, row)| row));
        let result = result.map_err(|error| self.on_group(error));
        if let Err(error) = &result {
            let outdated = [ErrorCode::IllegalGeneration, ErrorCode::UnknownMemberId, ErrorCode::StaleMemberEpoch];
            let outdated = error.code().is_some_and(|code| outdated.contains(&code));
            if outdated && commit.generation != self.commit_generation() {
                // The error refers to an earlier generation, so retry the commit under the current one.
                self.commits.put_back(commit);
                return None;
            }
            if error.code() == Some(ErrorCode::StaleMemberEpoch)
                && let Some(group) = self.group.as_mut().filter(|group| group.generation >= 0)
                && let Some(member) = &mut group.incremental
            {
                // The response with the new member epoch was lost. Another heartbeat fetches that epoch.
                (member.awaits_epoch, group.next_heartbeat) = (true, now);
                self.commits.put_back(commit);
                return None;
            }
            self.commit_refused(now, error);
        }
        self.commit_ended(commit, &result);
        None
    }

    /// Fails all commits with `error`, including the one in flight, whose response is then ignored.
    pub(super) fn end_commits(&mut self, error: &ClientError) {
        let under_way = self.commits.under_way.take().map(|(call, commit)| {
            self.calls.cancel(call);
            commit
        });
        for commit in under_way.into_iter().chain(self.commits.next.take()) {
            self.commit_ended(commit, &Err(error.clone()));
        }
    }

    fn commit_ended(&mut self, commit: PendingCommit, result: &Result<()>) {
        for Waiter { id, reason, .. } in commit.waiters {
            // A revocation of partitions may be waiting for this commit. Let it proceed, even if the commit failed.
            self.committed_before_revoking(id);
            match (reason, result) {
                (Reason::Requested, _) => self.events.push_back(ConsumerEvent::Committed(id, result.clone())),
                (Reason::Automatic, Err(error)) => tracing::warn!(%error, "automatic offset commit failed"),
                (Reason::Automatic, Ok(())) => {}
            }
        }
    }
}

/// Builds an OffsetCommit error locally, as if the coordinator had answered with `code`.
pub(super) fn refusal(code: ErrorCode) -> ClientError {
    ClientError::broker("OffsetCommit", code)
}
