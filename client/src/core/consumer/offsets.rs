//! Commits offsets, on request or at an interval, and looks up committed offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::{ErrorCode, Instant, Now, Offset};

use super::commits::CommitReason;
use super::reader::{Reader, Stage};
use super::receipts::Position;
use super::{ConsumerCore, ConsumerEvent, Selection};
use crate::config::{Isolation, OffsetReset};
use crate::core::admin::read::committed;
use crate::core::admin::request::offset_fetch;
use crate::core::call::CallId;
use crate::core::cluster::Target;
use crate::error::{ClientError, Result};
use crate::model::{GroupOffsets, OffsetAndMetadata, TopicPartition};

impl ConsumerCore {
    /// Returns the offsets to commit: for each partition with a valid position, the offset of the next record that the
    /// application will receive, or else of its first unfinished one.
    #[must_use]
    pub fn positions(&self) -> BTreeMap<TopicPartition, OffsetAndMetadata> {
        if self.is_dropped {
            return self.processed();
        }
        // A partition that is being checked for truncation is not left out, or its last records would be repeated.
        self.offsets_by(|reader| reader.has_position().then_some((reader.position, reader.leader_epoch)))
    }

    /// Returns the offsets after the records that count as processed.
    pub(crate) fn processed(&self) -> BTreeMap<TopicPartition, OffsetAndMetadata> {
        self.offsets_by(|reader| reader.processed)
    }

    /// The offset of the next record of each partition that is being read.
    pub(crate) fn next_offsets(&self) -> BTreeMap<TopicPartition, Offset> {
        let reading = self.readers.iter().filter(|(_, reader)| reader.stage == Stage::Reading);
        reading.map(|(partition, reader)| (partition.clone(), reader.position)).collect()
    }

    fn offsets_by(&self, position: fn(&Reader) -> Option<Position>) -> BTreeMap<TopicPartition, OffsetAndMetadata> {
        let offset = |(partition, reader): (&TopicPartition, &Reader)| {
            let (offset, leader_epoch) = reader.receipts.limit(position(reader)?);
            Some((partition.clone(), OffsetAndMetadata { offset, leader_epoch, metadata: String::new() }))
        };
        self.readers.iter().filter_map(offset).collect()
    }

    /// Returns [`Self::group_offsets`] if they cover all records since the last call, commit or rewind.
    ///
    /// Otherwise the transaction would have results without their offsets, and the records would be processed again.
    pub(crate) fn cover_by_transaction(&mut self) -> Result<GroupOffsets> {
        // A clone must not end the commits of `run`.
        self.is_transactional |= self.readers.touched.is_none();
        let offsets = self.group_offsets()?;
        let reason = "a partition was revoked or deleted after records of this transaction were read from it";
        let torn = std::mem::take(&mut self.readers.is_torn).then_some(ClientError::State { reason });
        if let Some(cause) = torn.or_else(|| self.check_finished().err()) {
            return Err(ClientError::MustAbort { cause: Box::new(cause) });
        }
        for slot in 0..self.readers.len() {
            self.readers.at_quietly(slot).into_iter().for_each(|entry| entry.is_uncovered = false);
        }
        Ok(offsets)
    }

    /// Refuses the settings by which a transaction would lose input, or copy aborted records.
    fn check_exactly_once(&self) -> Result<()> {
        let refuse = |reason: &str| -> Result<()> { Err(ClientError::config(reason)) };
        if self.config.auto_commit {
            return refuse("automatic commits outlive an aborted transaction; set enable.auto.commit=false");
        }
        for (partition, reader) in self.readers.iter() {
            if reader.has_read_transaction && self.config.isolation == Isolation::ReadUncommitted {
                return refuse("the input has transactions, which may be aborted; set isolation.level=read_committed");
            }
            let starts_at_end =
                self.config.offset_reset == OffsetReset::Latest && self.topics_seen.is_newer(partition) != Some(true);
            if starts_at_end && reader.unread && reader.committed.is_none() {
                return refuse("an abort before the first commit would skip its input; set auto.offset.reset=earliest");
            }
        }
        Ok(())
    }

    const fn commits_automatically(&self) -> bool {
        self.config.auto_commit && !self.is_transactional
    }

