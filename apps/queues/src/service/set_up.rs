//! Sets up a queue with its topics and the settings of its group, or deletes it.
//!
//! If share consumers have started first, their plain share group becomes the queue. Its offsets never move back, since
//! finished jobs would run again. The dead-letter topic gets a retention of 30 days, unless a topic rule forbids that.
//!
//! - A *guard* is a setting that makes the brokers refuse changes which would drop jobs or break their order. The topic
//!   has `queue.guard.enable`, and the group has `share.guard.enable`. A forced change switches the guard off for a
//!   moment.
//! - To *bind* a topic is to add the queue to its setting `queue.names`, so that retention spares unfinished jobs.
//!
//! Both exist only once the cluster supports `Feature::SlowJobs`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_host::{EARLIEST, RetryBudget, admin};
use millrace_metadata::config::{
    CLEANUP_POLICY, DEAD_LETTER_COPY, DEAD_LETTER_PREFIX, DEAD_LETTER_TOPIC, DELIVERY_MODE,
    GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT, MAX_MESSAGE_BYTES, QUEUE_GUARD_ENABLE, QUEUE_NAMES, REMOTE_STORAGE_ENABLE,
    RETENTION_BYTES, RETENTION_MS, SHARE_AUTO_OFFSET_RESET, SHARE_DELIVERY_COUNT_LIMIT, SHARE_GUARD_ENABLE,
    SHARE_ISOLATION_LEVEL, SHARE_ORDERING, SHARE_RETRY_BACKOFF_MS, SHARE_TOPICS, TAKES_DEAD_LETTERS, derived,
    escape_queue_name, topic_key,
};
use millrace_metadata::membership::Feature;
use millrace_metadata::{ConfigOperationKind, ConfigResource, Image};
use millrace_node::apps::queues::dead_letters::{DeadLetterError, Envelope, is_allowed_name};
use millrace_node::group::JobCounts;
use millrace_pools::Kind;
use millrace_protocol::crc32c;
use millrace_services::caller::Caller;
use millrace_services::configs::{alter_group, alter_topic, plain};
use millrace_services::error::{Reply, ServiceError, StatusCode};
use millrace_services::groups::{delete_group, is_of_other_type, set_starts};
use millrace_services::offsets::{Partitions, offsets};
use millrace_types::ErrorCode;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use millrace_types::shell::fill;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::bind::{self, is_bound};
use super::describe::{Queue, counts, dead_letter_topic_name, describe_queue};
use super::stalls;

/// How long a new topic or a new coordinator may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A dead letter is not compressed, so it can be much larger than its record's batch. The brokers' limit by size
/// must not undercut the 30 days.
const DEAD_LETTER_TOPIC_CONFIGS: [(&str, &str); 3] =
    [(RETENTION_BYTES.name, "-1"), (MAX_MESSAGE_BYTES.name, "16777216"), (RETENTION_MS.name, "2592000000")];

const COMPACTED: &str = "is compacted, which drops each job whose key has a later one";

/// The keys to set, and without a value those to remove.
type Changes = BTreeMap<String, Option<String>>;

fn set(key: &str, value: &str) -> (String, Option<String>) {
    (key.to_owned(), Some(value.to_owned()))
}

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
    /// Whether to make a change although it drops jobs or breaks their order.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Further settings of the group, or of the topic of the jobs; `null` removes one.
    #[serde(deserialize_with = "millrace_services::input::changes")]
    #[schema(value_type = BTreeMap<String, serde_json::Value>)]
    pub configs: BTreeMap<String, Option<String>>,
}

/// The options of the deletion of a queue.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
pub struct QueueDeletion {
    /// Deletes the queue although it has unfinished jobs.
    #[serde(default)]
    force: bool,
}

/// Creates the topic `name`. Returns false if it exists.
async fn create_topic(
    caller: &Caller,
    name: &str,
    partitions: i32,
    configs: &Changes,
    validate_only: bool,
) -> Result<bool, ServiceError> {
    if caller.node.directory.image().topic(name).is_some() {
        return Ok(false);
    }
    let values = configs.iter().filter_map(|(key, value)| Some((key.as_str(), plain(key, value.clone()?))));
    let request = admin::create_topic(name, partitions, -1, values).with_validate_only(validate_only);
    let response = caller.call(&request.with_timeout_ms(10_000), 7).await?;
    let created =
        response.topics.first().ok_or_else(|| ServiceError::internal("the response has no topic".to_owned()))?;
    if created.error_code == ErrorCode::TopicAlreadyExists.code() {
        return Ok(false);
    }
    ServiceError::check(created.error_code, created.error_message.as_deref())
        .map_err(|error| error.with_line(&format!("The queue needs the new topic {name}.")))?;
    if !validate_only {
        caller.changed(format!("created topic {name}"));
    }
    Ok(true)
}

