//! The start offsets that a share group has at the source of an adoption (rule E10).

use std::sync::Arc;

use millrace_types::{ErrorCode, Offset, TopicPartition};

use super::leader::Leader;
use super::{Env, ShareGroups};
use crate::catalog::Catalog;
use crate::import::{ExistingOffset, HeldImports};

impl ShareGroups {
    /// Compares an import with the start offset of the group `id` in a partition.
    pub(crate) fn find(&self, id: &str, at: TopicPartition, start: Offset) -> ExistingOffset {
        self.groups.get(id).and_then(|group| group.partitions.get(&at)).map_or(ExistingOffset::Nothing, |delivery| {
            let is_equal = delivery.start() == start;
            delivery
                .leader
                .imported_in
                .map_or(ExistingOffset::Commit, |epoch| ExistingOffset::Import { epoch, is_equal })
        })
    }

    /// Each group's imports in mirrors.
    pub(crate) fn imports(&self, catalog: &dyn Catalog) -> impl Iterator<Item = HeldImports> {
        self.groups.values().map(move |group| {
            let adopted = |id| catalog.adopted(&catalog.topic_name(id)?);
            let all = group.partitions.iter().filter_map(|(at, delivery)| Some((*at, delivery.leader.imported_in?)));
            let epochs = all.filter(|(at, _)| adopted(at.topic).is_some_and(|topic| topic.is_mirror)).collect();
            HeldImports { group: group.id.clone(), is_share: true, epochs }
        })
    }

    /// Removes a start offset. A group without members goes with its last one, since share groups never expire.
    pub(crate) fn remove_import(&mut self, id: &str, at: TopicPartition, env: &mut Env<'_>) {
        self.with_group(id, env, |group, work| group.remove_partition(at, work));
        if self.groups.get(id).is_some_and(|group| group.partitions.is_empty()) {
            self.delete(id, env);
        }
    }

    /// Sets start offsets, and creates the group if necessary. `imported_in` is the epoch of an adoption's read.
    pub(crate) fn import(
        &mut self,
        id: &Arc<str>,
        imported_in: Option<u64>,
        starts: impl Iterator<Item = (TopicPartition, Offset)>,
        env: &mut Env<'_>,
    ) -> Result<(), ErrorCode> {
        env.is_import = true;
        self.create(id, env).map_err(|refusal| refusal.error)?;
        self.with_group(id, env, |group, work| {
            for (at, start) in starts {
                group.begin_partition(at, start, Leader { imported_in, ..Leader::default() }, work);
                group.store(at, work);
            }
        });
        Ok(())
    }
}
