//! The clusters and partitions on which a job works, and its progress.

use std::collections::BTreeSet;
use std::fmt;

use millrace_host::Brokers;
use millrace_metadata::adoption::Carried;
use millrace_metadata::{Image, Topic};
use millrace_types::{Offset, TopicPartition};

use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::readiness::{CheckResults, Condition, FailedCondition};
use crate::timing::Timing;

/// The services that a job needs.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    /// The source's brokers.
    pub source: &'a dyn Brokers,
    /// This cluster's brokers.
    pub ours: &'a dyn Brokers,
    /// This cluster's metadata and time.
    pub here: &'a dyn LocalCluster,
    /// Gets each step of the job.
    pub progress: &'a dyn Fn(Progress),
    /// The intervals of the checks.
    pub timing: Timing,
    /// The conditions that need not hold.
    pub waived: &'a [Condition],
}

/// A step of a job. No text has the content of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// So many more offsets have to be read.
    Planned(u64),
    /// So many of them are done.
    Passed(u64),
    /// So many records were compared or returned.
    Records(u64),
    /// So many offsets of groups were set at the source.
    GroupOffsets(u64),
    /// A partition differs.
    Difference(String),
    /// A limit of the result.
    Warning(String),
    /// A condition does not hold. If it stops the job, the job's error names it too.
    Unmet(FailedCondition),
}

/// The kind of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// [`super::verify()`]
    Verify,
    /// [`super::give_back`]
    Return,
}

impl Kind {
    /// Returns the topics with these names, or all topics that the job can work on.
    pub fn topics<'a>(self, image: &'a Image, names: Option<&[String]>) -> Result<Vec<&'a Topic>> {
        let link = image.link().ok_or(Error::NoLink)?;
        let fits = |topic: &&Topic| image.link_of(topic).is_some() && (self == Self::Verify || !topic.is_mirror());
        let wanted = if self == Self::Verify { "adopted" } else { "adopted and promoted" };
        let find = |name: &String| {
            let topic = image.topic(name).map(|topic| &**topic).filter(fits);
            topic.ok_or_else(|| Error::Invalid(format!("no topic {name} was {wanted} over the link {}", link.name)))
        };
        let topics: Vec<&Topic> = match names {
            Some(names) => BTreeSet::from_iter(names).into_iter().map(find).collect::<Result<_>>()?,
            None => image.topics().map(|topic| &**topic).filter(fits).collect(),
        };
        if topics.is_empty() {
            return Err(Error::refused(format!("no topic was {wanted} over the link {}", link.name)));
        }
        Ok(topics)
    }
}

impl Job<'_> {
    /// Names the unmet conditions, and fails if one of them stops the job.
    pub(super) fn conclude(&self, checks: &CheckResults<'_>) -> Result<()> {
        checks.unmet().into_iter().for_each(|unmet| (self.progress)(Progress::Unmet(unmet)));
        checks.conclude().map(drop)
    }

    pub(super) fn warn(&self, subject: impl fmt::Display, text: &str) {
        (self.progress)(Progress::Warning(format!("{subject}: {text}")));
    }
}

/// A partition of an adopted topic.
#[derive(Clone, Copy)]
pub(super) struct Partition<'a> {
    pub(super) topic: &'a Topic,
    pub(super) number: i32,
}

impl<'a> Partition<'a> {
    pub(super) fn all(topics: &[&'a Topic]) -> Vec<Self> {
        topics
            .iter()
            .flat_map(|&topic| (0..topic.partition_count()).map(move |number| Self { topic, number }))
            .collect()
    }

    /// The carried transactions that have records below the cut (rule E17).
    pub(super) fn carried(self) -> impl Iterator<Item = &'a Carried> {
        let all = self.topic.adopted.iter().flat_map(|adopted| &adopted.carried);
        all.filter(move |one| one.partition == self.number && !one.offsets.is_empty())
    }

    pub(super) fn id(self) -> TopicPartition {
        TopicPartition::new(self.topic.id, self.number)
    }
}

impl fmt::Display for Partition<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic.name, self.number)
    }
}

/// The names of the topics of `partitions`.
pub(super) fn names<'a>(partitions: &[Partition<'a>]) -> Vec<&'a str> {
    partitions.chunk_by(|one, next| one.topic.id == next.topic.id).map(|same| &*same[0].topic.name).collect()
}

pub(super) fn distance(from: Offset, to: Offset) -> u64 {
    to.max(from).abs_diff(from)
}