/// With `force`, adds to `changes` that the setting `guard` is false, and returns the changes to make afterwards.
/// Those give the guard the value that `changes` had for it, or else its `old` one. Without `force`, returns `None`.
fn switch_guard_off(
    guard: &str,
    force: bool,
    old: Option<&BTreeMap<String, String>>,
    changes: &mut Changes,
) -> Option<Changes> {
    force.then(|| {
        let wanted = changes.insert(guard.to_owned(), Some("false".to_owned()));
        Changes::from([(guard.to_owned(), wanted.unwrap_or_else(|| old?.get(guard).cloned()))])
    })
}

/// Adds to the refusal of a guard that the commands of queues have a shorter way.
fn name_force(error: ServiceError) -> ServiceError {
    if error.message().contains(".guard.enable=false") { error.with_line("--force does that for you.") } else { error }
}

/// Makes those `changes` that the topic `name` lacks. If there are none, it needs no permission.
async fn configure_topic(caller: &Caller, name: &str, mut changes: Changes, force: bool) -> Result<(), ServiceError> {
    let image = caller.node.directory.image();
    let old = image.topic(name).map(|topic| &topic.overrides);
    changes.retain(|key, value| old.and_then(|old| old.get(key)) != value.as_ref());
    if changes.is_empty() {
        return Ok(());
    }
    let reset_guard = switch_guard_off(QUEUE_GUARD_ENABLE.name, force, old, &mut changes);
    for changes in [changes].into_iter().chain(reset_guard) {
        alter_topic(caller, name, changes, false).await.map_err(name_force)?;
    }
    Ok(())
}

/// Creates or changes the topic of the jobs, and binds it if the caller may configure it.
async fn set_up_topic(caller: &Caller, id: &str, name: &str, wanted: &NewQueue) -> Result<(), ServiceError> {
    let image = caller.node.directory.image();
    let supports_binding = image.membership().supports(Feature::SlowJobs);
    let mut changes = Changes::from_iter(wanted.delayed.then(|| set(DELIVERY_MODE.name, "scheduled")));
    changes.extend(wanted.configs.clone().into_iter().filter(|(key, _)| topic_key(key).is_some()));
    let mut all = changes.clone();
    all.extend(supports_binding.then(|| set(QUEUE_NAMES.name, &escape_queue_name(id))));
    if create_topic(caller, name, wanted.partitions.unwrap_or(-1), &all, false).await? {
        let topic = ConfigResource::Topic(name.to_owned());
        return if supports_binding { bind::mark_derived(caller, topic, QUEUE_NAMES.name).await } else { Ok(()) };
    }
    // A cluster without binding has no guard to switch off either.
    configure_topic(caller, name, changes, wanted.force && supports_binding).await?;
    let is_settled = image.topic(name).is_some_and(|topic| topic.is_mirror() || is_bound(topic, id));
    if supports_binding && !is_settled && caller.may(Operation::AlterConfigs, ResourceType::Topic, name) {
        bind::edit(caller, name, id, ConfigOperationKind::Append).await?;
    }
    Ok(())
}

/// The changes of the group's settings.
fn settings(caller: &Caller, id: &str, wanted: &NewQueue) -> Changes {
    let image = caller.node.directory.image();
    let layers = image.layers();
    let own = image.group_configs().get(id);
    // The dead-letter topic is named after the group, whose id may have characters that a topic's name must not have.
    let legal = |character: char| {
        if character.is_ascii_alphanumeric() || "._-".contains(character) { character } else { '_' }
    };
    let prefix = Some(layers.get(DEAD_LETTER_PREFIX)).filter(|prefix| !prefix.is_empty());
    let mut name: String = id.chars().map(legal).collect();
    if name != id {
        // Other ids could have the same legal form.
        name += &format!("-{:08x}", crc32c(id.as_bytes()));
    }
    let usual = format!("{}{name}", prefix.as_deref().unwrap_or("dlq."));
    let of_team = format!("{name}.dlq");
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
    // A queue keeps the isolation level for which its jobs were sent.
    let defaults = defaults.filter(|(key, _)| *key != SHARE_ISOLATION_LEVEL.name || !image.is_queue(id));
    let ordered = wanted.ordered.then(|| (SHARE_ORDERING.name, "key".to_owned()));
    let named = wanted.configs.clone().into_iter().filter(|(key, _)| topic_key(key).is_none());
    defaults.chain(ordered).map(|(key, value)| (key.to_owned(), Some(value))).chain(named).collect()
}

