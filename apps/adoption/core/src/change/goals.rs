//! The ends that the mirrors have to reach.

use std::collections::BTreeMap;

use millrace_metadata::Topic;
use millrace_types::{Offset, TopicId, TopicPartition};

use crate::report::{Report, Reports};

/// For each partition, the lowest high watermark that the source has shown since some moment.
///
/// Every read after that moment covers the records written before it. So a later read can replace a failed one, and can
/// lower a goal that the source has truncated. It never raises a goal, so steady writes cannot outrun the mirror.
#[derive(Default)]
pub(crate) struct TargetOffsets(BTreeMap<TopicId, Vec<Option<Offset>>>);

impl TargetOffsets {
    /// Takes in one read of a topic's ends.
    pub(crate) fn lower(&mut self, topic: TopicId, ends: &[Option<Offset>]) {
        let goals = self.0.entry(topic).or_default();
        goals.resize(goals.len().max(ends.len()), None);
        for (goal, end) in goals.iter_mut().zip(ends) {
            *goal = goal.iter().chain(end).copied().min();
        }
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(TopicId) -> bool) {
        self.0.retain(|topic, _| keep(*topic));
    }

    pub(crate) fn is_reached(&self, partition: TopicPartition, offset: Offset) -> bool {
        let goal = || *self.0.get(&partition.topic)?.get(usize::try_from(partition.partition).ok()?)?;
        goal().is_some_and(|goal| offset >= goal)
    }

    /// The first partition of `topic` that has neither stopped, nor `has_arrived` with its last stable offset and its end.
    /// A partition without a report counts as empty: it has no leader, or the source has only just added it.
    pub(crate) fn behind(
        &self,
        topic: &Topic,
        reports: &Reports,
        has_arrived: impl Fn(TopicPartition, Offset, Offset) -> bool,
    ) -> Option<i32> {
        let count = topic.partitions.len().max(self.0.get(&topic.id).map_or(0, Vec::len));
        (0..).take(count).find(|index| {
            let partition = TopicPartition::new(topic.id, *index);
            let report = reports.get(&partition);
            let (stable, end) = report.map_or((0, 0), |report| (report.stable, report.end));
            !has_stopped(topic, *index, report) && !has_arrived(partition, stable, end)
        })
    }
}

pub(crate) fn has_stopped(topic: &Topic, index: i32, report: Option<&Report>) -> bool {
    report.is_some_and(|report| report.stop.is_some())
        || topic.adopted.as_ref().is_some_and(|adopted| adopted.stopped.contains_key(&index))
}
