//! Offset commits. Only one is in flight at a time, so that a retried commit cannot overwrite a later one.
//!
//! Further commits are queued and merged into one request, with the latest offset of each partition. Commits also stay
//! queued while the consumer joins the group. The coordinator would handle them only after the join, and by then their
//! generation would be outdated. If the consumer keeps the partitions across the rebalance, their offsets are committed
//! under the new generation.
//!
//! An offset belongs to the id of its topic. In a later topic of the same name, it would skip unread records.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kafka_protocol::messages::{ApiKey, OffsetCommitRequest, RequestKind, ResponseKind, TopicName};
use millrace_types::{ErrorCode, Instant};
use uuid::Uuid;

use super::group::Phase;
use super::{ConsumerCore, ConsumerEvent, Selection};
use crate::core::admin::read::partitions;
use crate::core::admin::request::commit_topics;
use crate::core::call::CallId;
use crate::core::cluster::Target;
use crate::error::{ClientError, Result};
use crate::model::{OffsetAndMetadata, TopicPartition};
use crate::wire::{COMMIT_BY_ID, text};

/// For a broker that commits by name, the topic's id must have been confirmed within this time.
const TOPIC_ID_TTL: Duration = Duration::from_secs(1);

/// The number of results that are kept for the host. One step ends three commits at most.
const ENDED_MAX: usize = 4;

/// The errors for a commit of an earlier generation.
const OUTDATED: [ErrorCode; 4] =
    [ErrorCode::IllegalGeneration, ErrorCode::UnknownMemberId, ErrorCode::StaleMemberEpoch, ErrorCode::GroupIdNotFound];

type Offsets = BTreeMap<TopicPartition, OffsetAndMetadata>;

/// The reason for a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitReason {
    Requested,
    Automatic,
}

#[derive(Debug)]
struct Waiter {
    id: CallId,
    reason: CommitReason,
    deadline: Instant,
}

/// Offsets to commit, and the calls that wait for the result.
#[derive(Debug, Default)]
struct PendingCommit {
    offsets: BTreeMap<TopicPartition, OffsetAndMetadata>,
    /// The topic id of each offset, or nil if it is not known.
    ids: BTreeMap<TopicPartition, Uuid>,
    /// The error for offsets that were left out, since their topic is deleted.
    left_out: Option<ClientError>,
    waiters: Vec<Waiter>,
    /// The group generation in which this consumer read the records that `offsets` covers, or -1 outside a group.
    generation: i32,
}

impl PendingCommit {
    /// Merges two commits. The offsets of `later` replace earlier ones.
    fn join(mut self, later: Self) -> Self {
        self.offsets.extend(later.offsets);
        self.ids.extend(later.ids);
        self.waiters.extend(later.waiters);
        self
    }

    /// Adds the names of the topics to a response that has only their ids.
    fn named(&self, mut response: ResponseKind) -> ResponseKind {
        if let ResponseKind::OffsetCommit(response) = &mut response {
            for topic in response.topics.iter_mut().filter(|topic| topic.name.is_empty()) {
                let partition = self.ids.iter().find(|(_, id)| **id == topic.topic_id);
                topic.name = TopicName(text(partition.map_or("", |(partition, _)| &partition.topic)));
            }
        }
        response
    }
}

/// The offset commits that are queued or in flight.
#[derive(Debug, Default)]
pub(super) struct Commits {
    under_way: Option<(CallId, PendingCommit)>,
    next: Option<PendingCommit>,
    /// The last commits that have ended, until the host takes them.
    ended: VecDeque<(Offsets, Result<()>)>,
}

impl Commits {
    /// Whether an automatic commit has no result yet.
    pub(super) fn has_automatic(&self) -> bool {
        let commits = self.under_way.iter().map(|(_, commit)| commit).chain(&self.next);
        commits.flat_map(|commit| &commit.waiters).any(|waiter| waiter.reason == CommitReason::Automatic)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.under_way.is_none() && self.next.is_none()
    }

