//! The start offsets that a share group has at the source of an adoption (rule E10).

use std::sync::Arc;

use millrace_types::{ErrorCode, Offset, TopicPartition};

use super::leader::Leader;
use super::{Env, ShareGroups};
use crate::import::Found;

impl ShareGroups {
    /// Compares an import with the start offset of the group `id` in a partition.
    pub(crate) fn find(&self, id: &str, at: TopicPartition, start: Offset) -> Found {
        self.groups.get(id).and_then(|group| group.partitions.get(&at)).map_or(Found::Nothing, |delivery| {
            let is_equal = delivery.start() == start;
            delivery.leader.imported_in.map_or(Found::Commit, |epoch| Found::Import { epoch, is_equal })
        })
    }

    /// Sets start offsets that were read in the metadata's `epoch`, and creates the group if necessary.
    pub(crate) fn import(
        &mut self,
        id: &Arc<str>,
        epoch: u64,
        mut starts: impl Iterator<Item = (TopicPartition, Offset)>,
        env: &mut Env<'_>,
    ) -> Result<(), ErrorCode> {
        self.create(id, env).map_err(|refusal| refusal.error)?;
        let had_room = self.with_group(id, env, |group, work| {
            starts.all(|(at, start)| {
                let source = Leader { imported_in: Some(epoch), ..Leader::default() };
                let has_room = group.begin_partition(at, (start, source), work);
                group.store(at, work);
                has_room
            })
        });
        if had_room == Some(true) { Ok(()) } else { Err(ErrorCode::PolicyViolation) }
    }
}
