//! The commands of adoption.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use millrace_types::acl::Acl;
use millrace_types::{LeaderEpoch, Offset, Timestamp, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::carried::Carried;
use super::state::{FenceAcl, FenceOwner, Link, Promotion, ReturnStage, Returned, Stop};
use crate::membership::Feature;
use crate::security::Quota;

/// A change of the link or of adopted topics. Topic ids are ours, not the public ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdoptionCommand {
    /// Create the link, or change the link to the same source.
    Link(Link),
    /// End the link. Its ACLs and quotas lose their marks.
    End {
        /// Whether mirrors may exist.
        keep_mirrors: bool,
    },
    /// Create mirrors, or give them their partitions and settings. Other topics stay as they are.
    Mirror(Reading, Vec<MirrorTopic>),
    /// Add and mark ACLs, and remove marked ones.
    Acls {
        /// The read that found the differences.
        reading: Reading,
        /// The ACLs to add. One that exists gets no mark.
        add: Vec<Acl>,
        /// The ACLs to remove.
        remove: Vec<Acl>,
    },
    /// Replace all quotas of entities that are new or marked. An entity without rates is removed.
    Quotas(Reading, Vec<Quota>),
    /// Delete a topic, and create it anew as a mirror.
    Recopy {
        /// The read of the source's topic.
        reading: Reading,
        /// The topic that has the name here.
        replaces: Option<TopicId>,
        /// The source's topic.
        topic: MirrorTopic,
    },
    /// Note that the first copy of mirrors is over.
    Copied(Vec<TopicId>),
    /// Raise the time at which mirrors were level.
    Level(Vec<(TopicId, Timestamp)>),
    /// Stop partitions of mirrors for good. A partition keeps its first reason.
    Stop(Vec<(TopicPartition, Stop)>),
    /// Replace the ACLs of each topic's fence.
    Fence(Vec<(TopicId, BTreeSet<FenceAcl>)>),
    /// Order the promotion of all these topics, or of none.
    Promote(Vec<TopicId>, Promotion),
    /// Raise the progress of promoted partitions on their way back.
    Returned(Vec<(TopicPartition, Returned)>),
    /// Make a broker the owner of all these fences, or of none. A claim that has not ended at this time prevents that.
    Claim(Vec<TopicId>, FenceOwner, Timestamp),
    /// End this claim, where it still holds.
    Release(Vec<TopicId>, FenceOwner),
    /// Note offsets that the source deleted before they were copied, or with `0..0` that it has deleted none.
    Gaps(Vec<(TopicPartition, Range<Offset>)>),
    /// Note or extend the source's records above the cuts.
    Stray(Vec<(TopicPartition, Range<Offset>)>),
    /// Raise the time of the groups' offsets, if the link leads to this cluster.
    OffsetsAt(String, Timestamp),
    /// Like `Promote`, after an import of the source's transactional ids (rule E17).
    Carry {
        /// The topics, each with the transactions that stay open.
        topics: Vec<(TopicId, Vec<Carried>)>,
        /// The kind of the promotion.
        kind: Promotion,
        /// Our metadata epoch before the ids were read.
        read: u64,
    },
    /// Set the stage of promoted topics, unless their return is done.
    Stage(Vec<TopicId>, ReturnStage),
    /// Keep all imports that were read so far from adding offsets.
    RaiseImportFloor,
}

impl AdoptionCommand {
    /// The feature besides [`Feature::Adoption`] without which a broker cannot read the command or its changes.
    #[must_use]
    pub fn extra_feature(&self) -> Option<Feature> {
        match self {
            Self::Claim(..) | Self::Release(..) => Some(Feature::FenceClaims),
            Self::Carry { .. } => Some(Feature::CarriedTransactions),
            Self::Gaps(_) => Some(Feature::MirrorGaps),
            Self::Stray(_) => Some(Feature::StrayWrites),
            Self::OffsetsAt(..) => Some(Feature::OffsetImportTime),
            Self::Stage(..) => Some(Feature::ReturnStages),
            Self::RaiseImportFloor => Some(Feature::ImportFloor),
            Self::Fence(topics) if topics.iter().any(|(_, fence)| fence.contains(&FenceAcl::Probe)) => {
                Some(Feature::FenceProbes)
            }
            Self::Link(link) if !link.exclude.is_empty() => Some(Feature::LinkExclusions),
            _ => None,
        }
    }
}

/// One read of the source. Its commands change nothing once a later read has changed something, so a deposed executor
/// cannot undo its successor's work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    /// The source's cluster id.
    pub cluster_id: String,
    /// Our metadata epoch before the read.
    pub epoch: u64,
    /// The time of the read.
    pub at: Timestamp,
}

/// A topic of the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopic {
    /// The name.
    pub name: String,
    /// The id, if the source has topic ids.
    pub source_id: Option<TopicId>,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of replicas at the source.
    pub replication_factor: i16,
    /// The greatest leader epoch of its partitions.
    pub leader_epoch: LeaderEpoch,
    /// The settings to carry, from [`crate::SettingsCopier::carry`].
    pub configs: BTreeMap<String, String>,
}
