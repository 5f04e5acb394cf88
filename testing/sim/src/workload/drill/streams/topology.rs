//! The application's topology, and its tasks on the wire.
//!
//! Subtopology 0 reads the source and writes the repartition topic. Subtopology 1 reads that topic into a store. The
//! repartition topic has a partition count of its own, so the changelog still fits after the source has grown.

use std::collections::BTreeSet;

use kafka_protocol::messages::streams_group_heartbeat_request::{KeyValue, Subtopology, TaskIds, TopicInfo, Topology};
use kafka_protocol::messages::{StreamsGroupHeartbeatResponse, TopicName};

use crate::ledger::Task;
use crate::options::{Options, StreamsOptions};
use crate::workload::security::requests::text;

pub(super) const SOURCE: &str = "words";
pub(super) const REPARTITION: &str = "counter-repartition";
pub(super) const CHANGELOG: &str = "counter-changelog";
/// The partition count of both internal topics.
pub(super) const INTERNAL_PARTITIONS: i32 = 3;

pub(super) fn topology(options: &Options) -> Topology {
    let replicas = i16::try_from(options.replicas_min()).unwrap_or(1);
    let internal = |name: &str| TopicInfo::default().with_name(TopicName(text(name))).with_replication_factor(replicas);
    let compacted = KeyValue::default().with_key(text("cleanup.policy")).with_value(text("compact"));
    let splitting = Subtopology::default()
        .with_subtopology_id(text("0"))
        .with_source_topics(vec![TopicName(text(SOURCE))])
        .with_repartition_sink_topics(vec![TopicName(text(REPARTITION))]);
    let counting = Subtopology::default()
        .with_subtopology_id(text("1"))
        .with_repartition_source_topics(vec![internal(REPARTITION).with_partitions(INTERNAL_PARTITIONS)])
        .with_state_changelog_topics(vec![internal(CHANGELOG).with_topic_configs(vec![compacted])]);
    Topology::default().with_subtopologies(vec![splitting, counting])
}

/// The topic that `task` reads.
pub(super) const fn input(task: Task) -> &'static str {
    if task.subtopology == 0 { SOURCE } else { REPARTITION }
}

/// All copies of all tasks, in order, if the source has so many `partitions` and all threads are members.
pub(super) fn all_tasks(options: StreamsOptions, partitions: i32) -> Vec<Task> {
    let mut tasks: Vec<Task> =
        (0..partitions).map(|partition| Task { subtopology: 0, partition, is_active: true }).collect();
    for partition in 0..INTERNAL_PARTITIONS {
        let active = Task { subtopology: 1, partition, is_active: true };
        let standby = Task { is_active: false, ..active };
        tasks.extend(std::iter::repeat_n(standby, options.standbys.min(options.processes - 1)));
        tasks.push(active);
    }
    tasks
}

/// Lists the active or the standby ones among `tasks` for a heartbeat.
pub(super) fn task_ids(tasks: &BTreeSet<Task>, is_active: bool) -> Vec<TaskIds> {
    let list = |task: &Task| {
        TaskIds::default()
            .with_subtopology_id(text(&task.subtopology.to_string()))
            .with_partitions(vec![task.partition])
    };
    tasks.iter().filter(|task| task.is_active == is_active).map(list).collect()
}

/// The assignment in `response`, or `None` if it is unchanged.
pub(super) fn assignment(response: &StreamsGroupHeartbeatResponse) -> Option<BTreeSet<Task>> {
    let mut tasks = BTreeSet::new();
    for (lists, is_active) in [(&response.active_tasks, true), (&response.standby_tasks, false)] {
        for list in lists.as_ref()? {
            let subtopology: u8 = list.subtopology_id.as_str().parse().unwrap_or(u8::MAX);
            tasks.extend(list.partitions.iter().map(|&partition| Task { subtopology, partition, is_active }));
        }
    }
    Some(tasks)
}
