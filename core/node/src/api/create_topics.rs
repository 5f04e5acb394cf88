//! `CreateTopics` (key 19): the metadata core checks names and configuration, and places the replicas.

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::messages::{ApiKey, CreateTopicsRequest, CreateTopicsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::config::{derived, describe_topic};
use millrace_metadata::{Command, CommandResult, CreateTopics, CreatedTopic, Image, ItemError, NewTopic, Outcome};
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, ErrorCode};

use super::access::{Permissions, Resource};
use super::metadata_call::{self, error_of};
use super::refused_topics::RefusedTopics;
use super::{Api, Context, Step};
use crate::fidelity;
use crate::wire::{self, WireError};

/// The API `CreateTopics`.
pub(super) const API: Api = Api { key: ApiKey::CreateTopics, min: 2, advertised_min: 2, max: 7, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let mut request: CreateTopicsRequest = wire::decode(body, cx.version)?;
    let mut refused = RefusedTopics::default();
    let rights = cx.rights();
    request.topics.retain(|topic| !refused.injects(cx, &topic.name));
    request.topics.retain(|topic| refused.unless(cx.may_administer(Operation::Create, &topic.name), &topic.name));
    request
        .topics
        .retain(|topic| check_fidelity(cx, topic).map_err(|error| refused.refuse(&topic.name, error)).is_ok());
    let is_all_refused = request.topics.is_empty() && !refused.is_empty();
    let names: Vec<String> = request.topics.iter().map(|topic| topic.name.to_string()).collect();
    let command = Command::CreateTopics(CreateTopics {
        topics: request.topics.iter().map(new_topic).collect(),
        validate_only: request.validate_only,
    });
    let finish = move |cx: &Context<'_>, result| {
        let outcomes = match result {
            CommandResult::CreatedTopics(outcomes) => outcomes,
            other => {
                let error = error_of(other);
                names.into_iter().map(|name| (name, Err(error.clone()))).collect()
            }
        };
        let image = cx.image();
        let outcomes = outcomes.into_iter().chain(refused.outcomes());
        let topics = outcomes.map(|(name, outcome)| result_of(&image, &rights, cx.version, name, outcome)).collect();
        wire::encode_body(&CreateTopicsResponse::default().with_topics(topics), cx.version)
    };
    if is_all_refused {
        return finish(cx, CommandResult::CreatedTopics(Vec::new())).map(Step::Reply);
    }
    metadata_call::send_timed(cx, command, request.timeout_ms, Box::new(finish))
}

pub(super) fn check_fidelity(cx: &Context<'_>, topic: &CreatableTopic) -> Outcome<()> {
    if topic.replication_factor == -1 && topic.assignments.is_empty() {
        fidelity::warn_of_default_replicas(cx.fidelity(), &cx.image(), &topic.name);
    }
    for config in &topic.configs {
        fidelity::check_setting(cx.fidelity(), &config.name, config.value.as_deref())?;
    }
    Ok(())
}

pub(super) fn new_topic(topic: &CreatableTopic) -> NewTopic {
    let brokers = |ids: &[kafka_protocol::messages::BrokerId]| ids.iter().map(|id| BrokerId(id.0)).collect();
    NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic
            .assignments
            .iter()
            .map(|assignment| (assignment.partition_index, brokers(&assignment.broker_ids)))
            .collect(),
        configs: topic
            .configs
            .iter()
            .map(|config| (config.name.to_string(), config.value.as_ref().map(ToString::to_string)))
            // No client may hide settings. The metadata core refuses a key without a value.
            .map(|(key, value)| if key == derived::ENTRY { (key, None) } else { (key, value) })
            .collect(),
    }
}

fn result_of(
    image: &Image,
    rights: &Permissions,
    version: i16,
    name: String,
    outcome: Outcome<CreatedTopic>,
) -> CreatableTopicResult {
    let shows_configs = rights.allows(Operation::DescribeConfigs, Resource::Topic(&name));
    let result = CreatableTopicResult::default().with_name(TopicName(StrBytes::from_string(name)));
    let created = match outcome {
        Ok(created) => created,
        Err(ItemError { code, message }) => {
            return result.with_error_code(code.code()).with_error_message(Some(StrBytes::from_string(message)));
        }
    };
    // The response includes the topic's configuration from v5 (KIP-525) and its id from v7 (KIP-516).
    let result = result.with_error_message(None).with_topic_id(created.id.0);
    if version >= 5 && !shows_configs {
        return result.with_topic_config_error_code(ErrorCode::TopicAuthorizationFailed.code());
    }
    let configs = if version >= 5 { configs(image, &created) } else { Vec::new() };
    result
        .with_num_partitions(created.partitions)
        .with_replication_factor(created.replication_factor)
        .with_configs(Some(configs))
}

fn configs(image: &Image, created: &CreatedTopic) -> Vec<CreatableTopicConfigs> {
    let rows = describe_topic(&created.overrides, &image.layers());
    let config = |row: millrace_metadata::config::DescribedKey| {
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(row.key.name))
            .with_value(row.value.map(StrBytes::from_string))
            .with_read_only(row.read_only)
            .with_config_source(row.source as i8)
            .with_is_sensitive(row.key.sensitive)
    };
    rows.into_iter().filter(|row| !image.local().config.fidelity().hides(row.key.name)).map(config).collect()
}

#[cfg(test)]
mod tests;
