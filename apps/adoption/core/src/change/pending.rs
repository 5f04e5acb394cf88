//! One read of the groups' offsets, which waits for the records of its time (rule E10).

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_host::Brokers;
use millrace_metadata::{Image, Topic};
use millrace_mutation::mutation;
use millrace_types::{Now, Offset, TopicId, TopicPartition};

use super::goals::{TargetOffsets, has_stopped};
use super::offsets::import;
use super::scope::{mirrors, names};
use super::{queues, streams};
use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::report::{Report, Reports};
use crate::source::{self, End, Group};
use crate::timing::Timing;

pub(crate) struct Pending {
    /// Our metadata from before the read.
    pub(crate) image: Arc<Image>,
    pub(crate) read_at: Now,
    pub(crate) groups: Arc<[Group]>,
    /// Whether the read had no errors.
    pub(crate) is_complete: bool,
    /// The mirrors under whose names the source had no topic after the read, or one that was never written.
    pub(crate) unwritten: BTreeSet<TopicId>,
    /// The source's ends after the read, which the last stable offsets here have to reach.
    goals: TargetOffsets,
    /// The transactions that each look since the read has found in the middle of their commit.
    committing: Option<BTreeSet<String>>,
    /// The source's ends after all commits of that time had their markers. Our ends may reach these instead, so a
    /// transaction that stays open holds nothing back for long.
    later: Option<TargetOffsets>,
}

impl Pending {
    pub(crate) async fn read(source: &dyn Brokers, here: &dyn LocalCluster, errors: &mut Vec<Error>) -> Result<Self> {
        let image = here.image();
        let read_at = here.now();
        let cluster = source::cluster_without_topics(source).await?;
        let mirrors = mirrors(&image);
        let (groups, unread) = source::groups_in_use(source, &cluster, &names(&mirrors)).await;
        // The settings come first, and wait for no record.
        errors.extend(queues::follow(source, here, &cluster, &names(&mirrors), &groups).await.errors);
        // A streams group works without its settings. The plan and the promotion name those that differ.
        drop(streams::follow(source, here, &cluster, &streams::with_offsets(&groups)).await);
        let groups = groups.into();
        let is_complete = unread.is_empty();
        errors.extend(unread);
        let unwritten = BTreeSet::new();
        let goals = TargetOffsets::default();
        Ok(Self { image, read_at, groups, is_complete, unwritten, goals, committing: None, later: None })
    }

    /// Reads the source's ends, and returns them. It lists the partitions only now, since the source may have added one
    /// while the offsets were read.
    pub(crate) async fn read_ends(
        &mut self,
        source: &dyn Brokers,
        here: &dyn LocalCluster,
        timing: Timing,
        errors: &mut Vec<Error>,
    ) -> Result<Vec<(TopicId, Vec<Option<Offset>>)>> {
        let cluster = source::cluster(source).await?;
        let mirrors = mirrors(&here.image());
        if self.later.is_none() && here.now().instant.since(self.read_at.instant) >= timing.markers {
            let mut committing = source::committing(source, &cluster).await?;
            committing.retain(|id| self.committing.as_ref().is_none_or(|earlier| earlier.contains(id)));
            self.later = committing.is_empty().then(TargetOffsets::default);
            self.committing = Some(committing);
        }
        let ends = source::ends(source, &cluster, &names(&mirrors), End::High).await;
        let is_unwritten = |name: &str| {
            let count = cluster.topics.get(name).map_or(0, |theirs| theirs.leaders.len());
            (0..).take(count).all(|index| ends.of(name, index) == Ok(0))
        };
        self.unwritten = mirrors.iter().filter(|topic| is_unwritten(&topic.name)).map(|topic| topic.id).collect();
        let of_topic = |topic: &Arc<Topic>| {
            let count = cluster.origin_of(topic).map_or(0, |theirs| theirs.leaders.len());
            let end = |index| ends.of(&topic.name, index).map_err(|error| errors.push(error)).ok();
            let ends: Vec<Option<Offset>> = (0..).take(count).map(end).collect();
            self.later.iter_mut().chain([&mut self.goals]).for_each(|goals| goals.lower(topic.id, &ends));
            (topic.id, ends)
        };
        Ok(mirrors.iter().map(of_topic).collect())
    }

    /// Whether the offsets have waited for longer than a commit takes.
    pub(crate) const fn is_late(&self) -> bool {
        self.later.is_some()
    }

    /// The first partition of `topic` for whose records the offsets wait.
    pub(crate) fn behind(&self, topic: &Topic, reports: &Reports) -> Option<i32> {
        self.goals.behind(topic, reports, |at, stable, end| self.is_reached(at, stable, end))
    }

    fn is_reached(&self, at: TopicPartition, stable: Offset, end: Offset) -> bool {
        self.goals.is_reached(at, stable) || self.later.as_ref().is_some_and(|later| later.is_reached(at, end))
    }

    #[mutation(ImportBeforeRecords => true)]
    fn has_arrived(&self, report: &Report) -> bool {
        self.is_reached(report.partition, report.stable, report.end)
    }

    /// Imports the offsets of the partitions that have their records. The results are those of [`import`].
    pub(crate) async fn import(
        &self,
        here: &dyn LocalCluster,
        timing: Timing,
        reports: &Reports,
    ) -> Vec<Result<Option<String>>> {
        let image = here.image();
        let end = |partition: TopicPartition| {
            let topic = image.topic_by_id(partition.topic)?;
            let report = reports.get(&partition)?;
            let is_due = !has_stopped(topic, partition.partition, Some(report)) && self.has_arrived(report);
            is_due.then_some(report.end)
        };
        import(here, timing, &self.image, &self.groups, end).await
    }
}
