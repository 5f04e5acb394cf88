//! Reads the topology and the tasks of a streams group (KIP-1071) from a `StreamsGroupDescribe` response.
//! `millrace group` uses this too, since it also serves Kafka.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::streams_group_describe_response::{
    DescribedGroup, Member, Subtopology, TaskIds, TopicInfo,
};
use millrace_client::TopicPartition;
use serde::Serialize;
use utoipa::ToSchema;

/// The protocol type and the group type of a streams group.
pub const STREAMS: &str = "streams";

/// Why a reset needs the names of its topics if the group cannot be described.
pub const UNKNOWN_TOPOLOGY: &str =
    "a reset must leave out the repartition topics of a streams group, but the group's topology cannot be read";

const SEE_LOG: &str = "the application's log has the reason";

/// The number of partitions of each of a group's [`topics`] that exists.
pub type PartitionCounts = BTreeMap<String, i32>;

/// The fields that only a streams group has.
#[derive(Debug, Serialize, ToSchema)]
pub struct StreamsDetails {
    /// Why the members get no tasks, as far as the topics show it; `null` unless the state is `NotReady`.
    pub not_ready_reason: Option<String>,
    /// The parts of the application's topology.
    pub subtopologies: Vec<StreamsSubtopology>,
    /// The tasks of each member.
    pub members: Vec<StreamsMember>,
    /// The existing partitions of the [`input_topics`].
    #[serde(skip)]
    pub input_partitions: Vec<TopicPartition>,
    /// See [`repartition_topics`].
    #[serde(skip)]
    pub repartition_topics: BTreeSet<String>,
}

/// A part of a topology. It has one task for each partition of its widest input topic.
#[derive(Debug, Serialize, ToSchema)]
pub struct StreamsSubtopology {
    /// Its id, with which the names of its tasks begin.
    pub id: String,
    /// The source topics and repartition topics that its tasks read.
    pub input_topics: Vec<String>,
    /// The topics that hold the state of its tasks.
    pub changelog_topics: Vec<String>,
}

/// A member of a streams group, which is one thread of the application.
#[derive(Debug, Serialize, ToSchema)]
pub struct StreamsMember {
    /// Its member id.
    pub id: String,
    /// The id that the threads of one process share.
    pub process_id: String,
    /// The tasks that it runs. `0_2` is the task of subtopology 0 for partition 2.
    pub active_tasks: Vec<String>,
    /// The tasks for which it keeps a copy of the state.
    pub standby_tasks: Vec<String>,
}

impl StreamsDetails {
    /// Converts a group without an error.
    pub fn new(group: &DescribedGroup, counts: &PartitionCounts) -> Self {
        let subtopology = |part: &Subtopology| StreamsSubtopology {
            id: part.subtopology_id.to_string(),
            input_topics: inputs(part).map(str::to_owned).collect(),
            changelog_topics: names(&part.state_changelog_topics).map(str::to_owned).collect(),
        };
        let member = |member: &Member| StreamsMember {
            id: member.member_id.to_string(),
            process_id: member.process_id.to_string(),
            active_tasks: task_names(&member.assignment.active_tasks),
            standby_tasks: task_names(&member.assignment.standby_tasks),
        };
        let partitions =
            |topic| (0..counts.get(topic).copied().unwrap_or(0)).map(move |number| TopicPartition::new(topic, number));
        Self {
            not_ready_reason: (group.group_state.as_str() == "NotReady").then(|| not_ready_reason(group, counts)),
            subtopologies: parts(group).map(subtopology).collect(),
            members: group.members.iter().map(member).collect(),
            input_partitions: input_topics(group).flat_map(partitions).collect(),
            repartition_topics: repartition_topics(group),
        }
    }
}

/// Returns the input topics and changelog topics of the group's topology.
pub fn topics(group: &DescribedGroup) -> BTreeSet<&str> {
    parts(group).flat_map(|part| inputs(part).chain(names(&part.state_changelog_topics))).collect()
}

/// Returns the topics that the group's tasks read. They count for its lag even before it has tasks or commits.
pub fn input_topics(group: &DescribedGroup) -> impl Iterator<Item = &str> {
    parts(group).flat_map(inputs)
}

/// Returns the topics that the application both writes and reads. A reset leaves them out unless it names them, since
/// a replay of the sources writes their records again.
pub fn repartition_topics(group: &DescribedGroup) -> BTreeSet<String> {
    parts(group).flat_map(|part| names(&part.repartition_source_topics)).map(str::to_owned).collect()
}

/// Returns the partitions that the active tasks of `member` read. A narrow topic has none for the higher tasks.
pub fn active_partitions(group: &DescribedGroup, member: &Member, counts: &PartitionCounts) -> Vec<TopicPartition> {
    let mut partitions = BTreeSet::new();
    for tasks in &member.assignment.active_tasks {
        for topic in parts(group).filter(|part| part.subtopology_id == tasks.subtopology_id).flat_map(inputs) {
            let count = counts.get(topic).copied().unwrap_or(0);
            let existing = tasks.partitions.iter().filter(|number| **number < count);
            partitions.extend(existing.map(|number| TopicPartition::new(topic, *number)));
        }
    }
    partitions.into_iter().collect()
}

