//! The link to the source, and the state of each adopted topic.
//!
//! The *source* is the cluster that is being adopted. The rules E are in `docs/design/remote_data.md#adoption`. A topic
//! passes these steps:
//!
//! 1. As a *mirror*, it copies the source's records. One broker, the *executor*, copies everything else.
//! 2. An optional *fence* of ACLs stops the writers at the source.
//! 3. The *promotion* ends the copying at each partition's *cut*, the offset from which producers write here. Records
//!    that the source still accepts from that offset on are *stray*.
//! 4. An optional *return*, the way back, produces the new records to the source. It can take several *runs* of
//!    `adopt return`, so each run stores its progress as a *note*, a [`Returned`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use millrace_types::{BrokerId, Offset, ProducerId, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use super::carried::{Carried, ImportedIds};

/// The prefixes of the topics in which a service or its operator keeps its own state. Its customer cannot stop their
/// writers, and they mean nothing here. The topics of ksqlDB begin with `_confluent-ksql`, and belong to the customer.
const VENDORS: [&str; 17] = [
    "__amazon_msk",
    "__confluent",
    "_confluent_",
    "_confluent-command",
    "_confluent-controlcenter",
    "_confluent-link",
    "_confluent-metrics",
    "_confluent-monitoring",
    "_confluent-telemetry",
    "_confluent-tier",
    "__CruiseControl",
    "__KafkaCruiseControl",
    "__redpanda",
    "_redpanda.",
    "__remote_log_metadata",
    "__strimzi",
    "strimzi.cruisecontrol.",
];

/// The most gaps that a partition remembers. Further ones are joined.
const MAX_GAPS: usize = 4;

/// The state that lasts as long as the link.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Adoption {
    pub(crate) link: Option<Link>,
    /// A read of the source that began before this metadata epoch is outdated.
    pub(crate) read_epoch: u64,
    /// The names of the promoted topics that were deleted.
    pub(crate) retired: BTreeSet<Arc<str>>,
    /// The groups have the offsets that they had at the source at this time, or newer ones (rule E10).
    pub(crate) offsets_at: Option<Timestamp>,
    /// This alone outlasts the link, as the ids do.
    pub(crate) imported_ids: ImportedIds,
    /// An import that was read before this metadata epoch adds no offset (rule E10).
    pub(crate) import_floor: Option<u64>,
}

/// The link to the source (rule E1). A cluster has at most one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The name, for errors and the status.
    pub name: String,
    /// The source's bootstrap addresses, as `HOST:PORT`.
    pub addresses: Vec<String>,
    /// A regular expression for the whole names of the topics to mirror.
    pub pattern: String,
    /// A regular expression for the whole names of the topics to leave out.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub exclude: String,
    /// The source's cluster id.
    pub cluster_id: String,
}

impl Link {
    /// The most addresses of a source.
    pub const MAX_ADDRESSES: usize = 100;

    /// A regular expression for all names that the link leaves out. A pattern that spells out the prefix of a vendor's
    /// topics selects them.
    #[must_use]
    pub fn left_out(&self) -> String {
        let plain = self.pattern.replace('\\', "");
        let vendors = VENDORS.iter().filter(|prefix| !plain.contains(**prefix));
        let vendors = vendors.map(|prefix| format!("{}.*|", prefix.replace('.', r"\.")));
        vendors.chain([self.exclude.clone()]).collect()
    }
}

/// The state of a topic that was created as a mirror. It lasts as long as the topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adopted {
    /// The source's cluster id. Only a link to that cluster feeds the topic.
    pub source_cluster: String,
    /// The topic's id at the source, which clients see (rule E5). `None` if the source has no topic ids.
    pub source_id: Option<TopicId>,
    /// The order to promote (rule E11). The topic is a mirror until it has one.
    pub promotion: Option<Promotion>,
    /// Whether the first copy is over: each partition has reached an end of the source, or has stopped (rule E10).
    pub is_copied: bool,
    /// The topic has all records that the source had at this time, or was created then (rule E8).
    pub level_at: Timestamp,
    /// The partitions that have stopped for good.
    pub stopped: BTreeMap<i32, Stop>,
    /// The progress of each partition on the way back (rule E15).
    pub returned: BTreeMap<i32, Returned>,
    /// The ACLs that a fence has added at the source, or is about to add (rule E12).
    pub fence: BTreeSet<FenceAcl>,
    /// The broker that alone may change the fence for now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence_owner: Option<FenceOwner>,
    /// The offsets of each partition that the source deleted before they were copied, in rising order (rule E3).
    /// An empty list says that the log was seen to begin at offset 0 during the first copy.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub gaps: BTreeMap<i32, Vec<Range<Offset>>>,
    /// The source's records above the cut of each partition (rule E13).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stray: BTreeMap<i32, Range<Offset>>,
    /// The transactions that stay open at the cuts (rule E17).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub carried: Vec<Carried>,
    /// The stage of the way back (rule E15). A return before feature level 4 has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub return_stage: Option<ReturnStage>,
}

impl Adopted {
    /// Whether the applications may write to the source again.
    ///
    /// `Relinked` counts, because a return under the earlier link may have moved them there. A new link must not take
    /// their writes for stray ones.
    #[must_use]
    pub fn has_gone_back(&self) -> bool {
        !self.returned.is_empty() && matches!(self.return_stage, None | Some(ReturnStage::Relinked | ReturnStage::Done))
    }