    /// Returns the positions together with this consumer's membership, for a producer to commit in a transaction.
    ///
    /// # Errors
    /// There is no group, or a setting breaks exactly-once. If this consumer has been removed from its group,
    /// the error is abortable.
    pub fn group_offsets(&self) -> Result<GroupOffsets> {
        let group = self.group.as_ref().ok_or(ClientError::State { reason: "committing needs a group_id" })?;
        self.check_exactly_once()?;
        let mut offsets = GroupOffsets::new(&*group.id, self.positions());
        for (partition, reader) in self.readers.iter().filter(|(_, reader)| !reader.topic_id.is_nil()) {
            offsets.topic_ids.insert(Arc::clone(&partition.topic), reader.topic_id);
        }
        if self.selection == Selection::Partitions {
            return Ok(offsets);
        }
        // A coordinator would accept generation -1 without checking who owns the partitions.
        if group.generation < 0 {
            let cause = ClientError::broker("TxnOffsetCommit", ErrorCode::UnknownMemberId);
            return Err(ClientError::MustAbort { cause: Box::new(cause) });
        }
        let member_id = group.member_id.clone();
        let instance_id = self.config.group_instance_id.clone();
        Ok(GroupOffsets { generation: group.generation, member_id, instance_id, ..offsets })
    }

    /// Moves all partitions back to the group's committed offsets, and drops the fetched records. Call it after
    /// aborting a transaction. `offset_reset` applies to a partition without a committed offset.
    pub fn rewind(&mut self) {
        self.errors.retain(|error| !matches!(error, ClientError::Unfinished { .. }));
        // A lookup that is in flight may have been answered before the last commit.
        if let Some((call, _)) = self.committed_call.take() {
            self.calls.cancel(call);
        }
        self.readers.rewind();
    }

    /// Whether closing should commit the positions first. True if `auto_commit` is on and the consumer is either a
    /// group member, or has a group id and manually assigned partitions.
    #[must_use]
    pub fn commits_at_close(&self) -> bool {
        let member = self.group.as_ref().is_some_and(|group| {
            group.generation >= 0 || (self.selection == Selection::Partitions && !self.readers.is_empty())
        });
        self.commits_automatically() && member
    }

    /// Whether the automatic commit lacks records that it can no longer cover, since the member was expelled.
    pub(crate) fn has_lost_work(&self) -> bool {
        let is_uncovered = |slot| self.readers.at(slot).is_some_and(|entry| entry.is_uncovered);
        self.commits_automatically() && self.is_losing() && (0..self.readers.len()).any(is_uncovered)
    }

    /// Begins to commit `offsets`. [`ConsumerEvent::Committed`] reports completion.
    ///
    /// # Errors
    /// There is no group, or this consumer is not a member.
    pub fn commit(&mut self, now: Now, offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>) -> Result<CallId> {
        self.begin_commit(now.instant, offsets, CommitReason::Requested)
    }

    /// Begins an automatic commit of the processed offsets. Returns `None` if no commit was started, for example
    /// because `auto_commit` is off, there is no group, or nothing has been processed.
    pub(super) fn commit_processed(&mut self, now: Instant) -> Option<CallId> {
        if !self.commits_automatically() || self.group.is_none() {
            return None;
        }
        self.next_commit = now.after(self.config.auto_commit_interval);
        let processed = self.processed();
        if processed.is_empty() { None } else { self.begin_commit(now, &processed, CommitReason::Automatic).ok() }
    }

    /// Commits automatically when the interval has passed.
    pub(super) fn auto_commit(&mut self, now: Instant) {
        if self.next_commit <= now && self.config.auto_commit && !self.commits.has_automatic() {
            let _call = self.commit_processed(now);
        }
    }

    /// Whether all returned records count as processed, because the application has polled again since receiving them.
    pub(crate) fn is_all_processed(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.polling)
    }

    /// Returns when the next automatic commit is due. Returns `NEVER` if `auto_commit` is off, the application is still
    /// processing records, or an automatic commit is pending.
    pub(super) fn auto_commit_deadline(&self) -> Instant {
        let may = self.commits_automatically() && self.is_all_processed() && !self.commits.has_automatic();
        if may { self.next_commit } else { Instant::NEVER }
    }

    /// Begins to look up the committed offsets of `partitions`. [`ConsumerEvent::Offsets`] reports them.
    ///
    /// # Errors
    /// There is no group.
    pub fn committed(&mut self, now: Now, partitions: &[TopicPartition]) -> Result<CallId> {
        let group = self.group_id().ok_or(ClientError::State { reason: "committed offsets need a group_id" })?;
        let request = RequestKind::OffsetFetch(offset_fetch(&group, Some(partitions)));
        let deadline = now.instant.after(self.config.client.api_timeout);
        let id = self.calls.begin(&self.cluster, Target::Coordinator(group), request, deadline, None);
        self.committed_lookups.insert(id);
        Ok(id)
    }

    /// Emits the result of call `id` as an event, if the call was the application's lookup of committed offsets.
    pub(super) fn committed_lookup_answered(&mut self, id: CallId, result: Result<ResponseKind>) {
        if self.committed_lookups.remove(&id) {
            let result = result.and_then(committed).map_err(|error| self.on_group(error));
            self.events.push_back(ConsumerEvent::Offsets(id, result));
        }
    }
}
