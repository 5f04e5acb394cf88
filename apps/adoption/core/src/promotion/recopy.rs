//! Replaces a topic by a new mirror, after naming the records that would be lost (rules E8, E15).
//!
//! A source that is itself a Millrace cluster can go back in another way: it adopts the promoted cluster, and replaces
//! its own topics with `adopt recopy`. No writable partition ever becomes a mirror.

use std::ops::Range;

use futures_util::future::LocalBoxFuture;
use millrace_host::Brokers;
use millrace_metadata::Topic;
use millrace_metadata::adoption::{AdoptionCommand, Stop};
use millrace_types::acl::Operation;
use millrace_types::{Offset, TopicPartition};

use crate::change::scope::Scope;
use crate::change::{propose, topics};
use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::source::{self, Cluster, End};

/// The result of [`recopy`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recopy {
    /// Whether the topic was replaced.
    pub done: bool,
    /// The offsets whose records the new copy does not bring back.
    pub dropped: Vec<Dropped>,
}

/// Offsets of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dropped {
    /// The partition.
    pub partition: i32,
    /// The first of the offsets.
    pub from: Offset,
    /// The offset after the last one.
    pub to: Offset,
}

/// Lists the offsets of `topic` that the source lacks. If `confirmed`, it also deletes the topic and creates a new
/// mirror. `ours` are the brokers of this cluster.
pub fn recopy<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn LocalCluster,
    topic: &'a str,
    ours: &'a dyn Brokers,
    confirmed: bool,
) -> LocalBoxFuture<'a, Result<Recopy>> {
    Box::pin(async move {
        let scope = Scope::of_link(here)?;
        let cluster = source::cluster_with_operations(source).await?;
        if cluster.topics.get(topic).is_some_and(|theirs| theirs.forbids(Operation::Read)) {
            return Err(Error::Forbidden(Operation::Read, format!("topic {topic}")));
        }
        let mut wanted = topics::read(source, &scope.image, &cluster, &[topic]).await?;
        let missing = || Error::refused(format!("the source has no topic {topic}, or hides it from the link's user"));
        let new = wanted.topics.pop().ok_or_else(|| wanted.errors.pop().unwrap_or_else(missing))?;
        let old = scope.image.topic(topic);
        let dropped = match old {
            Some(old) => dropped(source, here, ours, &cluster, old).await?,
            None => Vec::new(),
        };
        if confirmed {
            let replaces = old.map(|old| old.id);
            propose(here, AdoptionCommand::Recopy { reading: scope.reading, replaces, topic: new }).await?;
        }
        Ok(Recopy { done: confirmed, dropped })
    })
}

async fn dropped(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    ours: &dyn Brokers,
    theirs: &Cluster,
    topic: &Topic,
) -> Result<Vec<Dropped>> {
    let name = &*topic.name;
    let own = source::cluster(ours).await?;
    let bounds = async |brokers, cluster| {
        let starts = source::ends(brokers, cluster, &[name], End::Start).await;
        let ends = source::ends(brokers, cluster, &[name], End::High).await;
        move |index| Ok::<_, Error>((starts.of(name, index)?, ends.of(name, index)?))
    };
    let our_bounds = bounds(ours, &own).await;
    let their_bounds = bounds(source, theirs).await;
    let mut forks = forks(source, here, theirs, &own, topic).await?.into_iter();
    let mut dropped = Vec::new();
    for partition in 0..topic.partition_count() {
        let (start, end) = our_bounds(partition)?;
        let kept = match forks.next() {
            Some(fork) => {
                let (from, to) = their_bounds(partition)?;
                let common =
                    with_returned(topic, theirs, partition, fork, from..to).unwrap_or_else(|| from..to.min(fork));
                common.start.max(start)..common.end.min(end)
            }
            None => start..start,
        };
        let ranges = if kept.is_empty() { vec![(start, end)] } else { vec![(start, kept.start), (kept.end, end)] };
        dropped.extend(ranges.into_iter().filter(|(from, to)| from < to).map(|(from, to)| Dropped {
            partition,
            from,
            to,
        }));
    }
    Ok(dropped)
}

/// Our offsets whose records are in the source's `log`, if that ends with or behind the records of a return.
///
/// Markers and aborted records have stayed here, so a returned record can have a lower offset at the source.
fn with_returned(
    topic: &Topic,
    theirs: &Cluster,
    partition: i32,
    cut: Offset,
    log: Range<Offset>,
) -> Option<Range<Offset>> {
    let adopted = topic.adopted.as_ref().filter(|adopted| adopted.source_cluster == theirs.id)?;
    let note = adopted.returned.get(&partition).filter(|note| note.source_end <= log.end)?;
    let shift = if log.start > cut { (note.upto - note.source_end).max(0) } else { 0 };
    Some(log.start + shift..note.upto)
}

/// For each partition of the source, the offset from which its records are known to differ from ours. The list is empty
/// if the topics share only their name.
async fn forks(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    theirs: &Cluster,
    own: &Cluster,
    topic: &Topic,
) -> Result<Vec<Offset>> {
    let name = &*topic.name;
    let Some(other) = theirs.topics.get(name) else { return Ok(Vec::new()) };
    let partitions = (0..topic.partition_count()).take(other.leaders.len());
    let epoch = own.topics.get(name).iter().flat_map(|own| &own.leaders).map(|leader| leader.epoch).fold(0, i32::max);
    let is_later = other.leaders.iter().any(|leader| leader.epoch > epoch);
    if !topic.is_mirror() && other.id == Some(topic.public_id()) && is_later {
        // The source has adopted this topic, so it ends our epochs at its cuts (rule E4).
        let cuts = source::epoch_ends(source, theirs, name, epoch).await;
        let cuts: Vec<Offset> = partitions.map(|index| cuts.of(name, index)).collect::<Result<_>>()?;
        if cuts.contains(&Offset::MAX) {
            return Err(Error::refused(format!(
                "topic {name} is still a mirror at the source: promote it there first"
            )));
        }
        return Ok(cuts);
    }
    let adopted = topic.adopted.as_ref().filter(|adopted| adopted.source_cluster == theirs.id);
    let Some(adopted) = adopted.filter(|_| theirs.origin_of(topic).is_some()) else { return Ok(Vec::new()) };
    let reports = here.reports().await;
    let fork = |index| {
        let report = reports.get(&TopicPartition::new(topic.id, index));
        match adopted.stopped.get(&index).copied().or_else(|| report?.stop) {
            Some(Stop::Truncated(at) | Stop::Differs(at)) => at,
            _ if topic.is_mirror() => Offset::MAX,
            _ => report.and_then(|report| report.cut).unwrap_or(0),
        }
    };
    Ok(partitions.map(fork).collect())
}
