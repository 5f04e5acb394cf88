//! Derives the tasks and the internal topics of a topology from the partition counts of its sources.
//!
//! 1. A repartition topic without a count of its own gets that of the widest input of the subtopology that writes it.
//! 2. Repartition topics that are joined with other topics get the count of those.
//! 3. A subtopology has as many tasks as its widest input has partitions, and so has each of its changelog topics.
//!
//! Applications and tests compare the details of these statuses, so they have Kafka's wording.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::topology::pick;
use crate::catalog::Catalog;
use crate::streams::{Copartition, InternalTopic, Status, StatusCode, Subtopology, Topology};

/// The number of topics that a status names.
const NAMED_TOPICS: usize = 3;

/// Partition counts by topic, or task counts by subtopology.
type Counts = BTreeMap<Arc<str>, i32>;

/// The result of comparing a topology with the cluster's topics.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The number of tasks of each subtopology. It is empty while there is a `problem`.
    pub(super) tasks: Counts,
    /// The partition count of each internal topic. It is empty if the sources are missing or do not fit.
    pub(super) internal: Counts,
    /// Why the application cannot run.
    pub(super) problem: Option<Status>,
}

impl Layout {
    pub(super) fn new(topology: &Topology, catalog: &dyn Catalog) -> Self {
        let existing = |name: &str| catalog.public_topic(name).map(|(_, partitions)| partitions);
        Self::derive(topology, &existing).unwrap_or_else(|status| Self { problem: Some(status), ..Self::default() })
    }

    fn derive(topology: &Topology, existing: &dyn Fn(&str) -> Option<i32>) -> Result<Self, Status> {
        let sources: BTreeSet<&Arc<str>> = topology.subtopologies.values().flat_map(|part| &part.sources).collect();
        let missing: Vec<&str> = sources.iter().map(|name| &***name).filter(|name| existing(name).is_none()).collect();
        if !missing.is_empty() {
            let detail = format!("Source topics {} are missing.", summary(&missing));
            return Err(Status { code: StatusCode::MissingSourceTopics, detail });
        }
        let mut repartitions = repartition_counts(topology, existing);
        for part in topology.subtopologies.values() {
            for set in &part.copartitions {
                copartition(part, set, existing, &mut repartitions)?;
            }
        }
        let mut layout = Self::default();
        for (id, part) in &topology.subtopologies {
            let tasks = width(part, existing, &repartitions).unwrap_or(0);
            layout.tasks.insert(id.clone(), tasks);
            for topic in &part.repartition_sources {
                layout.internal.extend(repartitions.get(&topic.name).map(|count| (topic.name.clone(), *count)));
            }
            for topic in &part.changelogs {
                // A table can use its source topic as its changelog. That topic belongs to the user.
                let own = if sources.contains(&topic.name) { existing(&topic.name) } else { None };
                let count = layout.internal.entry(topic.name.clone()).or_default();
                *count = own.unwrap_or(tasks).max(*count);
            }
        }
        let mut missing: Vec<&str> = Vec::new();
        for (name, expected) in &layout.internal {
            match existing(name) {
                None => missing.push(name),
                Some(found) if found == *expected => {}
                Some(found) => {
                    return Err(mismatch(format!(
                        "Existing topic {name} has different number of partitions: expected {expected}, found {found}"
                    )));
                }
            }
        }
        if !missing.is_empty() {
            let detail = format!("Internal topics are missing: {}", summary(&missing));
            layout.problem = Some(Status { code: StatusCode::MissingInternalTopics, detail });
            layout.tasks.clear();
        }
        Ok(layout)
    }

    /// The internal topics that must be created, each once and with its partition count.
    pub(super) fn missing_topics(&self, topology: &Topology, catalog: &dyn Catalog) -> Vec<InternalTopic> {
        if self.problem.is_none() {
            return Vec::new();
        }
        let mut missing = BTreeMap::new();
        for topic in topology.internal_topics() {
            if let Some(&partitions) = self.internal.get(&topic.name)
                && catalog.public_topic(&topic.name).is_none()
            {
                missing.insert(&topic.name, InternalTopic { partitions, ..topic.clone() });
            }
        }
        missing.into_values().collect()
    }
}