/// Creates the missing parts of a queue. A repetition completes an attempt that has failed.
pub fn set_up(caller: Caller, id: String, wanted: NewQueue) -> Reply<'static, Queue> {
    Box::pin(async move {
        caller.require(Operation::AlterConfigs, ResourceType::Group, &id)?;
        caller.require(Operation::Describe, ResourceType::Group, &id)?;
        // The job counts of each partition that the group has read so far, or `None` if there is no such share group.
        let counts_before = counts(&caller, &id).await?;
        if counts_before.is_none() && is_of_other_type(&caller, &id).await? {
            let text = format!("{id} is a consumer group; choose another id for the queue");
            return Err(ServiceError::new(StatusCode::CONFLICT, "GROUP_ID_NOT_FOUND", text));
        }
        let counts_before = counts_before.unwrap_or_default();
        let image = caller.node.directory.image();
        let name = topic_of(&image, &id, &wanted, &counts_before)?;
        let mut changes = settings(&caller, &id, &wanted);
        caller.require(Operation::Describe, ResourceType::Topic, &name)?;
        check_order(&image, &id, &name, &wanted)?;
        let force = wanted.force && image.membership().supports(Feature::SlowJobs);
        let reset_guard =
            switch_guard_off(SHARE_GUARD_ENABLE.name, force, image.group_configs().get(&id), &mut changes);
        // The group's settings and the dead-letter topic, `target`, are only validated at first. Nothing changes yet.
        alter_group(&caller, &id, changes.clone(), true).await.map_err(name_force)?;
        let named = changes.get(DEAD_LETTER_TOPIC.name).cloned();
        let kept = || dead_letter_topic_name(&image, &id).filter(|target| may_know(&caller, target));
        let target = named.unwrap_or_else(kept).filter(|it| !it.is_empty());
        let mut target_needs = Changes::from([set(TAKES_DEAD_LETTERS.name, "true")]);
        // A restore must not bring the jobs back without their dead letters.
        let tiers = wanted.value(REMOTE_STORAGE_ENABLE.name).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        target_needs.extend(tiers.then(|| set(REMOTE_STORAGE_ENABLE.name, "true")));
        let new_target_configs = match &target {
            Some(target) => check_target(&caller, &name, target, target_needs.clone()).await?,
            None => Changes::new(),
        };
        // The changes follow in this order: the topic of the jobs, the dead-letter topic, the group's settings.
        set_up_topic(&caller, &id, &name, &wanted).await?;
        if let Some(target) = target {
            if !create_topic(&caller, &target, 1, &new_target_configs, false).await? {
                configure_topic(&caller, &target, target_needs, false).await?;
            }
            if takes_over(&caller, &id, &name, &target) {
                changes.insert(DEAD_LETTER_TOPIC.name.to_owned(), Some(target));
            }
        }
        for changes in [changes].into_iter().chain(reset_guard) {
            alter_group(&caller, &id, changes, false).await?;
        }
        caller.changed(format!("set up queue {id} on topic {name}"));
        begin(&caller, &id, &name, &counts_before).await?;
        // The group's setting `share.topics` lists the topics of the queue.
        let mut names = BTreeSet::from([name.clone()]);
        names.extend(
            counts_before.iter().filter_map(|it| image.topic_by_id(it.partition.topic)).map(|it| it.name.to_string()),
        );
        let _the_brokers_repeat_it = bind::note_topics(&caller, &id, names).await;
        let mut queue = describe_queue(caller.clone(), id).await?;
        let warnings = warnings(&caller, &image, &queue, &name, &counts_before).await;
        queue.problems.extend(warnings);
        Ok(queue)
    })
}

