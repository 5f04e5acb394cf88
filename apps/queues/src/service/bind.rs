//! Names queues in the key `queue.names` of their topics, also those that `queue create` has not set up.
//!
//! If a queue begins to read another topic, the brokers add its name there within 30 s. They add no name to a topic
//! whose guard is off.
//!
//! The brokers add a missing queue on behalf of the group's owner, who needs ALTER_CONFIGS on the topic. If the topic
//! has the queue's name, the user who configured the dead letters counts too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_cluster::calls::coordinator_partition;
use millrace_metadata::config::{QUEUE_NAMES, SHARE_TOPICS, derived, escape_queue_name, protects_jobs};
use millrace_metadata::membership::Feature;
use millrace_metadata::{
    CONSUMER_OFFSETS, Command, CommandResult, ConfigOperation, ConfigOperationKind, ConfigResource, ResourceChange,
    SetConfigs, Topic,
};
use millrace_services::caller::Caller;
use millrace_services::error::ServiceError;
use millrace_types::TopicPartition;

use super::describe::counts;

/// The time between two looks at a queue without a topic.
const PAUSE: Duration = Duration::from_secs(2);
/// A queue that has a topic rarely gets another, so only one of this many rounds looks at it.
const ROUNDS: usize = 15;

/// Whether `topic` names the group `id`.
pub(super) fn is_bound(topic: &Topic, id: &str) -> bool {
    topic.settings.queues.iter().any(|name| **name == *id)
}

/// The step that marks `key` as derived.
fn mark(key: &str) -> (String, ConfigOperationKind, Option<String>) {
    (derived::ENTRY.to_owned(), ConfigOperationKind::Set, Some(key.to_owned()))
}

/// Changes the list `key`, which stays derived unless a client has set it among the `old` values.
fn edit_list(
    old: Option<&BTreeMap<String, String>>,
    key: &str,
    kind: ConfigOperationKind,
    elements: String,
) -> ConfigOperation {
    let is_derived = old.is_none_or(|old| !derived::own(old).contains_key(key));
    let mut steps = vec![(key.to_owned(), kind, Some(elements))];
    steps.extend(is_derived.then(|| mark(key)));
    ConfigOperation::Incremental(steps)
}

/// Marks `key` as derived after a request in the name of the client has set it.
pub(super) async fn mark_derived(caller: &Caller, resource: ConfigResource, key: &str) -> Result<(), ServiceError> {
    let operation = ConfigOperation::Incremental(vec![mark(key)]);
    submit(caller, ResourceChange { resource, operation }).await
}

/// Appends `id` to the queues of `topic`, or subtracts it. This checks no permission.
pub(super) async fn edit(
    caller: &Caller,
    topic: &str,
    id: &str,
    kind: ConfigOperationKind,
) -> Result<(), ServiceError> {
    let image = caller.node.directory.image();
    let operation =
        edit_list(image.topic(topic).map(|it| &it.overrides), QUEUE_NAMES.name, kind, escape_queue_name(id));
    submit(caller, ResourceChange { resource: ConfigResource::Topic(topic.to_owned()), operation }).await?;
    caller.changed(format!("changed settings of topic {topic} for queue {id}: {QUEUE_NAMES}"));
    Ok(())
}

/// Adds the topics `names` to the settings of the queue `id`, where they outlast their deletion and that of the group.
/// This checks no permission.
pub(super) async fn note_topics(caller: &Caller, id: &str, names: BTreeSet<String>) -> Result<(), ServiceError> {
    let image = caller.node.directory.image();
    let known = image.group_configs().get(id).and_then(|own| SHARE_TOPICS.set_in(own));
    let is_standby = names.iter().any(|name| image.topic(name).is_some_and(|topic| topic.is_mirror()));
    let is_new = |name: &String| {
        image.topic(name).is_some_and(|topic| is_bound(topic, id))
            && known.as_ref().is_none_or(|all| !all.contains(name))
    };
    let new: Vec<String> = names.into_iter().filter(is_new).collect();
    if is_standby || new.is_empty() || !image.is_queue(id) {
        return Ok(());
    }
    let operation =
        edit_list(image.group_configs().get(id), SHARE_TOPICS.name, ConfigOperationKind::Append, new.join(","));
    submit(caller, ResourceChange { resource: ConfigResource::Group(id.to_owned()), operation }).await
}

async fn submit(caller: &Caller, change: ResourceChange) -> Result<(), ServiceError> {
    let resources = vec![change];
    let outcome = match caller.host.submit(Command::SetConfigs(SetConfigs { resources, validate_only: false })).await {
        CommandResult::SetConfigs(all) => all.into_iter().try_for_each(|(_, outcome)| outcome),
        CommandResult::Failed(error) => Err(error),
        _ => Ok(()),
    };
    outcome.map_err(ServiceError::of_membership)
}

/// Binds the topics of the queues that this broker coordinates.
pub(crate) async fn run(broker: Caller) {
    for round in (0..ROUNDS).cycle() {
        broker.host.sleep(PAUSE).await;
        for id in coordinated(&broker, round == 0) {
            let read = counts(&broker, &id).await.ok().flatten().unwrap_or_default();
            let read = BTreeSet::from_iter(read.iter().map(|it| it.partition.topic));
            let image = broker.node.directory.image();
            let names: BTreeSet<String> =
                read.iter().filter_map(|topic| image.topic_by_id(*topic)).map(|it| it.name.to_string()).collect();
            // A listed topic has jobs before any worker reads it.
            let listed = image.group_configs().get(id.as_str()).and_then(|own| SHARE_TOPICS.set_in(own));
            let all: BTreeSet<&String> = names.iter().chain(listed.iter().flatten()).collect();
            let topics: Vec<_> = all.into_iter().filter_map(|name| image.topic(name)).collect();
            for topic in topics {
                if !topic.is_mirror() && !is_bound(topic, &id) && image.may_bind(&id, &topic.name, &topic.overrides) {
                    let _a_later_round_repeats_it = edit(&broker, &topic.name, &id, ConfigOperationKind::Append).await;
                }
            }
            let _a_later_round_repeats_it = note_topics(&broker, &id, names).await;
        }
    }
}

fn coordinated(broker: &Caller, with_bound: bool) -> Vec<String> {
    let image = broker.node.directory.image();
    let Some(groups) = image.topic(CONSUMER_OFFSETS).filter(|_| image.membership().supports(Feature::SlowJobs)) else {
        return Vec::new();
    };
    let is_here = |id: &str| {
        let partition = coordinator_partition(id, groups.partition_count());
        let leader = partition.and_then(|at| broker.node.directory.leader(&TopicPartition::new(groups.id, at)));
        leader.is_some_and(|it| it.broker == broker.me())
    };
    let queues = image.group_configs().iter().filter(|(id, own)| protects_jobs(own) && is_here(id));
    let mut ids: Vec<_> = queues.map(|(id, _)| id.clone()).collect();
    if !with_bound && !ids.is_empty() {
        let names = image.unsorted_topics().flat_map(|topic| &topic.settings.queues);
        let bound: BTreeSet<&str> = names.map(|name| &**name).collect();
        ids.retain(|id| !bound.contains(id.as_str()));
    }
    ids
}
