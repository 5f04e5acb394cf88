//! Determines where to read each partition: at the committed offset, at a looked-up offset, or from the beginning if
//! the topic was recreated. Also checks for log truncation after a leader change (KIP-320).
//!
//! A topic that was deleted and created again is read from its beginning even with the offset reset policy "latest",
//! because all its records are unread. With the policy "none", the next poll fails. The consumer commits no position of
//! the old topic to the new one: OffsetCommit names the topic's id, or metadata at most a second old confirms the id.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::{Instant, Offset};
use uuid::Uuid;

use super::fetcher::reset_stage;
use super::reader::Stage;
use super::readers::{Entry, Slot};
use super::reports::ResetCause;
use super::session::Session;
use super::{ConsumerCore, LookupPurpose, Selection};
use crate::config::OffsetReset;
use crate::core::admin::read::committed;
use crate::core::admin::request::offset_fetch;
use crate::core::call::CallId;
use crate::core::cluster::Target;
use crate::core::lookup::{LookupId, LookupOperation, LookupResults};
use crate::error::{ClientError, Result};
use crate::model::{FoundOffset, OffsetSpec, TopicPartition};

impl ConsumerCore {
    /// Postpones the lookup of the committed offsets of these partitions until `release` is called.
    pub(crate) fn hold(&mut self, partitions: &[TopicPartition]) {
        self.held.extend(partitions.iter().cloned());
    }

    /// Undoes `hold`, so that the partition's start position is looked up. Reading starts at `fallback` if the group
    /// has no committed offset.
    pub(crate) fn release(&mut self, partition: &TopicPartition, fallback: Option<Offset>) {
        if self.held.remove(partition) {
            self.fallbacks.extend(fallback.map(|offset| (partition.clone(), offset)));
        }
    }

    /// Starts the lookups for partitions without a valid position.
    pub(super) fn locate(&mut self, now: Instant) {
        self.review(now);
        self.fetch_committed(now);
        self.look_up(now);
        self.validate(now);
    }

    /// Resets a reader whose topic was deleted and recreated. Offsets and leader epochs restart in the new
    /// topic, so the old position is invalid. Reading restarts from the beginning even if `offset_reset` is "latest",
    /// because every record in the new topic is unread. If `offset_reset` is "none", the application must seek.
    pub(super) fn update_topic_id(&mut self, slot: Slot) {
        let Some(Entry { partition, reader, is_uncovered, .. }) = self.readers.at_quietly(slot) else { return };
        let id = self.cluster.metadata.topic(&partition.topic).map_or(Uuid::nil(), |topic| topic.id);
        if id.is_nil() || id == reader.topic_id {
            return;
        }
        self.sessions.values_mut().for_each(Session::restart);
        if reader.topic_id.is_nil() {
            reader.topic_id = id;
            return;
        }
        tracing::warn!(%partition, "the topic was deleted and created again");
        let may_choose = self.config.offset_reset != OffsetReset::None;
        let reset = if may_choose { OffsetReset::Earliest } else { OffsetReset::None };
        let stage = match &reader.stage {
            Stage::Reading | Stage::Validating(_) => reset_stage(reset, partition),
            // Repeat a pending offset lookup: its answer may refer to the deleted topic.
            Stage::Reset(spec, _) => Stage::Reset(*spec, None),
            stage @ (Stage::Committed | Stage::Failed(_)) => stage.clone(),
        };
        reader.topic_recreated(id, stage);
        self.readers.is_torn |= std::mem::take(is_uncovered);
        self.committed_call = None;
        self.changed = true;
    }

    fn fetch_committed(&mut self, now: Instant) {
        if self.committed_call.is_some() {
            return;
        }
        let wants = |Entry { partition, reader, .. }: &&Entry| {
            reader.stage == Stage::Committed && reader.retry_at <= now && !self.held.contains(partition)
        };
        let unsettled = self.readers.unsettled().into_iter().filter_map(|slot| self.readers.at(slot));
        let wanting: Vec<TopicPartition> = unsettled.filter(wants).map(|entry| entry.partition.clone()).collect();
        let Some(group) = self.group_id() else {
            for partition in wanting {
                let stage = reset_stage(self.config.offset_reset, &partition);
                if let Some(reader) = self.readers.get_mut(&partition) {
                    reader.begin(stage);
                }
            }
            return;
        };
        if wanting.is_empty() {
            return;
        }
        let request = RequestKind::OffsetFetch(offset_fetch(&group, Some(&wanting)));
        let deadline = now.after(self.config.client.api_timeout);
        let call = self.calls.begin(&self.cluster, Target::Coordinator(group), request, deadline, None);
        self.committed_call = Some((call, wanting));
    }