    pub(super) fn is_due(&self) -> bool {
        self.under_way.is_none() && self.next.is_some()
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
        reason: CommitReason,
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
        let mut commit =
            PendingCommit { offsets: offsets.clone(), waiters: vec![waiter], generation, ..Default::default() };
        for (partition, OffsetAndMetadata { offset, leader_epoch, .. }) in offsets {
            let entry = self.readers.slot(partition).and_then(|slot| self.readers.at_quietly(slot));
            let id = entry.map_or(Uuid::nil(), |entry| {
                entry.is_uncovered &= *offset < entry.reader.position;
                // A later automatic commit must not take this one back.
                if entry.reader.has_position() && *offset <= entry.reader.position {
                    entry.reader.processed = entry.reader.processed.max(Some((*offset, *leader_epoch)));
                }
                entry.reader.topic_of(*offset)
            });
            commit.ids.insert(partition.clone(), id);
        }
        self.commits.next = Some(match self.commits.next.take() {
            Some(earlier) => earlier.join(commit),
            None => commit,
        });
        Ok(id)
    }

    /// Returns the generation to send with a commit, or -1 for a consumer with manually assigned partitions.
    fn commit_generation(&self) -> i32 {
        match (&self.selection, &self.group) {
            (Selection::Topics(_), Some(group)) => group.generation,
            _ => -1,
        }
    }

