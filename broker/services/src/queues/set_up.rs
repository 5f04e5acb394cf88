//! Sets up a queue with its topics and the settings of its group, or deletes it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use millrace_ask::{RetryBudget, text};
use millrace_metadata::Image;
use millrace_metadata::config::{
    DEAD_LETTER_COPY, DEAD_LETTER_PREFIX, DEAD_LETTER_TOPIC, DELIVERY_MODE, GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT,
    MAX_MESSAGE_BYTES, REMOTE_STORAGE_ENABLE, RETENTION_MS, SHARE_AUTO_OFFSET_RESET, SHARE_DELIVERY_COUNT_LIMIT,
    SHARE_ISOLATION_LEVEL, SHARE_ORDERING, SHARE_RETRY_BACKOFF_MS, TAKES_DEAD_LETTERS,
};
use millrace_node::dead_letters::{DeadLetterError, Envelope, is_allowed_name};
use millrace_node::group::JobCounts;
use millrace_protocol::crc32c;
use millrace_types::ErrorCode;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::describe::{Queue, counts, dead_letter_topic_name, describe_queue};
use crate::caller::Caller;
use crate::codec::topic_name;
use crate::configs::{alter_group, alter_topic};
use crate::error::{Reply, ServiceError, StatusCode};
use crate::groups::{delete_group, is_of_other_type, set_starts};

/// How long a new topic or a new coordinator may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A dead letter is not compressed, so it can be much larger than its record's batch.
const DEAD_LETTER_TOPIC_CONFIGS: [(&str, &str); 2] =
    [(MAX_MESSAGE_BYTES.name, "16777216"), (RETENTION_MS.name, "2592000000")];

/// A queue to create or to change. A setting that the group has already stays, unless it is named here.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NewQueue {
    /// The topic of the jobs; by default it has the name of the group. It is created if it is missing.
    pub topic: Option<String>,
    /// The number of partitions of a new topic; by default `num.partitions`.
    pub partitions: Option<i32>,
    /// Whether the jobs of one key run one after the other.
    pub ordered: bool,
    /// Whether the timestamp of a job is its due time.
    pub delayed: bool,
    /// Further settings of the group; `null` removes one.
    #[serde(deserialize_with = "crate::input::changes")]
    #[schema(value_type = BTreeMap<String, serde_json::Value>)]
    pub configs: BTreeMap<String, Option<String>>,
}

/// Creates the topic `name` unless it exists. An existing one gets only the first of `configs`.
async fn ensure_topic(
    caller: &Caller,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
    validate_only: bool,
) -> Result<(), ServiceError> {
    if caller.node.directory.image().topic(name).is_none() {
        let config = |(key, value): &(&str, &str)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let topic = CreatableTopic::default().with_name(topic_name(name)).with_num_partitions(partitions);
        let topics = vec![topic.with_replication_factor(-1).with_configs(configs.iter().map(config).collect())];
        let request = CreateTopicsRequest::default().with_topics(topics).with_validate_only(validate_only);
        let response = caller.call(&request.with_timeout_ms(10_000), 7).await?;
        let created =
            response.topics.first().ok_or_else(|| ServiceError::internal("the response has no topic".to_owned()))?;
        if created.error_code != ErrorCode::TopicAlreadyExists.code() {
            ServiceError::check(created.error_code, created.error_message.as_deref())
                .map_err(|error| error.with_line(&format!("The queue needs the new topic {name}.")))?;
            if !validate_only {
                caller.changed(format!("created topic {name}"));
            }
            return Ok(());
        }
    }
    let image = caller.node.directory.image();
    let has = |key: &str, value: &str| {
        image.topic(name).is_some_and(|it| it.overrides.get(key).is_some_and(|own| own == value))
    };
    match configs.first().filter(|(key, value)| !has(key, value)) {
        Some(_) if validate_only => caller.require(Operation::AlterConfigs, ResourceType::Topic, name),
        Some((key, value)) => {
            alter_topic(caller, name, BTreeMap::from([((*key).to_owned(), Some((*value).to_owned()))])).await
        }
        None => Ok(()),
    }
}