    /// Whether a noted gap of the partition covers `offsets`.
    #[must_use]
    pub fn has_gap(&self, partition: i32, offsets: &Range<Offset>) -> bool {
        let mut gaps = self.gaps.get(&partition).into_iter().flatten();
        gaps.any(|gap| gap.start <= offsets.start && offsets.end <= gap.end)
    }

    /// Whether a later log start of the partition is a gap even if nothing was copied yet. Otherwise the records below
    /// it may have gone before the link.
    #[must_use]
    pub fn counts_from_zero(&self, partition: i32) -> bool {
        self.is_copied || self.gaps.contains_key(&partition)
    }

    pub(super) fn add_gap(&mut self, partition: i32, offsets: Range<Offset>) {
        let gaps = self.gaps.entry(partition).or_default();
        gaps.extend(Some(offsets).filter(|offsets| !offsets.is_empty()));
        gaps.sort_by_key(|gap| gap.start);
        gaps.dedup_by(|next, gap| (next.start <= gap.end).then(|| gap.end = gap.end.max(next.end)).is_some());
        if gaps.len() > MAX_GAPS {
            // The oldest gaps become one, which then covers some copied offsets too.
            gaps[0].end = gaps.remove(1).end;
        }
    }
}

/// A broker's claim on a fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceOwner {
    /// The broker.
    pub broker: BrokerId,
    /// The time from which another broker may take over.
    pub until: Timestamp,
}

/// The kind of a promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Promotion {
    /// The check of rule E13 has passed.
    Checked,
    /// The operator has accepted a loss (rule E14).
    Forced,
}

/// An ACL of a fence, for all users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FenceAcl {
    /// Allows everything, on a topic that had no ACL.
    AllowAll,
    /// Denies writes.
    DenyWrite,
    /// Denies writes to a topic that does not exist. It shows whether the link's user is a super user.
    Probe,
}

/// The stage of a promoted topic's way back (rule E15).
///
/// A return goes from `Begun` to `Done`, or from `Unfenced` if the topic has a fence. `Refenced` lies between two runs.
/// `Relinked` is no step of a return: a new link to the same source sets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReturnStage {
    /// The topic was without a link for some time, in which compaction kept no tombstones for a return.
    Relinked,
    /// A return runs, or has failed. Other writes at the source are still stray.
    Begun,
    /// The same, for a topic whose fence the return lifts.
    Unfenced,
    /// That return has ended unfinished, and the executor has raised the fence again.
    Refenced,
    /// The source has all records, and the topic takes no more.
    Done,
}

/// The records that one partition has returned to the source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Returned {
    /// The committed records below this offset of ours are at the source.
    pub upto: Offset,
    /// The source's end after these records.
    pub source_end: Offset,
    /// The producer id with which every run writes to the source.
    pub producer: Option<ProducerId>,
    /// `upto` and `source_end` after the next batch, which the source may have already.
    pub sending: Option<(Offset, Offset)>,
}

impl Returned {
    /// Whether this note may replace `old`. A late note of an earlier run may not.
    #[must_use]
    pub fn follows(&self, old: &Self) -> bool {
        let is_not_behind = (self.upto, self.sending.is_some()) >= (old.upto, old.sending.is_some());
        let keeps_producer = old.producer.is_none_or(|producer| self.producer == Some(producer));
        let expected_end = match old.sending {
            Some((_, end)) if self.upto != old.upto => end,
            _ => old.source_end,
        };
        // The source appends batches of its own, such as the tombstone of an expired lease. The old producer's sequence
        // cannot continue after those, so the run that finds them may change the producer.
        let has_other_batches = self.source_end > expected_end;
        is_not_behind && (keeps_producer || has_other_batches)
    }
}

/// The reason why a partition copies nothing (rule E8).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stop {
    /// The source's log ends at this offset, or did, which is below our end.
    Truncated(Offset),
    /// The source has other records at this offset.
    Differs(Offset),
    /// The source's topic has another id.
    Recreated,
    /// The source's leader epochs have reached ours (rule E4).
    EpochsMet,
    /// The source has no such topic.
    Gone,
    /// Compaction has removed records at this offset, and may have removed a tombstone or a marker.
    Stale(Offset),
    /// The batch at this offset has format 0 or 1. Only earlier releases stop for that.
    OldFormat(Offset),
    /// The batch at this offset has a wrong checksum or is malformed.
    Corrupt(Offset),
}

impl Stop {
    /// The partition's state, in one word.
    #[must_use]
    pub const fn state(self) -> &'static str {
        match self {
            Self::Truncated(_) | Self::Differs(_) | Self::Recreated | Self::EpochsMet => "diverged",
            Self::Gone => "gone",
            Self::Stale(_) => "stale",
            Self::OldFormat(_) | Self::Corrupt(_) => "unreadable",
        }
    }
}

impl std::fmt::Display for Stop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Truncated(end) => write!(f, "the source truncated its log to offset {end}, below the end here"),
            Self::Differs(at) => write!(f, "the source has other records at offset {at}, so it truncated its log"),
            Self::Recreated => f.write_str("the source deleted the topic and created it anew"),
            Self::EpochsMet => f.write_str("the source's leader epochs have reached those of the mirror"),
            Self::Gone => f.write_str("the source deleted the topic"),
            Self::Stale(at) => write!(
                f,
                "the mirror was behind for longer than delete.retention.ms, and the source has compacted offset {at}, \
                 so a deletion may be missing"
            ),
            Self::OldFormat(at) => write!(f, "the source's batch at offset {at} has message format 0 or 1"),
            Self::Corrupt(at) => write!(f, "the source's batch at offset {at} is corrupt"),
        }
    }
}
