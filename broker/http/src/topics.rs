//! Creates, describes and deletes topics.

use std::collections::BTreeMap;

use actix_web::http::header::LOCATION;
use actix_web::web::{Json, Path};
use actix_web::{HttpResponse, HttpResponseBuilder, delete, get, post};
use kafka_protocol::messages::DeleteTopicsRequest;
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use millrace_host::admin;
use millrace_services::codec::topic_name;
use millrace_services::configs::{self, ConfigValue};
use millrace_services::error::ErrorBody;
use millrace_services::input;
use millrace_services::partitions::metadata;
use millrace_services::topic_list::TopicSummary;
use millrace_services::undo::{Loss, UndoOutlook};
use millrace_types::acl::Operation;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::caller::Caller;
use super::error::ApiError;
use crate::parameters::Body;
use crate::route::{Route, RouteAccess};

/// The timeout of requests that change topics, in milliseconds.
pub(crate) const TIMEOUT_MS: i32 = 30_000;

/// A topic that was only validated.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct CheckedTopic {
    /// The topic's name.
    name: String,
    /// Number of partitions it would have.
    partitions: usize,
    /// Number of replicas of each partition.
    replication_factor: usize,
}

/// A topic.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TopicDescription {
    /// The fields that also appear in the list of topics.
    #[serde(flatten)]
    summary: TopicSummary,
    /// Whether its partitions are key-value stores.
    store: bool,
    /// Whether it is a read-only mirror of another cluster's topic.
    mirror: bool,
    /// Every setting, with the value in effect. Empty for a user without DESCRIBE_CONFIGS on the topic.
    configs: Vec<ConfigValue>,
}

/// A topic to create.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewTopic {
    /// The topic's name.
    name: String,
    /// Number of partitions; by default the broker's `num.partitions`.
    partitions: Option<i32>,
    /// Number of replicas; by default the broker's `default.replication.factor`.
    replication_factor: Option<i16>,
    /// The brokers of each partition, the preferred leader first, instead of `partitions` and `replication_factor`.
    replicas: Option<Vec<Vec<i32>>>,
    /// Settings that differ from the broker's.
    #[serde(default, deserialize_with = "input::settings")]
    #[schema(value_type = BTreeMap<String, serde_json::Value>)]
    configs: BTreeMap<String, String>,
    /// Only validate the topic, without creating it. The broker also takes the name `dry_run`.
    #[serde(default, alias = "dry_run")]
    validate_only: bool,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(create, RouteAccess::Login),
        Route::new(describe, RouteAccess::Topic(Operation::Describe)),
        Route::new(delete, RouteAccess::Topic(Operation::Delete)),
    ]
}

/// Creates a topic, or with `validate_only` only checks whether it can be created.
#[utoipa::path(tag = "topics", request_body = NewTopic,
    responses((status = 201, description = "The topic is created", body = TopicSummary,
            headers(("Location" = String, description = "The path of the topic"))),
        (status = 200, description = "The topic is valid, and was not created", body = CheckedTopic), (status = "default", body = ErrorBody)))]