/// The changes of the group's settings.
fn settings(caller: &Caller, id: &str, wanted: &NewQueue) -> BTreeMap<String, Option<String>> {
    let image = caller.node.directory.image();
    let (layers, own) = (image.layers(), image.group_configs().get(id));
    let legal = |dead_letter: char| {
        if dead_letter.is_ascii_alphanumeric() || "._-".contains(dead_letter) { dead_letter } else { '_' }
    };
    let prefix = Some(layers.get(DEAD_LETTER_PREFIX)).filter(|prefix| !prefix.is_empty());
    let mut name: String = id.chars().map(legal).collect();
    if name != id {
        // Other ids could have the same legal form.
        name += &format!("-{:08x}", crc32c(id.as_bytes()));
    }
    let (usual, of_team) = (format!("{}{name}", prefix.as_deref().unwrap_or("dlq.")), format!("{name}.dlq"));
    let may_write = |name: &str| caller.may(Operation::Write, ResourceType::Topic, name);
    let is_of_team = !may_write(&usual) && may_write(&of_team) && is_allowed_name(&image, &of_team);
    let defaults = [
        (DEAD_LETTER_COPY.name, "true".to_owned()),
        (DEAD_LETTER_TOPIC.name, if is_of_team { of_team } else { usual }),
        (SHARE_AUTO_OFFSET_RESET.name, "earliest".to_owned()),
        (SHARE_DELIVERY_COUNT_LIMIT.name, layers.get(GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT).min(10).to_string()),
        (SHARE_ISOLATION_LEVEL.name, "read_committed".to_owned()),
        (SHARE_RETRY_BACKOFF_MS.name, "1000".to_owned()),
    ];
    let defaults = defaults.into_iter().filter(|(key, _)| own.is_none_or(|own| !own.contains_key(*key)));
    let ordered = wanted.ordered.then(|| (SHARE_ORDERING.name, "key".to_owned()));
    defaults.chain(ordered).map(|(key, value)| (key.to_owned(), Some(value))).chain(wanted.configs.clone()).collect()
}

/// Creates the missing parts of a queue. A repetition completes an attempt that has failed.
pub fn set_up(caller: Caller, id: String, wanted: NewQueue) -> Reply<'static, Queue> {
    Box::pin(async move {
        caller.require(Operation::AlterConfigs, ResourceType::Group, &id)?;
        caller.require(Operation::Describe, ResourceType::Group, &id)?;
        let read = counts(&caller, &id).await?;
        if read.is_none() && is_of_other_type(&caller, &id).await? {
            let text = format!("{id} is a consumer group; choose another id for the queue");
            return Err(ServiceError::new(StatusCode::CONFLICT, "GROUP_ID_NOT_FOUND", text));
        }
        let (read, image) = (read.unwrap_or_default(), caller.node.directory.image());
        let (name, mut changes) = (topic_of(&image, &id, &wanted, &read)?, settings(&caller, &id, &wanted));
        caller.require(Operation::Describe, ResourceType::Topic, &name)?;
        alter_group(&caller, &id, changes.clone(), true).await?;
        let named = changes.get(DEAD_LETTER_TOPIC.name).cloned();
        let kept = || dead_letter_topic_name(&image, &id).filter(|target| may_know(&caller, target));
        let target = named.unwrap_or_else(kept).filter(|it| !it.is_empty());
        let configs = match &target {
            Some(target) => check_target(&caller, &name, target).await?,
            None => Vec::new(),
        };
        let (scheduled, partitions) = ([(DELIVERY_MODE.name, "scheduled")], wanted.partitions.unwrap_or(-1));
        ensure_topic(&caller, &name, partitions, if wanted.delayed { &scheduled } else { &[] }, false).await?;
        if let Some(target) = target {
            ensure_topic(&caller, &target, 1, &configs, false).await?;
            if takes_over(&caller, &id, &name, &target) {
                changes.insert(DEAD_LETTER_TOPIC.name.to_owned(), Some(target));
            }
        }
        alter_group(&caller, &id, changes, false).await?;
        caller.changed(format!("set up queue {id} on topic {name}"));
        begin(&caller, &id, &name, &read).await?;
        describe_queue(caller, id).await
    })
}

/// Whether the caller may learn if the topic `name` exists.
fn may_know(caller: &Caller, name: &str) -> bool {
    let sufficient = [Operation::Describe, Operation::DescribeConfigs, Operation::Create];
    sufficient.into_iter().any(|operation| caller.may(operation, ResourceType::Topic, name))
        || caller.may(Operation::Create, ResourceType::Cluster, CLUSTER)
}

