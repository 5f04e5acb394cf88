//! Finds the topics of a topology, measures it, and checks the rules that do not depend on the cluster's topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_types::ErrorCode;

use super::layout::repartition_counts;
use crate::memory::COPIES;
use crate::record::MAX_STRING_BYTES;
use crate::response::Refusal;
use crate::streams::{Copartition, InternalTopic, Subtopology, Topology};

/// The memory of one name or list of a topology beyond its bytes, including its entries in the layout.
const ENTRY_BYTES: usize = 256;

impl Subtopology {
    /// The topics that its tasks consume.
    pub(super) fn inputs(&self) -> impl Iterator<Item = &Arc<str>> {
        self.sources.iter().chain(self.repartition_sources.iter().map(|topic| &topic.name))
    }

    pub(super) fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_sources.iter().chain(&self.changelogs)
    }
}

/// The items at `indexes`. An index outside of `items` is skipped.
pub(super) fn pick<'a, T>(items: &'a [T], indexes: &'a [i16]) -> impl Iterator<Item = &'a T> {
    indexes.iter().filter_map(move |index| items.get(usize::try_from(*index).ok()?))
}

impl Topology {
    /// The names of all topics that the application reads or writes, except for its output topics.
    #[must_use]
    pub fn topics(&self) -> BTreeSet<&Arc<str>> {
        let mut names = BTreeSet::new();
        for part in self.subtopologies.values() {
            names.extend(part.sources.iter().chain(&part.repartition_sinks));
            names.extend(part.internal_topics().map(|topic| &topic.name));
        }
        names
    }

    pub(super) fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.subtopologies.values().flat_map(Subtopology::internal_topics)
    }

    /// The ids of the subtopologies that consume each topic.
    pub(super) fn readers(&self) -> BTreeMap<&Arc<str>, BTreeSet<&Arc<str>>> {
        let mut readers: BTreeMap<&Arc<str>, BTreeSet<&Arc<str>>> = BTreeMap::new();
        for (id, part) in &self.subtopologies {
            for name in part.inputs() {
                readers.entry(name).or_default().insert(id);
            }
        }
        readers
    }

    /// Every string of the topology, as often as it occurs.
    fn strings(&self) -> impl Iterator<Item = &Arc<str>> {
        let listed = self.subtopologies.values().flat_map(|part| part.sources.iter().chain(&part.repartition_sinks));
        let names = self.internal_topics().map(|topic| &topic.name);
        let configs = self.internal_topics().flat_map(|topic| topic.configs.keys().chain(topic.configs.values()));
        self.subtopologies.keys().chain(listed).chain(names).chain(configs)
    }

    /// An estimate of the memory of the topology, its record and its layout.
    pub(crate) fn memory(&self) -> usize {
        let copartitions: usize = self.subtopologies.values().map(|part| part.copartitions.len()).sum();
        (self.strings().count() + copartitions) * ENTRY_BYTES + COPIES * self.encode().len()
    }

    /// Checks that the topology can be stored, and that all its partition counts can be derived.
    pub(super) fn check(&self) -> Result<(), Refusal> {
        let invalid = |text: &str| Err(Refusal::new(ErrorCode::StreamsInvalidTopology, text));
        if self.strings().any(|text| text.len() > MAX_STRING_BYTES) {
            return invalid("A string of the topology is longer than 32767 bytes.");
        }
        for (id, part) in &self.subtopologies {
            if part.inputs().next().is_none() {
                return invalid(&format!("Subtopology {id} reads no topic."));
            }
            if let Some(topic) = part.changelogs.iter().find(|topic| topic.partitions != 0) {
                return invalid(&format!("The changelog topic {} must not set its partition count.", topic.name));
            }
            if let Some(topic) = part.repartition_sources.iter().find(|topic| topic.partitions < 0) {
                return invalid(&format!("The repartition topic {} has a negative partition count.", topic.name));
            }
            let is_in_range = |set: &Copartition| {
                pick(&part.sources, &set.sources).count() == set.sources.len()
                    && pick(&part.repartition_sources, &set.repartition_sources).count()
                        == set.repartition_sources.len()
            };
            if !part.copartitions.iter().all(is_in_range) {
                return invalid(&format!("A copartition group of subtopology {id} names a topic that it lacks."));
            }
        }
        // Whether a count can be derived does not depend on the counts of the sources.
        let counts = repartition_counts(self, |_| Some(1));
        let mut read = self.subtopologies.values().flat_map(|part| &part.repartition_sources);
        match read.find(|topic| !counts.contains_key(&topic.name)) {
            Some(topic) => invalid(&format!(
                "The repartition topic {} has no partition count, and no source topic leads to it.",
                topic.name
            )),
            None => Ok(()),
        }
    }
}