/// Returns the partition counts of the repartition topics, before any join changes them. A topic to which no source
/// leads is left out.
///
/// A subtopology passes its width on as soon as it knows one input, because the joins of tables form cycles. Each
/// subtopology passes it on once, so the work is linear in the size of the topology.
pub(super) fn repartition_counts(topology: &Topology, existing: impl Fn(&str) -> Option<i32>) -> Counts {
    let read = topology.subtopologies.values().flat_map(|part| &part.repartition_sources);
    let mut counts: Counts =
        read.filter(|topic| topic.partitions > 0).map(|topic| (topic.name.clone(), topic.partitions)).collect();
    let readers = topology.readers();
    // Kafka Streams numbers the subtopologies along the flow of the data. The length sorts "10" after "9".
    let mut due: BTreeSet<(usize, &Arc<str>)> = topology.subtopologies.keys().map(|id| (id.len(), id)).collect();
    let mut done = BTreeSet::new();
    while let Some((_, id)) = due.pop_first() {
        let Some(part) = topology.subtopologies.get(id) else { continue };
        let Some(count) = width(part, &existing, &counts) else { continue };
        done.insert(id);
        for sink in &part.repartition_sinks {
            if !counts.contains_key(sink) {
                counts.insert(sink.clone(), count);
                let waiting = readers.get(sink).into_iter().flatten().copied().filter(|id| !done.contains(id));
                due.extend(waiting.map(|id| (id.len(), id)));
            }
        }
    }
    counts
}

/// The highest partition count among the known inputs of `part`.
fn width(part: &Subtopology, existing: &dyn Fn(&str) -> Option<i32>, repartitions: &Counts) -> Option<i32> {
    let derived = part.repartition_sources.iter().filter_map(|topic| repartitions.get(&topic.name).copied());
    part.sources.iter().filter_map(|name| existing(name)).chain(derived).max()
}

/// Gives the topics of `set` one partition count. The user's topics decide it, or else the repartition topics with a
/// count of their own, or else the widest topic.
fn copartition(
    part: &Subtopology,
    set: &Copartition,
    existing: &dyn Fn(&str) -> Option<i32>,
    repartitions: &mut Counts,
) -> Result<(), Status> {
    let topics: Vec<&InternalTopic> = pick(&part.repartition_sources, &set.repartition_sources).collect();
    let mut deciding: BTreeMap<&str, i32> =
        pick(&part.sources, &set.sources).filter_map(|name| Some((&**name, existing(name)?))).collect();
    if deciding.is_empty() {
        let fixed = topics.iter().filter(|topic| topic.partitions > 0);
        deciding.extend(fixed.map(|topic| (&*topic.name, topic.partitions)));
    }
    // Repartition topics that exist keep their count, so such a join goes on after its sources have grown.
    let count_of = |name: &str| existing(name).or_else(|| repartitions.get(name).copied());
    let widest = || topics.iter().filter_map(|topic| count_of(&topic.name)).max();
    let Some(count) = deciding.values().next().copied().or_else(widest) else { return Ok(()) };
    if deciding.values().any(|other| *other != count) {
        let list: Vec<String> = deciding.iter().map(|(name, count)| format!("{name}={count}")).collect();
        let list = list.join(", ");
        return Err(mismatch(format!("Following topics do not have the same number of partitions: [{{{list}}}]")));
    }
    for topic in topics {
        if topic.partitions > 0 && topic.partitions != count {
            return Err(mismatch(format!(
                "Number of partitions [{}] of repartition topic [{}] doesn't match number of partitions [{count}] of \
                 the source topic.",
                topic.partitions, topic.name
            )));
        }
        repartitions.insert(topic.name.clone(), count);
    }
    Ok(())
}

const fn mismatch(detail: String) -> Status {
    Status { code: StatusCode::IncorrectlyPartitionedTopics, detail }
}

/// Lists the first of `names`, and counts the others.
fn summary(names: &[&str]) -> String {
    let (named, others) = names.split_at(names.len().min(NAMED_TOPICS));
    let named = named.join(", ");
    if others.is_empty() { named } else { format!("{named} and {} additional topics", others.len()) }
}
