//! `OffsetCommit`: a member, or a consumer without group management, commits offsets.

use std::sync::Arc;

use millrace_types::{ErrorCode, ProducerId, Timestamp};

use super::{Group, GroupContext, StagedOffset};
use crate::outcome::Record;
use crate::record::{MAX_STRING_BYTES, OffsetMark, OffsetValue, offset_key};
use crate::request::{CommitOffset, CommitOffsets, CommitTopic};
use crate::response::CommittedTopic;
use crate::state::GroupState;

impl Group {
    /// Checks that the request may commit offsets. A request without a generation comes from an administrator or from a
    /// consumer with manual assignment, and is allowed only while the group has no members.
    pub(crate) fn validate_commit(&self, request: &CommitOffsets) -> Result<(), ErrorCode> {
        if request.generation < 0 && self.state == GroupState::Empty {
            return Ok(());
        }
        if request.generation < 0 && request.member_id.is_empty() && request.instance_id.is_none() {
            return Err(ErrorCode::UnknownMemberId);
        }
        self.validate_member(&request.member_id, request.instance_id.as_ref())?;
        if request.generation != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        match self.state {
            // The member has not received its assignment for the new generation yet. The offsets that it commits must
            // therefore be for its previous assignment.
            GroupState::CompletingRebalance => Err(ErrorCode::RebalanceInProgress),
            GroupState::Empty | GroupState::PreparingRebalance | GroupState::Stable | GroupState::Dead => Ok(()),
        }
    }

    /// Commits the offsets of a valid request. A commit restarts the session of its member, as a heartbeat does.
    pub(crate) fn commit(&mut self, request: CommitOffsets, work: &mut GroupContext<'_>) -> Vec<CommittedTopic> {
        self.check_and_store(request, work, |group, topic, partition, value, record, work| {
            group.has_served_commit = true;
            work.out.records.push(record);
            group.apply_offset(topic, partition, Some(value));
        })
    }

    /// Stages the offsets of a valid request in the transaction of `producer`. Also returns their records, which form
    /// the transactional write with the serial number `write`.
    pub(crate) fn stage_commit(
        &mut self,
        request: CommitOffsets,
        producer: ProducerId,
        write: u64,
        work: &mut GroupContext<'_>,
    ) -> (Vec<CommittedTopic>, Vec<Record>) {
        let mut records = Vec::new();
        let results = self.check_and_store(request, work, |group, topic, partition, value, record, _| {
            records.push(record);
            group.stage(topic, partition, StagedOffset { producer, write, value });
        });
        (results, records)
    }

    /// Calls `store` with the topic, partition, value and record of each acceptable offset.
    fn check_and_store(
        &mut self,
        request: CommitOffsets,
        work: &mut GroupContext<'_>,
        mut store: impl FnMut(&mut Self, &Arc<str>, i32, OffsetValue, Record, &mut GroupContext<'_>),
    ) -> Vec<CommittedTopic> {
        self.restart_session(&request.member_id, work);
        let expire_timestamp = request.retention.map(|retention| {
            work.now.wall.saturating_add(Timestamp::try_from(retention.as_millis()).unwrap_or(Timestamp::MAX))
        });
        let mut committed = Vec::with_capacity(request.topics.len());
        for CommitTopic { name, partitions } in request.topics {
            let adopted = if expire_timestamp.is_none() { work.catalog.adopted(&name) } else { None };
            let mark = adopted.map(|topic| OffsetMark::Committed(topic.id));
            let mut results = Vec::with_capacity(partitions.len());
            for offset in partitions {
                let partition = offset.partition;
                let stored = self
                    .offset_record(&name, offset, expire_timestamp, mark, work)
                    .map(|(value, record)| store(self, &name, partition, value, record, work));
                results.push((partition, stored.err().unwrap_or(ErrorCode::None)));
            }
            committed.push(CommittedTopic { name, partitions: results });
        }
        committed
    }

    /// Checks the size of an offset, and returns its value and its record.
    fn offset_record(
        &self,
        topic: &Arc<str>,
        offset: CommitOffset,
        expire_timestamp: Option<Timestamp>,
        mark: Option<OffsetMark>,
        work: &GroupContext<'_>,
    ) -> Result<(OffsetValue, Record), ErrorCode> {
        // As in Kafka, `offset.metadata.max.bytes` limits the number of Java characters, which are UTF-16 code units.
        let is_longer = || offset.metadata.encode_utf16().count() > work.config.offset_metadata_max_bytes;
        let may_be_longer = offset.metadata.len() > work.config.offset_metadata_max_bytes;
        if offset.metadata.len() > MAX_STRING_BYTES || (may_be_longer && is_longer()) {
            return Err(ErrorCode::OffsetMetadataTooLarge);
        }
        let value = OffsetValue {
            offset: offset.offset,
            leader_epoch: if expire_timestamp.is_some() { -1 } else { offset.leader_epoch },
            metadata: offset.metadata,
            commit_timestamp: offset.commit_timestamp.unwrap_or(work.now.wall),
            expire_timestamp,
            mark,
        };
        let key = offset_key(&self.id, topic, offset.partition);
        if key.len() + value.encoded_len() > work.config.max_record_bytes {
            return Err(ErrorCode::InvalidCommitOffsetSize);
        }
        let record = Record { key, value: Some(value.encode()) };
        Ok((value, record))
    }
}