/// Checks the dead-letter topic `target` before anything is created, and returns its settings.
async fn check_target(
    caller: &Caller,
    jobs: &str,
    target: &str,
) -> Result<Vec<(&'static str, &'static str)>, ServiceError> {
    let image = caller.node.directory.image();
    if !may_know(caller, target) {
        let advice = format!("{target} is the dead-letter topic. {DEAD_LETTER_TOPIC} can name another one.");
        caller.require(Operation::Write, ResourceType::Topic, target).map_err(|error| error.with_line(&advice))?;
    }
    if !is_allowed_name(&image, target) || target == jobs {
        let prefix = image.layers().get(DEAD_LETTER_PREFIX);
        let text =
            format!("the dead-letter topic {target} must begin with '{prefix}', and must not be that of the jobs");
        return Err(ServiceError::bad(&text));
    }
    let mut configs = vec![(TAKES_DEAD_LETTERS.name, "true")];
    // A restore must not bring the jobs back without their dead letters.
    if image.topic(jobs).is_some_and(|jobs| REMOTE_STORAGE_ENABLE.is_true_in(&jobs.overrides)) {
        configs.push((REMOTE_STORAGE_ENABLE.name, "true"));
    }
    // The operator's rules for topics may forbid some of the preferred values.
    let [size, retention] = DEAD_LETTER_TOPIC_CONFIGS;
    for preferred in [vec![size, retention], vec![retention], vec![size]] {
        let all = [configs.clone(), preferred].concat();
        let outcome = ensure_topic(caller, target, 1, &all, true).await;
        if !outcome.as_ref().is_err_and(|it| it.status() == StatusCode::BAD_REQUEST) {
            return outcome.map(|()| all);
        }
    }
    ensure_topic(caller, target, 1, &configs, true).await?;
    Ok(configs)
}

/// Whether the caller must become the user of the dead letters, because they fail with the present one (queues Q2).
fn takes_over(caller: &Caller, id: &str, jobs: &str, target: &str) -> bool {
    let image = caller.node.directory.image();
    let envelope = image.topic(jobs).map(|jobs| Envelope::new(&image, id.into(), jobs, 0));
    matches!(envelope, Some(Err(DeadLetterError::Refused(_))))
        && caller.may(Operation::Read, ResourceType::Topic, jobs)
        && caller.may(Operation::Write, ResourceType::Topic, target)
}

/// Returns the topic of the jobs. The group has `read` these partitions so far.
fn topic_of(image: &Image, id: &str, wanted: &NewQueue, read: &[JobCounts]) -> Result<String, ServiceError> {
    let known: BTreeSet<&str> =
        read.iter().filter_map(|it| Some(&*image.topic_by_id(it.partition.topic)?.name)).collect();
    let name = match (&wanted.topic, known.first()) {
        (Some(name), _) => name,
        (None, Some(only)) if known.len() == 1 => *only,
        (None, Some(_)) if !known.contains(id) => {
            return Err(ServiceError::bad(&format!("{id} reads several topics; name one")));
        }
        (None, _) => id,
    };
    match image.topic(name).map(|topic| topic.partition_count()).zip(wanted.partitions) {
        Some((has, asked)) if has != asked => {
            Err(ServiceError::bad(&format!("topic {name} exists with {has} partition(s), not {asked}")))
        }
        _ => Ok(name.to_owned()),
    }
}

/// Gives the group start offsets in a topic that is new to it, so that its jobs are counted before a worker comes.
async fn begin(caller: &Caller, id: &str, name: &str, read: &[JobCounts]) -> Result<(), ServiceError> {
    let image = caller.node.directory.image();
    let reset = image.group_configs().get(id).and_then(|own| own.get(SHARE_AUTO_OFFSET_RESET.name));
    let may_read =
        caller.may(Operation::Read, ResourceType::Group, id) && caller.may(Operation::Read, ResourceType::Topic, name);
    let new = image.topic(name).filter(|topic| read.iter().all(|it| it.partition.topic != topic.id));
    let Some(topic) = new.filter(|_| may_read && reset.is_some_and(|it| it == "earliest")) else { return Ok(()) };
    let starts: Vec<_> = (0..topic.partition_count()).map(|at| (name, at, 0)).collect();
    let set = async || match set_starts(caller, id, &starts).await {
        // The group has workers, which will set the offsets.
        Err(error) if error.status() == StatusCode::CONFLICT => Ok(()),
        other => other,
    };
    RetryBudget::new(caller, TIMEOUT).read(set).await
}

/// Deletes the group of a queue without workers, and its settings. The topics stay.
pub fn delete_queue(caller: Caller, id: String) -> Reply<'static, ()> {
    Box::pin(async move {
        caller.require(Operation::AlterConfigs, ResourceType::Group, &id)?;
        describe_queue(caller.clone(), id.clone()).await?;
        // The group goes first. Without its settings, it would drop the jobs that it gives up.
        if counts(&caller, &id).await?.is_some() {
            delete_group(caller.clone(), id.clone()).await?;
        }
        let image = caller.node.directory.image();
        let keys = image.group_configs().get(&id).into_iter().flat_map(|own| own.keys());
        alter_group(&caller, &id, keys.map(|key| (key.clone(), None)).collect(), false).await
    })
}
