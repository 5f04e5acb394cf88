//! `StreamsGroupHeartbeat` (key 88): the only request of a member of a streams group (KIP-1071). With it, the member
//! joins with its topology, receives and gives up tasks, and leaves.
//!
//! The coordinator only names the internal topics that are missing. This request then creates them as a `CreateTopics`
//! of the same client would, so its ACLs, the topic rules, the pools and its quota apply (streams A17). A failure is
//! reported in a status, and the next heartbeat tries again.

mod request;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, Status, TaskIds, TopicPartition,
};
use kafka_protocol::messages::{ApiKey, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TopicName};
use millrace_coordinator::streams::{
    EndpointPartitions, InternalTopic, Role, StatusCode, StreamsHeartbeatResult, Task, Topology,
};
use millrace_coordinator::{GroupRequest, GroupResponse, Refusal};
use millrace_metadata::config::Difference;
use millrace_metadata::membership::Feature;
use millrace_metadata::{Command, CommandResult, CreateTopics, ItemError, check_topic_name, is_internal};
use millrace_mutation::mutation;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant};

use super::access::Resource;
use super::groups::{self, string};
use super::{Api, Context, Step, create_topics, gather, metadata_call};
use crate::call::Call;
use crate::fidelity;
use crate::wire::{self, WireError};

/// The API `StreamsGroupHeartbeat`.
pub(super) const API: Api = Api { key: ApiKey::StreamsGroupHeartbeat, min: 0, advertised_min: 0, max: 1, handle };

const NOT_FINALIZED: &str = "Streams groups need a finished upgrade of the cluster: run `millrace cluster finalize`, \
                             or set group.protocol=classic.";

/// The longest wait for the creation of topics. The member's session runs meanwhile.
const CREATION_WAIT: Duration = Duration::from_secs(1);

/// The heartbeat interval after the creation of topics, which the coordinator notices only in a heartbeat.
const AFTER_CREATION: Duration = Duration::from_millis(250);

/// The most topics whose refusal a status explains.
const EXPLAINED_TOPICS: usize = 3;

/// Kafka's defaults for the reports that decide about warm-up tasks. Clients need valid values even without such tasks.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: StreamsGroupHeartbeatRequest = wire::decode(body, cx.version)?;
    fidelity::warn(cx.fidelity(), Difference::StreamsRebalance, &request.group_id);
    let call = match prepare(cx, &request) {
        Ok(call) => call,
        Err(refusal) => return cx.reply(&refused(refusal)),
    };
    gather::until(cx, std::iter::once(call), Instant::NEVER, |cx, answers| {
        match answers.into_iter().next().map(groups::read) {
            Some(Ok(GroupResponse::StreamsHeartbeat(Ok(beat)))) => create_missing(cx, *beat),
            Some(Ok(GroupResponse::StreamsHeartbeat(Err(refusal)))) => cx.reply(&refused(refusal)),
            Some(Err(error)) => cx.reply(&refused(error.into())),
            Some(Ok(_)) | None => cx.reply(&refused(ErrorCode::UnknownServerError.into())),
        }
    })
}

/// Checks the client's permissions, and returns the call to the coordinator.
fn prepare(cx: &mut Context<'_>, request: &StreamsGroupHeartbeatRequest) -> Result<Call, Refusal> {
    if !cx.settings.serves_group_protocol("streams") {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    cx.require(Operation::Read, Resource::Group(&request.group_id))?;
    // A broker of the previous release would skip the group's records if it became the coordinator.
    if !cx.image().membership().supports(Feature::StreamsGroups) {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, NOT_FINALIZED));
    }
    let heartbeat = request::read(cx, request)?;
    if let Some(topology) = &heartbeat.topology {
        check_topics(cx, topology)?;
    }
    let partition = groups::partition_of(&cx.image(), &request.group_id)?;
    let heartbeat = GroupRequest::StreamsHeartbeat(Box::new(heartbeat));
    Ok(Call::Group(partition, groups::with_client(cx, &request.group_id, heartbeat)))
}

/// Checks that the topology names only topics that an application can use, and that the client may describe.
fn check_topics(cx: &mut Context<'_>, topology: &Topology) -> Result<(), Refusal> {
    let names = topology.topics();
    let invalid = |text: &str| Err(Refusal::new(ErrorCode::StreamsInvalidTopology, text));
    if let Some(name) = names.iter().find(|name| is_internal(name)) {
        return invalid(&format!("A topology must not use the brokers' own topic {name}."));
    }
    if let Some(reason) = names.iter().find_map(|name| check_topic_name(name).err()) {
        return invalid(&reason);
    }
    for name in names {
        cx.require(Operation::Describe, Resource::Topic(name))?;
    }
    Ok(())
}

/// Creates the missing internal topics, and then responds. As in Kafka, a client that may not create all of them
/// creates none.
fn create_missing(cx: &mut Context<'_>, mut beat: StreamsHeartbeatResult) -> Result<Step, WireError> {
    let missing = std::mem::take(&mut beat.missing_topics);
    if missing.is_empty() {
        return cx.reply(&accepted(beat, cx.version));
    }
    let names = missing.iter().map(|topic| &*topic.name);
    let denied: Vec<&str> = names.filter(|name| !may_create(cx, name)).collect();
    if !denied.is_empty() {
        explain(&mut beat, &format!("Unauthorized to CREATE on topics {}.", denied.join(", ")));
        return cx.reply(&accepted(beat, cx.version));
    }
    let wanted: Vec<CreatableTopic> = missing.iter().map(creatable).collect();
    for topic in &wanted {
        if let Err(ItemError { message, .. }) = create_topics::check_fidelity(cx, topic) {
            explain(&mut beat, &format!("Creation failed: {} ({message}).", topic.name.as_str()));
            return cx.reply(&accepted(beat, cx.version));
        }
    }
    let topics = wanted.iter().map(create_topics::new_topic).collect();
    let command = Command::CreateTopics(CreateTopics { topics, validate_only: false });
    let timeout_ms = millis(CREATION_WAIT.min(beat.interval));
    let finish = move |cx: &Context<'_>, result: CommandResult| {
        note_creation(&mut beat, result, cx.settings.streams_group.shortens_heartbeats);
        wire::encode_body(&accepted(beat, cx.version), cx.version)
    };
    Ok(metadata_call::send(cx, command, timeout_ms, Box::new(finish)))
}

