//! The changes of adoption in an entry of the metadata log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use millrace_types::{Offset, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use super::carried::{Carried, ImportedIds};
use super::state::{Adopted, FenceAcl, FenceOwner, Link, Promotion, ReturnStage, Returned, Stop};

/// A change of the link or of adopted topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdoptionChange {
    /// Sets the link, and voids all earlier reads of the source.
    SetLink(Link),
    /// Ends the link, and forgets its marks and retired names.
    EndLink,
    /// Voids the reads of the source that began before this metadata epoch.
    SetReadEpoch(u64),
    /// Retires a name, in a snapshot.
    Retire(String),
    /// Sets the state of a topic that was just created.
    Adopt(TopicId, Adopted),
    /// Updates adopted topics. Each takes few bytes, so that one entry can promote thousands.
    Update(Vec<(TopicId, TopicUpdate)>),
    /// Sets the time of the groups' offsets.
    SetOffsetsAt(Timestamp),
    /// Sets which imported transactional ids count.
    SetImportedIds(ImportedIds),
    /// Sets the epoch below which an import adds no offset.
    SetImportFloor(u64),
}

/// A change of one adopted topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicUpdate {
    /// Ends the first copy.
    Copied,
    /// Sets the time at which the topic was level.
    Level(Timestamp),
    /// Stops further partitions.
    Stop(BTreeMap<i32, Stop>),
    /// Replaces the ACLs of the fence.
    Fence(BTreeSet<FenceAcl>),
    /// Orders the promotion.
    Promote(Promotion),
    /// Sets the progress of some partitions on their way back.
    Returned(BTreeMap<i32, Returned>),
    /// Sets or clears the owner of the fence.
    Owner(Option<FenceOwner>),
    /// Adds a gap to some partitions.
    Gaps(BTreeMap<i32, Range<Offset>>),
    /// Sets the stray writes of some partitions.
    Stray(BTreeMap<i32, Range<Offset>>),
    /// Sets the transactions that stay open at the cuts.
    Carry(Vec<Carried>),
    /// Sets the stage of the way back.
    Stage(ReturnStage),
}

impl AdoptionChange {
    /// The topics whose promotion the change orders.
    pub fn promoted(&self) -> impl Iterator<Item = TopicId> {
        let updates = if let Self::Update(updates) = self { updates.as_slice() } else { &[] };
        updates.iter().filter(|(_, update)| matches!(update, TopicUpdate::Promote(_))).map(|(id, _)| *id)
    }
}

impl Adopted {
    pub(crate) fn update(&mut self, update: &TopicUpdate) {
        match update {
            TopicUpdate::Copied => {
                self.is_copied = true;
                self.gaps.retain(|_, gaps| !gaps.is_empty());
            }
            TopicUpdate::Carry(carried) => self.carried.clone_from(carried),
            TopicUpdate::Level(at) => self.level_at = *at,
            TopicUpdate::Stop(stopped) => self.stopped.extend(stopped),
            TopicUpdate::Fence(fence) => self.fence.clone_from(fence),
            TopicUpdate::Promote(promotion) => self.promotion = Some(*promotion),
            TopicUpdate::Returned(returned) => self.returned.extend(returned),
            TopicUpdate::Owner(owner) => self.fence_owner = *owner,
            TopicUpdate::Gaps(gaps) => {
                for (number, gap) in gaps {
                    self.add_gap(*number, gap.clone());
                }
            }
            TopicUpdate::Stray(stray) => self.stray.extend(stray.clone()),
            TopicUpdate::Stage(stage) => self.return_stage = Some(*stage),
        }
    }
}
