//! Takes over the offsets that a group has at the source of an adoption (rule E10).

use std::sync::Arc;

use millrace_types::{ErrorCode, Now};

use super::GroupShard;
use super::limits::OFFSET_BYTES;
use crate::group::Group;
use crate::import::{Found, Import, Imported};
use crate::outcome::Outcome;
use crate::record::{MAX_STRING_BYTES, OffsetMark, OffsetValue};

impl GroupShard {
    /// Imports offsets of the group `id`, whether or not it has members here.
    pub(super) fn import(
        &mut self,
        now: Now,
        id: &Arc<str>,
        import: Import,
        out: &mut Outcome,
    ) -> Result<Imported, ErrorCode> {
        let Import { epoch, is_share, offsets } = import;
        let (catalog, group) = (&*self.catalog, self.groups.get(id));
        let (mut kept, mut writes) = (Vec::new(), Vec::new());
        for (at, (offset, metadata)) in offsets {
            let has_partition =
                |name: &Arc<str>| catalog.topic(name).is_some_and(|(_, count)| (0..count).contains(&at.partition));
            let topic = match catalog.topic_name(at.topic).filter(has_partition) {
                None if catalog.version() < epoch.cast_signed() => return Err(ErrorCode::CoordinatorNotAvailable),
                Some(name) if offset >= 0 && catalog.adopted(&name).is_some_and(|topic| topic.is_mirror) => name,
                _ => continue,
            };
            let found = match group {
                None if is_share => self.shares.find(id, at, offset),
                None if !self.is_share_group(id) => Found::Nothing,
                Some(group) if !is_share => group.find(&topic, at, offset, &metadata),
                _ => return Err(ErrorCode::InconsistentGroupProtocol),
            };
            // The source has accepted the metadata, so `offset.metadata.max.bytes` does not apply.
            let room = self.config.max_record_bytes.saturating_sub(OFFSET_BYTES + id.len() + topic.len());
            if metadata.len() > room.min(MAX_STRING_BYTES) {
                return Err(ErrorCode::OffsetMetadataTooLarge);
            }
            if found.gives_way(epoch) {
                writes.push((topic, at, offset, metadata));
            } else if found == Found::Commit {
                kept.push(at);
            }
        }
        if writes.is_empty() {
            return Ok(Imported { kept });
        }
        if is_share {
            let starts = writes.into_iter().map(|(_, at, start, _)| (at, start));
            self.with_shares(now, out, |shares, env| shares.import(id, epoch, starts, env))?;
            return Ok(Imported { kept });
        }
        self.check_offsets(id, writes.iter().map(|(topic, at, _, metadata)| (&**topic, at.partition, &**metadata)))?;
        if group.is_none() {
            self.check_new_group()?;
            self.groups.insert(id.clone(), Group::new(id.clone()));
        }
        self.with_group(now, id, out, |group, work| {
            let (commit_timestamp, mark) = (now.wall, Some(OffsetMark::Imported(epoch)));
            for (topic, at, offset, metadata) in writes {
                let value =
                    OffsetValue { offset, leader_epoch: -1, metadata, commit_timestamp, expire_timestamp: None, mark };
                group.write_offset(&topic, at.partition, value, work);
            }
        });
        Ok(Imported { kept })
    }
}