/// Permission to read a group must not let a client create topics (streams A17).
#[mutation(CreateTopicsForAnyMember => true)]
fn may_create(cx: &mut Context<'_>, name: &str) -> bool {
    cx.may_administer(Operation::Create, name)
}

fn creatable(topic: &InternalTopic) -> CreatableTopic {
    let config = |(key, value): (&Arc<str>, &Arc<str>)| {
        CreatableTopicConfig::default().with_name(string(key)).with_value(Some(string(value)))
    };
    CreatableTopic::default()
        .with_name(TopicName(string(&topic.name)))
        .with_num_partitions(topic.partitions)
        .with_replication_factor(if topic.replication_factor == 0 { -1 } else { topic.replication_factor })
        .with_configs(topic.configs.iter().map(config).collect())
}

fn note_creation(beat: &mut StreamsHeartbeatResult, result: CommandResult, shortens_heartbeats: bool) {
    let outcomes = match result {
        CommandResult::CreatedTopics(outcomes) => outcomes,
        CommandResult::Failed(ItemError { code: ErrorCode::PolicyViolation, message }) => {
            return explain(beat, &format!("Creation failed: {message}"));
        }
        // After another failure the command may still take effect. The next heartbeat finds out.
        _ => return,
    };
    let failures = outcomes.into_iter().filter_map(|(name, outcome)| match outcome {
        // Another member was faster.
        Ok(_) | Err(ItemError { code: ErrorCode::TopicAlreadyExists, .. }) => None,
        Err(ItemError { message, .. }) => Some(format!("{name} ({message})")),
    });
    let failures: Vec<String> = failures.collect();
    let (explained, others) = failures.split_at(failures.len().min(EXPLAINED_TOPICS));
    if !explained.is_empty() {
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        explain(beat, &format!("Creation failed: {}{more}.", explained.join(", ")));
    } else if shortens_heartbeats {
        beat.interval = beat.interval.min(AFTER_CREATION);
    }
}

/// Adds the `reason` to the status about the missing internal topics.
fn explain(beat: &mut StreamsHeartbeatResult, reason: &str) {
    if let Some(status) = beat.statuses.iter_mut().find(|status| status.code == StatusCode::MissingInternalTopics) {
        status.detail = format!("{}; {reason}", status.detail);
    }
}

fn refused(refusal: Refusal) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse::default()
        .with_error_code(refusal.error.code())
        .with_error_message(refusal.message.as_deref().map(string))
}

fn accepted(beat: StreamsHeartbeatResult, version: i16) -> StreamsGroupHeartbeatResponse {
    let statuses = beat.statuses.iter().map(|status| {
        Status::default().with_status_code(status.code as i8).with_status_detail(string(cut(&status.detail)))
    });
    let tasks = |role: Role| beat.tasks.as_ref().map(|tasks| task_ids(tasks, role));
    StreamsGroupHeartbeatResponse::default()
        .with_member_id(string(&beat.member_id))
        .with_member_epoch(beat.epoch)
        .with_heartbeat_interval_ms(millis(beat.interval))
        .with_task_offset_interval_ms(TASK_OFFSET_INTERVAL_MS)
        .with_acceptable_recovery_lag(if version >= 1 { ACCEPTABLE_RECOVERY_LAG } else { -1 })
        .with_status(Some(statuses.collect()))
        .with_active_tasks(tasks(Role::Active))
        .with_standby_tasks(tasks(Role::Standby))
        .with_warmup_tasks(beat.tasks.is_some().then(Vec::new))
        .with_endpoint_information_epoch(beat.endpoint_epoch)
        .with_partitions_by_user_endpoint(beat.endpoints.map(|all| all.into_iter().map(endpoint).collect()))
}

/// Shortens a detail that lists many topics. Java's client cannot read a string of more than 32,767 bytes.
fn cut(detail: &str) -> &str {
    &detail[..detail.floor_char_boundary(32_767)]
}

fn task_ids(tasks: &[Task], role: Role) -> Vec<TaskIds> {
    let lists = Task::by_subtopology(tasks, role).into_iter();
    lists
        .map(|(id, partitions)| TaskIds::default().with_subtopology_id(string(&id)).with_partitions(partitions))
        .collect()
}

fn endpoint(entry: EndpointPartitions) -> EndpointToPartitions {
    let topic = |(name, partitions): (Arc<str>, Vec<i32>)| {
        TopicPartition::default().with_topic(TopicName(string(&name))).with_partitions(partitions)
    };
    EndpointToPartitions::default()
        .with_user_endpoint(Endpoint::default().with_host(string(&entry.endpoint.host)).with_port(entry.endpoint.port))
        .with_active_partitions(entry.active.into_iter().map(topic).collect())
        .with_standby_partitions(entry.standby.into_iter().map(topic).collect())
}

fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