impl NewQueue {
    fn value(&self, key: &str) -> Option<&str> {
        self.configs.get(key)?.as_deref()
    }
}

fn is_ordered(image: &Image, id: &str) -> bool {
    image.group_configs().get(id).and_then(|own| own.get(SHARE_ORDERING.name)).is_some_and(|it| it == "key")
}

/// Refuses to begin an order by key in a compacted topic, which keeps only the last job of each key.
fn check_order(image: &Image, id: &str, name: &str, wanted: &NewQueue) -> Result<(), ServiceError> {
    let begins = !is_ordered(image, id) && wanted.value(SHARE_ORDERING.name).map_or(wanted.ordered, |it| it == "key");
    let compacts = image.topic(name).is_some_and(|topic| topic.settings.compact);
    if begins && !wanted.force && wanted.value(CLEANUP_POLICY.name).map_or(compacts, |it| it.contains("compact")) {
        return Err(ServiceError::bad(&format!("topic {name} {COMPACTED}; choose another topic, or add --force")));
    }
    Ok(())
}

/// The surprises of a set-up on the topic `name`. `before` is the metadata before the set-up, and `read` has the job
/// counts of the partitions that the group had read until then.
async fn warnings(caller: &Caller, before: &Image, queue: &Queue, name: &str, read: &[JobCounts]) -> Vec<String> {
    let image = caller.node.directory.image();
    let id = queue.id.as_str();
    let Some(topic) = image.topic(name) else { return Vec::new() };
    let mut found = Vec::from_iter(topic.settings.compact.then(|| format!("Topic {name} {COMPACTED}.")));
    let is_described = queue.partitions.iter().any(|it| it.topic == name);
    if image.membership().supports(Feature::SlowJobs) && !is_bound(topic, id) && !is_described {
        found.push(format!(
            "Retention can delete unfinished jobs, since {QUEUE_NAMES} of topic {name} lacks the queue. Run `millrace \
             queue alter GROUP --topic TOPIC` as a user who may configure the topic."
        ));
    }
    let takes_all = |image: &Image| {
        let reset = image.group_configs().get(id).and_then(|own| own.get(SHARE_AUTO_OFFSET_RESET.name));
        reset.is_some_and(|it| it == "earliest")
    };
    let read: Vec<_> = read.iter().filter(|it| it.partition.topic == topic.id).collect();
    let waiting: i64 = queue.partitions.iter().filter(|it| it.topic == name).filter_map(|it| it.jobs.waiting).sum();
    if read.is_empty() && waiting > 0 {
        found.push(format!(
            "The {waiting} record(s) in topic {name} will run as jobs, also those that a deleted queue has finished. \
             `millrace queue purge GROUP` removes them."
        ));
    }
    if topic.settings.is_scheduled && is_ordered(&image, id) && (read.is_empty() || !is_ordered(before, id)) {
        // Records that no broker has read count as waiting, but may be delayed.
        let delayed: i64 = queue.partitions.iter().filter(|it| it.topic == name).map(|it| it.jobs.delayed).sum();
        found.extend(stalls::crowded(name, waiting + delayed, caller.node.pools.get(Kind::Delayed).size()));
    }
    if !read.is_empty() && takes_all(&image) && !takes_all(before) {
        let wanted = Partitions::from([(name.to_owned(), (0..topic.partition_count()).collect())]);
        let firsts = offsets(caller, &wanted, EARLIEST).await;
        let first = |at: i32| firsts.get(&(name.to_owned(), at)).copied().unwrap_or(0);
        let passed: i64 = read.iter().map(|it| (it.start - first(it.partition.partition)).max(0)).sum();
        if passed > 0 {
            found.push(format!(
                "Workers began before {SHARE_AUTO_OFFSET_RESET} was earliest, so up to {passed} job(s) in topic {name} \
                 were skipped and will never run. To run them, and the finished ones again, stop the workers and run \
                 `millrace group reset-offsets GROUP --topic TOPIC --to-earliest`."
            ));
        }
    }
    found.iter().map(|text| fill(text, &[("GROUP", id), ("TOPIC", name)])).collect()
}

/// Whether the caller may learn if the topic `name` exists.
fn may_know(caller: &Caller, name: &str) -> bool {
    let sufficient = [Operation::Describe, Operation::DescribeConfigs, Operation::Create];
    sufficient.into_iter().any(|operation| caller.may(operation, ResourceType::Topic, name))
        || caller.may(Operation::Create, ResourceType::Cluster, CLUSTER)
}

