//! Takes over the offsets that a group has at the source of an adoption (rule E10), or in a restore point.

use std::sync::Arc;

use millrace_types::{ErrorCode, Now, TopicPartition};

use super::GroupShard;
use super::limits::OFFSET_BYTES;
use crate::group::Group;
use crate::import::{ExistingOffset, HeldImports, Import, ImportResult};
use crate::outcome::Outcome;
use crate::record::{MAX_STRING_BYTES, OffsetMark, OffsetValue};

impl GroupShard {
    /// Lists the imports in mirrors.
    pub(super) fn list_imports(&mut self, epoch: u64) -> Result<Vec<HeldImports>, ErrorCode> {
        let catalog = &*self.catalog;
        if catalog.version() < epoch.cast_signed() {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        self.listed_in = self.listed_in.max(epoch);
        let all = self.groups.values().map(|group| group.imports(catalog)).chain(self.shares.imports(catalog));
        Ok(all.filter(|held| !held.epochs.is_empty()).collect())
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
        let (catalog, group) = (&*self.catalog, self.groups.get(id));
        let (mut kept, mut writes, mut gone) = (Vec::new(), Vec::new(), Vec::new());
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
            // The source has accepted the metadata, so `offset.metadata.max.bytes` does not apply.
            let room = self.config.max_record_bytes.saturating_sub(OFFSET_BYTES + id.len() + topic.len());
            if !is_share && metadata.len() > room.min(MAX_STRING_BYTES) {
                return Err(ErrorCode::OffsetMetadataTooLarge);
            }
            if offset < 0 {
                gone.extend(found.is_older(epoch).then_some((topic, at)));
            } else if found == ExistingOffset::Nothing && !is_restore && epoch < self.listed_in {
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
            let (commit_timestamp, mark) = (now.wall, imported_in.map(OffsetMark::Imported));
            for (topic, at, offset, metadata) in writes {
                let value =
                    OffsetValue { offset, leader_epoch: -1, metadata, commit_timestamp, expire_timestamp: None, mark };
                group.write_offset(&topic, at.partition, value, work);
            }
        });
        Ok(ImportResult { kept })
    }
}