#[post("/api/v1/topics")]
async fn create(caller: Caller, topic: Body<NewTopic>) -> Result<HttpResponse, ApiError> {
    let topic = topic.into_inner();
    let values = topic.configs.iter().map(|(key, value)| (key.as_str(), configs::plain(key, value.clone())));
    let replicas = topic.replication_factor.unwrap_or(-1);
    let mut request = admin::create_topic(&topic.name, topic.partitions.unwrap_or(-1), replicas, values)
        .with_timeout_ms(TIMEOUT_MS)
        .with_validate_only(topic.validate_only);
    if let Some(chosen) = &topic.replicas {
        if chosen.is_empty() || topic.partitions.is_some() || topic.replication_factor.is_some() {
            return Err(ApiError::bad(
                &"replicas: list each partition, and leave out `partitions` and `replication_factor`",
            ));
        }
        let assignment = |(number, brokers): (i32, &Vec<i32>)| {
            let brokers = brokers.iter().map(|id| (*id).into()).collect();
            CreatableReplicaAssignment::default().with_partition_index(number).with_broker_ids(brokers)
        };
        request.topics[0].assignments = (0..).zip(chosen).map(assignment).collect();
    }
    let response = caller.call(&request, 7).await?;
    let created = response.topics.first().ok_or_else(|| ApiError::bad(&"the broker's response has no topic"))?;
    ApiError::check(created.error_code, created.error_message.as_deref())?;
    let name = topic.name;
    let partitions = usize::try_from(created.num_partitions).unwrap_or(0);
    let replication_factor = usize::try_from(created.replication_factor).unwrap_or(0);
    Ok(if topic.validate_only {
        HttpResponse::Ok().json(CheckedTopic { name, partitions, replication_factor })
    } else {
        caller.changed(format!("created topic {name}"));
        let internal = false;
        let id = created.topic_id;
        let location = (LOCATION, format!("/api/v1/topics/{name}"));
        HttpResponse::Created().insert_header(location).json(TopicSummary {
            name,
            id,
            internal,
            partitions,
            replication_factor,
        })
    })
}

/// A topic with its settings.
#[utoipa::path(tag = "topics", params(("name", description = "The topic's name")),
    responses((status = 200, body = TopicDescription), (status = "default", body = ErrorBody)))]
#[get("/api/v1/topics/{name}")]
async fn describe(caller: Caller, name: Path<String>) -> Result<Json<TopicDescription>, ApiError> {
    let topic = metadata(&caller, &name).await?;
    let configs = configs::of_topic(&caller, &name).await?;
    let image = caller.node.directory.image();
    let settings = image.topic(&name).map(|topic| &topic.settings);
    let store = settings.is_some_and(|it| it.compact && it.conditional_bytes > Some(0));
    let mirror = image.topic(&name).is_some_and(|topic| topic.is_mirror());
    Ok(Json(TopicDescription { summary: summary(&topic), store, mirror, configs }))
}

/// Deletes a topic with its data. The header `Millrace-Undo` says whether and how that can be undone.
#[utoipa::path(tag = "topics", params(("name", description = "The topic's name")),
    responses((status = 204, headers(("Millrace-Undo" = String, description = "Whether and how to undo it"))),
        (status = "default", body = ErrorBody)))]
#[delete("/api/v1/topics/{name}")]
async fn delete(caller: Caller, name: Path<String>) -> Result<HttpResponse, ApiError> {
    let undo = caller.undo_outlook(&name, Loss::Topic, None).await;
    let topic = DeleteTopicState::default().with_name(Some(topic_name(&name)));
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    let response = caller.call(&request, 6).await?;
    for deleted in &response.responses {
        ApiError::check(deleted.error_code, deleted.error_message.as_deref())?;
    }
    caller.changed(format!("deleted topic {name}"));
    Ok(with_undo(HttpResponse::NoContent(), &caller, &name, Loss::Topic, undo).await.finish())
}

/// Adds the header `Millrace-Undo`. `undo` is from before the change, and a point may have come since.
pub(crate) async fn with_undo(
    mut response: HttpResponseBuilder,
    caller: &Caller,
    name: &str,
    loss: Loss,
    undo: Option<UndoOutlook>,
) -> HttpResponseBuilder {
    let Some(mut undo) = undo else { return response };
    if undo.folder.is_some() {
        let last = caller.undo_outlook(name, loss, undo.folder.clone()).await;
        undo = last.filter(|last| last.possible.is_some()).unwrap_or(undo);
    }
    response.insert_header(("millrace-undo", undo.message));
    response
}

fn summary(topic: &MetadataResponseTopic) -> TopicSummary {
    TopicSummary {
        name: topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default(),
        id: topic.topic_id,
        internal: topic.is_internal,
        partitions: topic.partitions.len(),
        replication_factor: topic.partitions.iter().map(|partition| partition.replica_nodes.len()).min().unwrap_or(0),
    }
}