    /// Handles the committed offsets of the group.
    pub(super) fn committed_answered(
        &mut self,
        now: Instant,
        partitions: &[TopicPartition],
        result: Result<ResponseKind>,
    ) {
        self.committed_call = None;
        match result.and_then(committed) {
            Ok(offsets) => {
                for partition in partitions {
                    self.start_reading(partition, offsets.get(partition));
                }
            }
            Err(error) => {
                for partition in partitions {
                    let wanting = self.readers.get_mut(partition).filter(|r| r.stage == Stage::Committed);
                    if let Some(reader) = wanting {
                        reader.retry_at = now.after(self.config.client.retry_backoff_max);
                    }
                }
                self.report_error(error);
            }
        }
        self.changed = true;
    }

    fn look_up(&mut self, now: Instant) {
        let mut asks = BTreeMap::new();
        for slot in self.readers.unsettled() {
            let Some(Entry { partition, reader, .. }) = self.readers.at_quietly(slot) else { continue };
            let Stage::Reset(mut spec, None) = reader.stage else { continue };
            if reader.retry_at > now {
                continue;
            }
            // Skip a paused partition without a leader. A lookup completes only when all its partitions have an answer,
            // so this partition would delay the others.
            if reader.paused && self.cluster.metadata.leader(&partition.topic, partition.partition).is_none() {
                continue;
            }
            if reader.unread && spec == OffsetSpec::Latest {
                match self.topics_seen.is_newer(partition) {
                    None => continue,
                    Some(true) => spec = OffsetSpec::Earliest,
                    Some(false) => {}
                }
            }
            reader.stage = Stage::Reset(spec, None);
            asks.insert(partition.clone(), LookupOperation::Offset(spec.wire()));
        }
        let Some(id) = self.begin_lookup(now, asks.clone(), LookupPurpose::Reset) else { return };
        for partition in asks.keys() {
            if let Some(reader) = self.readers.get_mut(partition)
                && let Stage::Reset(_, lookup) = &mut reader.stage
            {
                *lookup = Some(id);
            }
        }
    }

    /// After a leader change, checks for log truncation before the consumer fetches again. It takes the leader epoch of
    /// the last record read, and asks the new leader at which offset that epoch ends.
    fn validate(&mut self, now: Instant) {
        let mut asks = BTreeMap::new();
        let version = self.cluster.metadata.version;
        for slot in self.readers.unsettled() {
            let Some(Entry { partition, reader, .. }) = self.readers.at_mut(slot) else { continue };
            let leader = self.cluster.metadata.leader(&partition.topic, partition.partition);
            if reader.switched_back && leader.is_some_and(|(_, epoch)| epoch < reader.leader_epoch) {
                // The metadata is stale: its leader epoch is older than the epoch of records already read. The leader
                // that it names may lack those records, and would then report the position as out of range. So wait for
                // newer metadata.
                if reader.wrong_metadata.is_none_or(|wrong| wrong < version) {
                    reader.wrong_metadata = Some(version);
                    self.cluster.metadata.invalidate();
                }
                continue;
            }
            let Some((_, epoch)) = leader.filter(|(_, epoch)| *epoch > reader.checked_epoch) else { continue };
            if reader.stage != Stage::Reading || reader.retry_at > now {
                continue;
            }
            // There is nothing to validate if the last record read has no leader epoch (-1), or is from the current
            // epoch.
            if reader.leader_epoch < 0 || reader.leader_epoch >= epoch {
                reader.checked_epoch = epoch;
                // Without an epoch, records buffered from the old leader cannot be validated, so fetch them again.
                if reader.leader_epoch < 0 {
                    reader.refetch();
                }
            } else {
                asks.insert(partition.clone(), LookupOperation::EpochEnd(reader.leader_epoch));
            }
        }
        let Some(id) = self.begin_lookup(now, asks.clone(), LookupPurpose::Validate) else { return };
        for partition in asks.keys() {
            if let Some(reader) = self.readers.get_mut(partition) {
                reader.stage = Stage::Validating(id);
                reader.fetching = None;
            }
        }
    }

    fn begin_lookup(
        &mut self,
        now: Instant,
        asks: BTreeMap<TopicPartition, LookupOperation>,
        purpose: LookupPurpose,
    ) -> Option<LookupId> {
        if asks.is_empty() {
            return None;
        }
        let deadline = now.after(self.config.client.api_timeout);
        let id = self.lookups.begin(&self.cluster, asks, self.config.isolation, deadline);
        self.purposes.insert(id, purpose);
        Some(id)
    }

