//! The state of the topics that mirror another cluster, as the health and the explanations show it. The application
//! of adoption supplies it.

use std::collections::BTreeMap;

use millrace_types::TopicId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The state of an adopted partition, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum MirrorState {
    /// It takes writes.
    #[default]
    Promoted,
    /// Its promotion is ordered, but no leader reports a cut.
    Promoting,
    /// It is less than 30 s behind the source.
    Following,
    /// Its topic is in the first copy.
    Copying,
    /// The cluster has no link to its source.
    Unlinked,
    /// It is 30 s or more behind the source, or has not reached the source for so long.
    Behind,
    /// No leader has answered.
    Unknown,
    /// It has stopped copying, and stays readable.
    Stopped,
}

/// The progress of some partitions. Figures count only the mirrors that copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorProgress {
    /// The state of the worst partition.
    pub state: MirrorState,
    /// The number of partitions.
    pub partitions: u64,
    /// The mirrors whose lag is unknown: their leader has not answered, or has not reached the source yet.
    pub unknown: u64,
    /// The offsets that are here.
    pub copied: u64,
    /// The offsets that the source has above the ends here.
    pub lag: u64,
    /// All records that the source had so long ago are here. In the first copy, the age of the mirror.
    pub lag_seconds: u64,
    /// The offsets that have recently arrived in a second.
    pub copied_per_second: u64,
    /// The offsets that the source has recently added in a second.
    pub added_per_second: u64,
    /// The time until the backlog is copied; `null` if the lag is unknown or does not shrink, or nothing copies.
    pub seconds_left: Option<u64>,
    /// The lag of the partitions that are not level; `None` if nothing copies.
    #[serde(skip)]
    pub backlog: Option<u64>,
}

impl MirrorProgress {
    /// Partitions share the link's speed: when one is level, the others get faster. So the sums give the estimate.
    #[must_use]
    pub fn with_estimate(self) -> Self {
        let gain = self.copied_per_second.saturating_sub(self.added_per_second);
        let backlog = self.backlog.filter(|backlog| self.unknown == 0 && (*backlog == 0 || gain > 0));
        Self { seconds_left: backlog.map(|backlog| backlog.div_ceil(gain.max(1))), ..self }
    }
}

impl std::iter::Sum for MirrorProgress {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        let add = |a: Self, b: Self| Self {
            state: a.state.max(b.state),
            partitions: a.partitions + b.partitions,
            unknown: a.unknown + b.unknown,
            copied: a.copied.saturating_add(b.copied),
            lag: a.lag.saturating_add(b.lag),
            lag_seconds: a.lag_seconds.max(b.lag_seconds),
            copied_per_second: a.copied_per_second.saturating_add(b.copied_per_second),
            added_per_second: a.added_per_second.saturating_add(b.added_per_second),
            seconds_left: None,
            backlog: a.backlog.into_iter().chain(b.backlog).reduce(u64::saturating_add),
        };
        parts.fold(Self::default(), add).with_estimate()
    }
}

/// A problem of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Alarm {
    /// The source has records above the cut.
    StrayWrite,
    /// The mirror has stopped.
    Stopped,
    /// The mirror is far behind.
    Behind,
}

/// The state of the mirrors that a broker leads, and of its executor.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Alarms {
    /// The topic of each partition with an alarm.
    pub partitions: BTreeMap<Alarm, Vec<TopicId>>,
    /// Whether errors have kept the broker from copying for some time.
    pub is_link_failing: bool,
    /// The number of partitions.
    pub mirrors: u64,
    /// The offsets that they lack.
    pub lag: u64,
    /// The greatest lag in time.
    pub lag_seconds: u64,
    /// The age of the groups' offsets.
    pub offsets_age_seconds: u64,
}

/// The facts about a partition of an adopted topic.
#[derive(Debug, Clone)]
pub struct MirrorFacts {
    /// Its state and its lag.
    pub progress: MirrorProgress,
    /// The cause of its stop, or the error of the last attempt to copy.
    pub cause: Option<String>,
    /// `adopt.bytes.per.second`.
    pub bytes_per_second: Option<u64>,
}

/// The facts about some partitions of an adopted topic.
#[derive(Debug, Default)]
pub struct TopicMirrors {
    /// The facts of each partition.
    pub partitions: BTreeMap<i32, MirrorFacts>,
    /// Sentences about all of them.
    pub notes: Vec<String>,
}
