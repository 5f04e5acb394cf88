//! The offsets that a group has in adopted topics (rule E10).

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::{Offset, TopicPartition};

use super::{Group, GroupContext};
use crate::catalog::Catalog;
use crate::import::{ExistingOffset, HeldImports};
use crate::record::{OffsetMark, OffsetValue, offset_key};

impl Group {
    /// Compares an import with the group's offset in a partition of the mirror `topic`.
    pub(crate) fn find(&self, topic: &Arc<str>, at: TopicPartition, offset: Offset, metadata: &str) -> ExistingOffset {
        // An import's record would follow the staged one in the log, and so win over it (transactions T13).
        if self.is_staged(topic, at.partition) {
            return ExistingOffset::Commit;
        }
        let Some(value) = self.offsets.get(topic).and_then(|offsets| offsets.get(&at.partition)) else {
            return ExistingOffset::Nothing;
        };
        match value.mark {
            Some(OffsetMark::Imported(epoch)) => {
                ExistingOffset::Import { epoch, is_equal: value.offset == offset && &*value.metadata == metadata }
            }
            Some(OffsetMark::Committed(id)) if id == at.topic => ExistingOffset::Commit,
            // The record of an offset with its own retention time has no room for a mark.
            None if value.expire_timestamp.is_some() => ExistingOffset::Commit,
            // The offset belongs to an earlier topic of this name, whose deletion the coordinator has missed.
            Some(OffsetMark::Committed(_)) | None => ExistingOffset::Nothing,
        }
    }

    /// The group's imports in mirrors.
    pub(crate) fn imports(&self, catalog: &dyn Catalog) -> HeldImports {
        let mut epochs = BTreeMap::new();
        for (name, offsets) in &self.offsets {
            let Some(topic) = catalog.adopted(name).filter(|topic| topic.is_mirror) else { continue };
            for (partition, value) in offsets {
                if let Some(OffsetMark::Imported(epoch)) = value.mark {
                    epochs.insert(TopicPartition::new(topic.id, *partition), epoch);
                }
            }
        }
        HeldImports { group: self.id.clone(), is_share: false, epochs }
    }

    pub(crate) fn write_offset(
        &mut self,
        topic: &Arc<str>,
        partition: i32,
        value: OffsetValue,
        work: &mut GroupContext<'_>,
    ) {
        work.append(offset_key(&self.id, topic, partition), Some(value.encode()));
        self.apply_offset(topic, partition, Some(value));
    }

    /// Turns the imports of topics that are no longer mirrors into commits, whose retention begins now.
    pub(super) fn commit_imports(&mut self, work: &mut GroupContext<'_>) {
        let mut commits = Vec::new();
        for (topic, offsets) in &self.offsets {
            for (partition, value) in offsets {
                let Some(OffsetMark::Imported(epoch)) = value.mark else { continue };
                let adopted = work.catalog.adopted(topic);
                let may_be_mirror =
                    work.catalog.version() < epoch.cast_signed() || adopted.is_some_and(|topic| topic.is_mirror);
                if !may_be_mirror && !self.is_staged(topic, *partition) {
                    let mark = adopted.map(|topic| OffsetMark::Committed(topic.id));
                    let value = OffsetValue { commit_timestamp: work.now.wall, mark, ..value.clone() };
                    commits.push((topic.clone(), *partition, value));
                }
            }
        }
        for (topic, partition, value) in commits {
            self.write_offset(&topic, partition, value, work);
        }
    }
}
