//! Takes over the offsets that a group has at the source of an adoption (rule E10), or in a restore point.
//!
//! ```text
//! key 1004    value: version int16 = 0, import floor int64, tagged fields
//! ```
//!
//! A restore sends the offsets of a restore point to the coordinators as an import with a flag that marks it as a
//! restore. The offsets are stored as ordinary commits, and only where the group has no offset in the restored topic.
//! The restored topic may have the name of a deleted one. A coordinator that learns of that deletion only after the
//! restore keeps the restored offsets, since they belong to the new topic id.

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Now, TopicPartition};

use super::GroupShard;
use super::limits::OFFSET_BYTES;
use crate::group::Group;
use crate::import::{ExistingOffset, HeldImports, Import, ImportResult};
use crate::outcome::{Outcome, Record};
use crate::record::flexible::{decode, encode};
use crate::record::{FormatError, MAX_STRING_BYTES, OffsetMark, OffsetValue, Reader, Writer};

pub(super) const FLOOR_KEY: i16 = 1_004;

impl Import {
    /// The longest metadata of an offset that `group` has in `topic`. The source has accepted them, so
    /// `offset.metadata.max.bytes` does not apply.
    #[must_use]
    pub fn max_metadata_bytes(max_record_bytes: usize, group: &str, topic: &str) -> usize {
        max_record_bytes.saturating_sub(OFFSET_BYTES + group.len() + topic.len()).min(MAX_STRING_BYTES)
    }
}

impl GroupShard {
    /// Lists the imports in mirrors.
    pub(super) fn list_imports(&mut self, epoch: u64, out: &mut Outcome) -> Result<Vec<HeldImports>, ErrorCode> {
        let catalog = &*self.catalog;
        if catalog.version() < epoch.cast_signed() {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        self.listed_in = self.listed_in.max(epoch);
        // The next coordinator's metadata may lack the floor. None exists before feature level 4.
        if catalog.import_floor() > self.stored_floor {
            self.stored_floor = catalog.import_floor();
            out.records.extend(self.floor_record());
        }
        let all = self.groups.values().map(|group| group.imports(catalog)).chain(self.shares.imports(catalog));
        Ok(all.filter(|held| !held.epochs.is_empty()).collect())
    }

    /// The floor stands in for the lists that an earlier coordinator has made.
    #[mutation(ImportBelowFloor => self.listed_in)]
    fn import_floor(&self) -> u64 {
        self.listed_in.max(self.stored_floor).max(self.catalog.import_floor())
    }

    #[mutation(ForgetImportFloor => None)]
    pub(super) fn floor_record(&self) -> Option<Record> {
        (self.stored_floor > 0).then(|| Record {
            key: Writer::new(FLOOR_KEY, 2).finish(),
            value: Some(encode(|writer| writer.int64(self.stored_floor.cast_signed()))),
        })
    }

    pub(super) fn replay_floor(&mut self, value: Option<&[u8]>) -> Result<(), FormatError> {
        let read = |reader: &mut Reader<'_>| reader.int64("importFloor");
        let floor = value.map(|value| decode(value, "ImportFloorValue", read)).transpose()?;
        self.stored_floor = floor.unwrap_or(0).cast_unsigned();
        Ok(())
    }

    fn remove_import(&mut self, now: Now, id: &str, topic: &Arc<str>, at: TopicPartition, out: &mut Outcome) {
        if self.with_group(now, id, out, |group, work| group.delete_offset(topic, at.partition, work)).is_none() {
            self.with_shares(now, out, |shares, env| shares.remove_import(id, at, env));
        }
    }

    /// Imports or removes offsets of the group `id`, whether or not it has members here.
    pub(super) fn import(
        &mut self,
        now: Now,
        id: &Arc<str>,
        import: Import,
        out: &mut Outcome,
    ) -> Result<ImportResult, ErrorCode> {
        let Import { epoch, is_share, is_restore, offsets } = import;
        let catalog = &*self.catalog;
        let group = self.groups.get(id);
        let is_of_other_kind = if group.is_some() { is_share } else { !is_share && self.is_share_group(id) };
        if offsets.is_empty() && !is_restore && is_of_other_kind {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let mut kept = Vec::new();
        let mut writes = Vec::new();
        let mut gone = Vec::new();
        for (at, (offset, metadata)) in offsets {
            let has_partition =
                |name: &Arc<str>| catalog.topic(name).is_some_and(|(_, count)| (0..count).contains(&at.partition));
            let topic = match catalog.topic_name(at.topic).filter(has_partition) {
                None if catalog.version() < epoch.cast_signed() => return Err(ErrorCode::CoordinatorNotAvailable),
                Some(name) if is_restore || catalog.adopted(&name).is_some_and(|topic| topic.is_mirror) => name,
                _ => continue,
            };
            let found = match group {
                None if is_share => self.shares.find(id, at, offset, &metadata),
                None if !self.is_share_group(id) => ExistingOffset::Nothing,
                // `follow_topic_ids` has removed the offsets of an earlier topic, so one without a mark counts too.
                Some(group) if !is_share && is_restore && group.metadata_len(&topic, at.partition).is_some() => {
                    ExistingOffset::Commit
                }
                Some(group) if !is_share => group.find(&topic, at, offset, &metadata),
                _ => return Err(ErrorCode::InconsistentGroupProtocol),
            };
            if !is_share && metadata.len() > Import::max_metadata_bytes(self.config.max_record_bytes, id, &topic) {
                return Err(ErrorCode::OffsetMetadataTooLarge);
            }
            if offset < 0 {
                gone.extend(found.is_older(epoch).then_some((topic, at)));
            } else if found == ExistingOffset::Nothing && !is_restore && epoch < self.import_floor() {
                return Err(ErrorCode::FencedStateEpoch);
            } else if found.gives_way(epoch) {
                writes.push((topic, at, offset, metadata));
            } else if found == ExistingOffset::Commit {
                kept.push(at);
            }
        }
        gone.iter().for_each(|(topic, at)| self.remove_import(now, id, topic, *at, out));
        if writes.is_empty() {
            return Ok(ImportResult { kept });
        }
        // A restored offset is stored as a commit, so it expires and no repetition replaces it.
        let imported_in = (!is_restore).then_some(epoch);
        if is_share {
            let starts = writes.into_iter().map(|(_, at, start, state)| (at, start, state));
            self.with_shares(now, out, |shares, env| shares.import(id, epoch, imported_in, starts, env))?;
            return Ok(ImportResult { kept });
        }
        // Imports need no room: a group without its offsets would skip or repeat records.
        self.groups.entry(id.clone()).or_insert_with(|| Group::new(id.clone()));
        self.with_group(now, id, out, |group, work| {
            let commit_timestamp = now.wall;
            let mark = imported_in.map(OffsetMark::Imported);
            for (topic, at, offset, metadata) in writes {
                let value =
                    OffsetValue { offset, leader_epoch: -1, metadata, commit_timestamp, expire_timestamp: None, mark };
                group.write_offset(&topic, at.partition, value, work);
            }
        });
        Ok(ImportResult { kept })
    }
}
