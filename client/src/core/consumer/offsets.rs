//! Commits offsets, on request or at an interval, and looks up committed offsets.

use std::collections::BTreeMap;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::{ErrorCode, Instant, Now};

use super::commits::Reason;
use super::reader::Stage;
use super::{ConsumerCore, ConsumerEvent, Selection};
use crate::core::admin::read::committed;
use crate::core::admin::request::offset_fetch;
use crate::core::call::CallId;
use crate::core::cluster::Target;
use crate::error::{ClientError, Result};
use crate::model::{GroupOffsets, OffsetAndMetadata, TopicPartition};

impl ConsumerCore {
    /// Returns the offsets to commit: for each partition with a valid position, the offset of the next record that the
    /// application will receive.
    #[must_use]
    pub fn positions(&self) -> BTreeMap<TopicPartition, OffsetAndMetadata> {
        self.positions_in(|stage| *stage == Stage::Reading)
    }

    fn positions_in(&self, counts: fn(&Stage) -> bool) -> BTreeMap<TopicPartition, OffsetAndMetadata> {
        let reading = self.readers.iter().filter(|(_, reader)| counts(&reader.stage));
        let not_returned = self.not_returned();
        let offset = |(partition, reader): (&TopicPartition, &super::Reader)| {
            let position = (reader.position, reader.leader_epoch);
            let (offset, leader_epoch) = not_returned.get(partition).copied().unwrap_or(position);
            (partition.clone(), OffsetAndMetadata { offset, leader_epoch, metadata: String::new() })
        };
        reading.map(offset).collect()
    }

    /// Returns the positions together with this consumer's membership, for a producer to commit in a transaction.
    ///
    /// # Errors
    /// There is no group. If this consumer has been removed from its group, the error is abortable.
    pub fn group_offsets(&self) -> Result<GroupOffsets> {
        let group = self.group.as_ref().ok_or(ClientError::State { reason: "committing needs a group_id" })?;
        // A partition that is being checked for truncation must not be left out. The transaction would then contain the
        // results of its records without their offset.
        let positions = self.positions_in(|stage| matches!(stage, Stage::Reading | Stage::Validating(_)));
        let offsets = GroupOffsets::new(&*group.id, positions);
        if self.selection == Selection::Partitions {
            return Ok(offsets);
        }
        // A coordinator would accept generation -1 without checking who owns the partitions.
        if group.generation < 0 {
            let cause = ClientError::broker("TxnOffsetCommit", ErrorCode::UnknownMemberId);
            return Err(ClientError::MustAbort { cause: Box::new(cause) });
        }
        let (member_id, instance_id) = (group.member_id.clone(), self.config.group_instance_id.clone());
        Ok(GroupOffsets { generation: group.generation, member_id, instance_id, ..offsets })
    }

    /// Moves all partitions back to the group's committed offsets, and drops the fetched records. Call it after
    /// aborting a transaction. `offset_reset` applies to a partition without a committed offset.
    pub fn rewind(&mut self) {
        self.ahead.clear();
        // A lookup that is in flight may have been answered before the last commit.
        if let Some((call, _)) = self.committed_call.take() {
            self.calls.cancel(call);
        }
        for reader in self.readers.values_mut() {
            reader.find(Stage::Committed);
            reader.processed = None;
        }
    }

    /// Whether closing should commit the positions first. True if `auto_commit` is on and the consumer is either a
    /// group member, or has a group id and manually assigned partitions.
    #[must_use]
    pub fn commits_at_close(&self) -> bool {
        let member = self.group.as_ref().is_some_and(|group| {
            group.generation >= 0 || (self.selection == Selection::Partitions && !self.readers.is_empty())
        });
        self.config.auto_commit && member
    }

    /// Begins to commit `offsets`. [`ConsumerEvent::Committed`] reports completion.
    ///
    /// # Errors
    /// There is no group, or this consumer is not a member.
    pub fn commit(&mut self, now: Now, offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>) -> Result<CallId> {
        self.begin_commit(now.instant, offsets, Reason::Requested)
    }

    /// Begins an automatic commit of the processed offsets. Returns `None` if no commit was started, for example
    /// because `auto_commit` is off, there is no group, or nothing has been processed.
    pub(super) fn commit_processed(&mut self, now: Instant) -> Option<CallId> {
        if !self.config.auto_commit || self.group.is_none() {
            return None;
        }
        self.next_commit = now.after(self.config.auto_commit_interval);
        let processed: BTreeMap<TopicPartition, OffsetAndMetadata> = self
            .readers
            .iter()
            .filter_map(|(partition, reader)| {
                let (offset, leader_epoch) = reader.processed?;
                Some((partition.clone(), OffsetAndMetadata { offset, leader_epoch, metadata: String::new() }))
            })
            .collect();
        if processed.is_empty() { None } else { self.begin_commit(now, &processed, Reason::Automatic).ok() }
    }

    /// Commits automatically when the interval has passed.
    pub(super) fn auto_commit(&mut self, now: Instant) {
        if self.next_commit <= now && !self.commits.has_automatic() {
            let _call = self.commit_processed(now);
        }
    }

    /// Whether all returned records count as processed, because the application has polled again since receiving them.
    pub(super) fn is_all_processed(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.polling)
    }

    /// Returns when the next automatic commit is due. Returns `NEVER` if `auto_commit` is off, the application is still
    /// processing records, or an automatic commit is pending.
    pub(super) fn auto_commit_deadline(&self) -> Instant {
        let may = self.config.auto_commit && self.is_all_processed() && !self.commits.has_automatic();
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
