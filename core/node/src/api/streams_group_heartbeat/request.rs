//! Translates a `StreamsGroupHeartbeat` for the coordinator.
//!
//! The coordinator assigns no warm-up tasks. So it needs neither their list, nor the offsets of the members' tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{StreamsGroupHeartbeatRequest, TopicName, streams_group_heartbeat_request as sent};
use millrace_coordinator::Refusal;
use millrace_coordinator::streams::{
    Copartition, Endpoint, InternalTopic, Role, StreamsHeartbeat, Subtopology, Task, Topology,
};
use millrace_types::ErrorCode;

use crate::api::Context;
use crate::api::groups::{optional, text};

pub(super) fn read(cx: &Context<'_>, request: &StreamsGroupHeartbeatRequest) -> Result<StreamsHeartbeat, Refusal> {
    Ok(StreamsHeartbeat {
        group: text(&request.group_id),
        member_id: text(&request.member_id),
        epoch: request.member_epoch,
        endpoint_epoch: request.endpoint_information_epoch,
        instance_id: optional(request.instance_id.as_ref()),
        rack: optional(request.rack_id.as_ref()),
        client_id: cx.client_id.into(),
        client_host: format!("/{}", cx.connection.origin.client_host).into(),
        rebalance_timeout: u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis),
        topology: request.topology.as_ref().map(topology).transpose()?,
        owned: owned(request)?,
        process_id: optional(request.process_id.as_ref()),
        endpoint: request.user_endpoint.as_ref().map(|it| Endpoint { host: text(&it.host), port: it.port }),
        tags: request.client_tags.as_deref().map(pairs),
        shuts_down: request.shutdown_application,
    })
}

fn owned(request: &StreamsGroupHeartbeatRequest) -> Result<Option<BTreeSet<Task>>, Refusal> {
    let (active, standby) = match (&request.active_tasks, &request.standby_tasks, &request.warmup_tasks) {
        (_, _, Some(warmups)) if request.member_epoch == 0 && !warmups.is_empty() => {
            return Err(Refusal::new(ErrorCode::InvalidRequest, "A joining member must send empty lists of tasks."));
        }
        (Some(active), Some(standby), Some(_)) => (active, standby),
        (None, None, None) => return Ok(None),
        _ => return Err(Refusal::new(ErrorCode::InvalidRequest, "A member must send all lists of tasks, or none.")),
    };
    let mut owned = BTreeSet::new();
    for (role, lists) in [(Role::Active, active), (Role::Standby, standby)] {
        for list in lists {
            let id = text(&list.subtopology_id);
            owned.extend(list.partitions.iter().map(|&partition| Task { role, subtopology: id.clone(), partition }));
        }
    }
    Ok(Some(owned))
}

fn topology(topology: &sent::Topology) -> Result<Topology, Refusal> {
    let mut subtopologies = BTreeMap::new();
    for part in &topology.subtopologies {
        if !part.source_topic_regex.is_empty() {
            let why = "Streams groups cannot read topics by pattern. List the topics, or set group.protocol=classic.";
            return Err(Refusal::new(ErrorCode::InvalidRequest, why));
        }
        if subtopologies.insert(text(&part.subtopology_id), subtopology(part)).is_some() {
            return Err(Refusal::new(ErrorCode::StreamsInvalidTopology, "Two subtopologies have the same id."));
        }
    }
    Ok(Topology { epoch: topology.epoch, subtopologies })
}

fn subtopology(part: &sent::Subtopology) -> Subtopology {
    let copartition = |set: &sent::CopartitionGroup| Copartition {
        sources: set.source_topics.clone(),
        repartition_sources: set.repartition_source_topics.clone(),
    };
    Subtopology {
        sources: names(&part.source_topics),
        changelogs: part.state_changelog_topics.iter().map(internal_topic).collect(),
        repartition_sinks: names(&part.repartition_sink_topics),
        repartition_sources: part.repartition_source_topics.iter().map(internal_topic).collect(),
        copartitions: part.copartition_groups.iter().map(copartition).collect(),
    }
}

fn internal_topic(topic: &sent::TopicInfo) -> InternalTopic {
    InternalTopic {
        name: text(&topic.name),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: pairs(&topic.topic_configs),
    }
}

fn names(topics: &[TopicName]) -> Vec<Arc<str>> {
    topics.iter().map(|name| text(name)).collect()
}

fn pairs(pairs: &[sent::KeyValue]) -> BTreeMap<Arc<str>, Arc<str>> {
    pairs.iter().map(|pair| (text(&pair.key), text(&pair.value))).collect()
}