/// Compares the topology with the topics, since the coordinator gives its reason only to the members.
fn not_ready_reason(group: &DescribedGroup, counts: &PartitionCounts) -> String {
    let sources: BTreeSet<&str> = parts(group).flat_map(|part| &part.source_topics).map(|name| name.as_str()).collect();
    let (missing_sources, missing_internal): (Vec<&str>, Vec<&str>) =
        topics(group).into_iter().filter(|name| !counts.contains_key(*name)).partition(|name| sources.contains(name));
    if !missing_sources.is_empty() {
        return format!("source topics are missing: {}", missing_sources.join(", "));
    }
    let mut reasons = Vec::new();
    for part in parts(group) {
        let widths: Option<Vec<i32>> = inputs(part).map(|name| counts.get(name).copied()).collect();
        let tasks = widths.and_then(|widths| widths.into_iter().max());
        let repartitions = part.repartition_source_topics.iter().map(|topic| (topic, None));
        // A table can use its source topic as its changelog, which then needs no particular width.
        let changelogs = part.state_changelog_topics.iter().filter(|topic| !sources.contains(topic.name.as_str()));
        for (topic, derived) in repartitions.chain(changelogs.map(|topic| (topic, tasks))) {
            let name = topic.name.as_str();
            let needed = if topic.partitions > 0 { Some(topic.partitions) } else { derived };
            if let Some((needed, found)) = needed.zip(counts.get(name).copied())
                && needed != found
            {
                return format!("the internal topic {name} has {found} partition(s), but needs {needed}");
            }
        }
        reasons.extend(uneven_inputs(part, counts));
    }
    if !missing_internal.is_empty() {
        reasons.push(format!("internal topics are missing: {} ({SEE_LOG})", missing_internal.join(", ")));
    }
    if reasons.is_empty() { SEE_LOG.to_owned() } else { reasons.join("; ") }
}

/// Names the inputs of `part` if their widths differ. The response does not say whether the application joins them.
fn uneven_inputs(part: &Subtopology, counts: &PartitionCounts) -> Option<String> {
    let widths: BTreeMap<&str, i32> = inputs(part).filter_map(|name| Some((name, *counts.get(name)?))).collect();
    if widths.values().min() == widths.values().max() {
        return None;
    }
    let list: Vec<String> = widths.iter().map(|(name, count)| format!("{name} has {count}")).collect();
    Some(format!("topics that are joined need the same number of partitions, but {}", list.join(", ")))
}

fn parts(group: &DescribedGroup) -> impl Iterator<Item = &Subtopology> {
    group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
}

fn inputs(part: &Subtopology) -> impl Iterator<Item = &str> {
    part.source_topics.iter().map(|name| name.as_str()).chain(names(&part.repartition_source_topics))
}

fn names(topics: &[TopicInfo]) -> impl Iterator<Item = &str> {
    topics.iter().map(|topic| topic.name.as_str())
}

/// Names the tasks as the logs of Kafka Streams do.
fn task_names(lists: &[TaskIds]) -> Vec<String> {
    let mut tasks = Vec::new();
    for list in lists {
        tasks.extend(list.partitions.iter().map(|number| format!("{}_{number}", list.subtopology_id.as_str())));
    }
    tasks
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::streams_group_describe_response::{Assignment, Topology};

    use super::*;
    use crate::codec::topic_name;

    /// A group whose subtopology reads `a`, `b` and the repartition topic `re`, and has the changelogs `a` and `log`.
    fn group(state: &'static str) -> DescribedGroup {
        let topic =
            |name: &str, partitions| TopicInfo::default().with_name(topic_name(name)).with_partitions(partitions);
        let part = Subtopology::default()
            .with_subtopology_id("0".into())
            .with_source_topics(vec![topic_name("a"), topic_name("b")])
            .with_repartition_source_topics(vec![topic("re", 2)])
            .with_state_changelog_topics(vec![topic("a", 0), topic("log", 0)]);
        let tasks = |partitions| vec![TaskIds::default().with_subtopology_id("0".into()).with_partitions(partitions)];
        let assignment = Assignment::default().with_active_tasks(tasks(vec![1])).with_standby_tasks(tasks(vec![0]));
        DescribedGroup::default()
            .with_group_state(state.into())
            .with_topology(Some(Topology::default().with_subtopologies(Some(vec![part]))))
            .with_members(vec![Member::default().with_assignment(assignment)])
    }

    /// The widths of `a`, `b`, `re` and `log`. A topic with 0 is missing.
    fn counts(widths: [i32; 4]) -> PartitionCounts {
        ["a", "b", "re", "log"].map(str::to_owned).into_iter().zip(widths).filter(|(_, width)| *width > 0).collect()
    }

    #[test]
    fn the_topics_explain_why_a_group_is_not_ready() {
        let uneven = "topics that are joined need the same number of partitions, but a has 1, b has 2";
        for (widths, reason) in [
            ([2, 0, 0, 0], "source topics are missing: b".to_owned()),
            ([2, 2, 0, 0], format!("internal topics are missing: log, re ({SEE_LOG})")),
            ([2, 2, 3, 0], "the internal topic re has 3 partition(s), but needs 2".to_owned()),
            ([1, 4, 2, 2], "the internal topic log has 2 partition(s), but needs 4".to_owned()),
            ([1, 2, 0, 0], format!("{uneven}; internal topics are missing: log, re ({SEE_LOG})")),
            ([2, 2, 2, 2], "the application's log has the reason".to_owned()),
        ] {
            assert_eq!(StreamsDetails::new(&group("NotReady"), &counts(widths)).not_ready_reason, Some(reason));
        }
        assert_eq!(StreamsDetails::new(&group("Empty"), &counts([0; 4])).not_ready_reason, None);
    }

    #[test]
    fn a_member_owns_the_existing_input_partitions_of_its_active_tasks() {
        let group = group("Stable");
        let counts = counts([1, 2, 2, 2]);
        let owned = active_partitions(&group, &group.members[0], &counts);
        assert_eq!(owned, [TopicPartition::new("b", 1), TopicPartition::new("re", 1)]);
        let details = StreamsDetails::new(&group, &counts);
        assert_eq!(details.members[0].active_tasks, ["0_1"]);
        assert_eq!(details.members[0].standby_tasks, ["0_0"]);
    }
}