    /// Sends the next commit if none is in flight.
    pub(super) fn send_commit(&mut self, now: Instant) {
        self.give_up_late_commits(now);
        let phase = self.group.as_ref().map(|group| &group.phase);
        let joining = matches!(phase, Some(Phase::Joining(_) | Phase::Planning(..) | Phase::Syncing(_)));
        if joining || self.commits.next.is_some() || self.retries_deleted_topic() {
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
        if joining || awaits_epoch || !self.commits.is_due() || self.awaits_topic_ids(now) {
            return;
        }
        let Some(mut commit) = self.commits.next.take() else { return };
        for (partition, _) in commit.ids.extract_if(.., |partition, id| self.is_deleted(partition, *id)) {
            commit.offsets.remove(&partition);
            let message = format!("the topic of {partition} was deleted after its records were read");
            commit.left_out = Some(ClientError::broker_with("OffsetCommit", ErrorCode::UnknownTopicId, Some(&message)));
        }
        if commit.offsets.is_empty() && commit.left_out.is_some() {
            return self.commit_ended(commit, &Ok(()));
        }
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
        for topic in &mut request.topics {
            let first =
                TopicPartition::new(topic.name.as_str(), topic.partitions.first().map_or(0, |it| it.partition_index));
            topic.topic_id = commit.ids.get(&first).copied().unwrap_or_default();
        }
        if generation >= 0 {
            request.member_id = text(&group.member_id);
            request.group_instance_id = self.config.group_instance_id.as_deref().map(text);
        }
        let target = Target::Coordinator(std::sync::Arc::clone(&group.id));
        let deadline = commit.waiters.iter().map(|waiter| waiter.deadline).max().unwrap_or(now);
        let call = self.calls.begin(&self.cluster, target, RequestKind::OffsetCommit(request), deadline, None);
        self.commits.under_way = Some((call, commit));
    }

    fn is_deleted(&self, partition: &TopicPartition, id: Uuid) -> bool {
        if id.is_nil() {
            return false;
        }
        let topic = self.cluster.metadata.topics.get(&partition.topic);
        topic.is_some_and(|it| it.error == ErrorCode::UnknownTopicOrPartition || (!it.id.is_nil() && it.id != id))
    }

    /// Whether the commit in flight is repeated for a topic that will never come back. A coordinator may also lack a
    /// topic because it is new, so the metadata decides.
    fn retries_deleted_topic(&mut self) -> bool {
        let Some((call, commit)) = &self.commits.under_way else { return false };
        let code = self.calls.last_error(*call).and_then(|error| error.code());
        if !matches!(code, Some(ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition)) {
            return false;
        }
        self.cluster.metadata.look_again();
        commit.ids.iter().any(|(partition, id)| self.is_deleted(partition, *id))
    }

    /// Whether the next commit waits for new metadata, because the coordinator cannot check its topic ids.
    fn awaits_topic_ids(&mut self, now: Instant) -> bool {
        let ids = || self.commits.next.iter().flat_map(|commit| commit.ids.values());
        let is_checked = self.cluster.all_support(ApiKey::OffsetCommit, COMMIT_BY_ID) && !ids().any(Uuid::is_nil);
        let metadata = &self.cluster.metadata;
        let is_confirmed = now.since(metadata.applied_at) <= TOPIC_ID_TTL || metadata.failures() > 0;
        let awaits = !is_checked && !is_confirmed && !ids().all(Uuid::is_nil);
        if awaits && metadata.asking.is_none() {
            self.cluster.metadata.invalidate();
        }
        awaits
    }

    /// Returns the offsets and the result of a commit that has ended, once.
    pub(crate) fn take_ended_commit(&mut self) -> Option<(Offsets, Result<()>)> {
        self.commits.ended.pop_front()
    }

    fn give_up_late_commits(&mut self, now: Instant) {
        let Some(commit) = &mut self.commits.next else { return };
        let (late, waiters) = std::mem::take(&mut commit.waiters).into_iter().partition(|w| w.deadline <= now);
        commit.waiters = waiters;
        if Vec::is_empty(&late) {
            return;
        }
        let late = PendingCommit { offsets: commit.offsets.clone(), waiters: late, ..PendingCommit::default() };
        self.commits.next.take_if(|commit| commit.waiters.is_empty());
        self.commit_ended(late, &Err(ClientError::timeout("OffsetCommit", self.cluster.problem())));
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
        let result = result.map(|response| commit.named(response)).and_then(partitions);
        let result = result.and_then(|rows| rows.into_iter().try_for_each(|(_, row)| row));
        let result = result.map_err(|error| self.on_group(error));
        if let Err(error) = &result {
            let outdated = error.code().is_some_and(|code| OUTDATED.contains(&code));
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
                member.awaits_epoch = true;
                group.next_heartbeat = now;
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
        for (partition, at) in commit.offsets.iter().filter(|_| result.is_ok()) {
            self.readers.known(partition).into_iter().for_each(|entry| entry.reader.committed = Some(at.offset));
        }
        let result = result.clone().and_then(|()| commit.left_out.map_or(Ok(()), Err));
        for Waiter { id, reason, .. } in commit.waiters {
            // A revocation of partitions may be waiting for this commit. Let it proceed, even if the commit failed.
            self.committed_before_revoking(id);
            match (reason, &result) {
                (CommitReason::Requested, _) => self.events.push_back(ConsumerEvent::Committed(id, result.clone())),
                (CommitReason::Automatic, Err(error)) => self.automatic_commit_failed(error),
                (CommitReason::Automatic, Ok(())) => {}
            }
        }
        self.counts.failed_commits += u64::from(result.is_err());
        if self.commits.ended.len() == ENDED_MAX {
            self.commits.ended.pop_front();
        }
        self.commits.ended.push_back((commit.offsets, result));
    }

    /// Reports the error to the next poll, unless a later commit or membership makes up for it.
    fn automatic_commit_failed(&mut self, error: &ClientError) {
        tracing::warn!(%error, "automatic offset commit failed");
        let is_outdated = error.code().is_some_and(|code| OUTDATED.contains(&code));
        if !error.is_retriable() && !is_outdated && !self.closed && self.group_fatal().is_none() {
            self.report_error(error.clone());
        }
    }
}

/// Builds an OffsetCommit error locally, as if the coordinator had answered with `code`.
pub(super) fn refusal(code: ErrorCode) -> ClientError {
    ClientError::broker("OffsetCommit", code)
}