/// Checks the dead-letter topic `target` before anything is created, and completes the `configs` of a new one.
async fn check_target(
    caller: &Caller,
    jobs: &str,
    target: &str,
    mut configs: Changes,
) -> Result<Changes, ServiceError> {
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
    if let Some(topic) = image.topic(target) {
        if configs.iter().any(|(key, value)| topic.overrides.get(key) != value.as_ref()) {
            caller.require(Operation::AlterConfigs, ResourceType::Topic, target)?;
        }
        return Ok(configs);
    }
    if image.topic(jobs).is_some_and(|jobs| jobs.is_tiered()) {
        configs.extend([set(REMOTE_STORAGE_ENABLE.name, "true")]);
    }
    // The operator's rules for topics may forbid some of the preferred values. Each bit stands for one.
    for bits in (1..1_u8 << DEAD_LETTER_TOPIC_CONFIGS.len()).rev() {
        let preferred = DEAD_LETTER_TOPIC_CONFIGS.iter().enumerate().filter(|(at, _)| bits & (1 << *at) != 0);
        let mut all = configs.clone();
        all.extend(preferred.map(|(_, (key, value))| set(key, value)));
        let outcome = create_topic(caller, target, 1, &all, true).await;
        if !outcome.as_ref().is_err_and(|it| it.status() == StatusCode::BAD_REQUEST) {
            return outcome.map(|_| all);
        }
    }
    create_topic(caller, target, 1, &configs, true).await?;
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
    let read = read.iter().filter_map(|it| image.topic_by_id(it.partition.topic));
    let known: BTreeSet<&str> = read.chain(image.queue_topics(id)).map(|topic| &*topic.name).collect();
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
pub fn delete_queue(caller: Caller, id: String, options: QueueDeletion) -> Reply<'static, ()> {
    Box::pin(async move {
        caller.require(Operation::AlterConfigs, ResourceType::Group, &id)?;
        describe_queue(caller.clone(), id.clone()).await?;
        let exists = counts(&caller, &id).await?.is_some();
        let image = caller.node.directory.image();
        let own = image.group_configs().get(&id);
        let mut removal: Changes = own.into_iter().flat_map(derived::own).map(|(key, _)| (key, None)).collect();
        if exists {
            caller.require(Operation::Delete, ResourceType::Group, &id)?;
        }
        if !options.force {
            alter_group(&caller, &id, removal.clone(), true).await.map_err(name_force)?;
        }
        // Once the group is gone, the guard would take all records for unfinished jobs, and refuse the removal of the
        // settings. So `preparation` switches it off first. `rollback` undoes that if the group cannot be deleted.
        let mut preparation = Changes::new();
        let is_guarded = image.is_queue(&id) && image.membership().supports(Feature::SlowJobs);
        let mut rollback = switch_guard_off(SHARE_GUARD_ENABLE.name, is_guarded, own, &mut preparation);
        if let Some(rollback) = &mut rollback {
            // Without topics, no HTTP worker brings the group back.
            preparation.insert(SHARE_TOPICS.name.to_owned(), Some(String::new()));
            rollback.insert(SHARE_TOPICS.name.to_owned(), own.and_then(|own| own.get(SHARE_TOPICS.name)).cloned());
        }
        removal.extend(preparation.keys().map(|key| (key.clone(), None)));
        alter_group(&caller, &id, preparation, false).await?;
        // The group goes first. Without its settings, it would drop the jobs that it gives up.
        if exists && let Err(error) = delete_group(caller.clone(), id.clone()).await {
            alter_group(&caller, &id, rollback.unwrap_or_default(), false).await?;
            if own.is_some_and(|own| derived::keys(own).contains(SHARE_TOPICS.name)) {
                bind::mark_derived(&caller, ConfigResource::Group(id.clone()), SHARE_TOPICS.name).await?;
            }
            return Err(error);
        }
        alter_group(&caller, &id, removal, false).await?;
        for topic in image.queue_topics(&id) {
            let _a_name_without_a_queue_pins_nothing =
                bind::edit(&caller, &topic.name, &id, ConfigOperationKind::Subtract).await;
        }
        Ok(())
    })
}