    /// Handles the result of an offset lookup that the consumer started itself, to reset or validate positions.
    pub(super) fn looked_up(&mut self, now: Instant, id: LookupId, purpose: LookupPurpose, told: LookupResults) {
        for (partition, row) in told {
            match purpose {
                LookupPurpose::Reset => self.found(now, id, &partition, row),
                LookupPurpose::Validate => self.validated(id, &partition, row),
                LookupPurpose::End => self.end_found(&partition, row),
            }
        }
        self.changed |= purpose != LookupPurpose::End;
    }

    fn found(&mut self, now: Instant, id: LookupId, partition: &TopicPartition, row: Result<FoundOffset>) {
        let Some(reader) = self.readers.get_mut(partition) else { return };
        let Stage::Reset(spec, Some(lookup)) = reader.stage.clone() else { return };
        if lookup != id {
            return;
        }
        let prefers_end = spec == OffsetSpec::Earliest
            && self.config.offset_reset == OffsetReset::Latest
            && matches!(reader.left, Some((_, ResetCause::OutOfRange)));
        match row {
            // Offset -1 means that no record has the requested timestamp or a later one. Start at the end of the log.
            Ok(found) if found.offset < 0 => reader.stage = Stage::Reset(OffsetSpec::Latest, None),
            // The position that was out of range is not below the start of the log, so it was beyond the end.
            Ok(found) if prefers_end && found.offset <= reader.position => {
                reader.stage = Stage::Reset(OffsetSpec::Latest, None);
            }
            Ok(found) => {
                if let Some((from, cause)) = reader.left {
                    self.reports.reset(partition, from, found.offset, cause);
                }
                tracing::info!(%partition, ?spec, offset = found.offset, "position found");
                reader.start_at(found.offset, found.leader_epoch);
            }
            Err(error) => {
                reader.stage = Stage::Reset(spec, None);
                reader.retry_at = now.after(self.config.client.retry_backoff_max);
                self.report_error(error);
            }
        }
    }

    fn validated(&mut self, id: LookupId, partition: &TopicPartition, row: Result<FoundOffset>) {
        let epoch = self.cluster.metadata.leader(&partition.topic, partition.partition).map_or(-1, |(_, epoch)| epoch);
        let Some(reader) = self.readers.get_mut(partition).filter(|r| r.stage == Stage::Validating(id)) else { return };
        reader.stage = Stage::Reading;
        match row {
            Ok(found) if found.offset >= 0 && found.offset < reader.position => {
                let truncated = ClientError::Truncated {
                    topic: Arc::clone(&partition.topic),
                    partition: partition.partition,
                    position: reader.position,
                    end_offset: found.offset,
                };
                if self.config.offset_reset == OffsetReset::None {
                    reader.find(Stage::Failed(truncated));
                } else {
                    self.reports.reset(partition, reader.position, found.offset, ResetCause::Truncated);
                    reader.start_at(found.offset, found.leader_epoch);
                }
            }
            // The position is valid, but records buffered beyond it may have been truncated, so fetch them again.
            Ok(found) if found.offset < reader.next_fetch || reader.has_fetched_later_epoch() => reader.refetch(),
            Ok(_) => {}
            // The broker is too old for this OffsetForLeaderEpoch request, so keep the position without validation.
            Err(ClientError::UnsupportedVersion { .. }) => {}
            Err(error) if error.is_retriable() => return,
            Err(error) => self.report_error(error),
        }
        if let Some(reader) = self.readers.get_mut(partition) {
            reader.checked_epoch = epoch;
        }
    }

    /// Reports an error to the application at its next poll.
    pub(super) fn report_error(&mut self, error: ClientError) {
        // The topic has come back with fewer partitions, and the coordinator is about to take this one away.
        if matches!((&error, &self.selection), (ClientError::UnknownPartition { .. }, Selection::Topics(_))) {
            return;
        }
        // Each retry repeats these errors. Copies would keep failing polls after the cause is gone.
        let is_repeated = (error.is_refusal() || error.is_unauthorized()) && self.errors.contains(&error);
        if self.errors.len() < super::ERRORS_MAX && !is_repeated {
            self.errors.push_back(error);
        }
        self.changed = true;
    }

    /// Handles the result of a commit, a LeaveGroup, or a lookup of the consumer's own, and returns `None`. For any
    /// other call, returns `result` for the caller to handle.
    pub(super) fn own_call(
        &mut self,
        now: Instant,
        id: CallId,
        result: Result<ResponseKind>,
    ) -> Option<Result<ResponseKind>> {
        if let Some((_, partitions)) = self.committed_call.take_if(|(call, _)| *call == id) {
            self.committed_answered(now, &partitions, result);
            return None;
        }
        let result = self.commit_answered(now, id, result)?;
        let result = self.names_answered(now, id, result)?;
        self.group_call(id, result)
    }
}
