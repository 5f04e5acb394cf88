//! Changes the settings, the partitions and the replication factor of a topic, or previews that.

use actix_web::web::Path;
use actix_web::{HttpResponse, patch};
use kafka_protocol::messages::CreatePartitionsRequest;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use millrace_services::codec::topic_name;
use millrace_services::configs::{self, ConfigValue};
use millrace_services::error::ErrorBody;
use millrace_services::input;
use millrace_services::moves::MovesPreview;
use millrace_services::moving::set_replication_factor;
use millrace_services::undo::{Loss, ends_tiering};
use millrace_types::acl::{Operation, ResourceType};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::parameters::Body;
use crate::route::{Route, RouteAccess};
use crate::topics::{TIMEOUT_MS, with_undo};

/// A change of a topic. It needs `configs`, `partitions` or `replication_factor`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicChange {
    /// The settings by key: a value sets the key, `null` removes the topic's own value. Needs ALTER_CONFIGS.
    #[serde(default, deserialize_with = "input::optional_changes")]
    #[schema(value_type = Option<BTreeMap<String, serde_json::Value>>)]
    configs: Option<input::Changes>,
    /// The new number of partitions, which can only grow. Needs ALTER.
    partitions: Option<i32>,
    /// The new number of replicas of each partition. The moves go on after the response. Needs ALTER on the cluster.
    replication_factor: Option<u16>,
    /// Only check the change, and show it.
    #[serde(default, alias = "validate_only")]
    dry_run: bool,
}

/// The response to a change of a topic.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
enum ChangedTopic {
    /// Every setting, with the value in effect.
    Settings(Vec<ConfigValue>),
    /// The preview for `dry_run`.
    Preview(TopicPreview),
}

/// A valid change of a topic that was not made.
#[derive(Debug, Serialize, ToSchema)]
struct TopicPreview {
    /// The settings that the request names.
    configs: Vec<PreviewedSetting>,
    /// The number of partitions that it would add.
    new_partitions: i32,
    /// The moves of the present partitions for `replication_factor`.
    moves: MovesPreview,
}

/// A setting that a change names.
#[derive(Debug, Serialize, ToSchema)]
struct PreviewedSetting {
    /// The key.
    key: String,
    /// The value in effect; `null` for a user without DESCRIBE_CONFIGS on the topic.
    from: Option<String>,
    /// The new value, without its unit; `null` if the broker's value would apply.
    to: Option<String>,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(alter, RouteAccess::Login)]
}

/// Changes the settings of a topic, its number of partitions, or its replication factor.
#[utoipa::path(tag = "topics", params(("name", description = "The topic's name")),
    request_body = TopicChange,
    responses((status = 200, body = ChangedTopic,
        headers(("Millrace-Undo" = String, description = "Whether and how to undo it")),
        description = "If the end of tiering deletes records, the header `Millrace-Undo` says so, as for a deletion"),
        (status = "default", body = ErrorBody)))]
#[patch("/api/v1/topics/{name}")]
async fn alter(
    caller: Caller,
    name: Path<String>,
    change: Result<Body<TopicChange>, actix_web::Error>,
) -> Result<HttpResponse, actix_web::Error> {
    // As on every route, a missing permission is reported before a fault of the body.
    let keeps_settings = change.as_ref().is_ok_and(|change| {
        change.configs.is_none() && (change.partitions.is_some() || change.replication_factor.is_some())
    });
    if !keeps_settings {
        caller.require(Operation::AlterConfigs, ResourceType::Topic, &name).map_err(ApiError)?;
    }
    let change = change?.into_inner();
    // A part that will be refused must not leave another part changed.
    let moves = check(&caller, &name, &change).await?;
    let mut undo = None;
    if change.configs.iter().flatten().any(|(key, value)| ends_tiering(key, value.as_deref())) {
        undo = caller.undo_outlook(&name, Loss::RemoteRecords, None).await;
    }
    let body = if change.dry_run {
        ChangedTopic::Preview(preview(&caller, &name, change, moves).await?)
    } else {
        ChangedTopic::Settings(apply(&caller, &name, change).await?)
    };
    Ok(with_undo(HttpResponse::Ok(), &caller, &name, Loss::RemoteRecords, undo).await.json(body))
}

/// Checks the partitions and the replication factor. Returns the moves.
async fn check(caller: &Caller, name: &str, change: &TopicChange) -> Result<MovesPreview, ApiError> {
    if change.configs.is_none() && change.partitions.is_none() && change.replication_factor.is_none() {
        return Err(ApiError::bad(&"the request needs `configs`, `partitions` or `replication_factor`"));
    }
    if let Some(count) = change.partitions {
        caller.require(Operation::Alter, ResourceType::Topic, name)?;
        grow(caller, name, count, true).await?;
    }
    let Some(factor) = change.replication_factor else { return Ok(MovesPreview::default()) };
    Ok(set_replication_factor(caller, name, factor, true).await?.unwrap_or_default())
}

async fn preview(
    caller: &Caller,
    name: &str,
    change: TopicChange,
    moves: MovesPreview,
) -> Result<TopicPreview, ApiError> {
    if let Some(settings) = &change.configs {
        configs::alter_topic(caller, name, settings.clone(), true).await?;
    }
    let present = configs::of_topic(caller, name).await?;
    let previewed = |(key, to): (String, Option<String>)| PreviewedSetting {
        from: present.iter().find(|setting| setting.key == key).and_then(|setting| setting.value.clone()),
        to: to.map(|value| configs::plain(&key, value).to_string()),
        key,
    };
    let count = caller.node.directory.image().topic(name).map(|topic| topic.partition_count());
    Ok(TopicPreview {
        configs: change.configs.into_iter().flatten().map(previewed).collect(),
        new_partitions: change.partitions.zip(count).map_or(0, |(wanted, count)| wanted - count),
        moves,
    })
}

async fn apply(caller: &Caller, name: &str, change: TopicChange) -> Result<Vec<ConfigValue>, ApiError> {
    if let Some(settings) = change.configs {
        let keys = settings.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        configs::alter_topic(caller, name, settings, false).await?;
        caller.changed(format!("changed settings of topic {name}: {keys}"));
    }
    if let Some(count) = change.partitions {
        grow(caller, name, count, false).await?;
        caller.changed(format!("gave topic {name} {count} partitions"));
    }
    if let Some(factor) = change.replication_factor {
        set_replication_factor(caller, name, factor, false).await?;
    }
    Ok(configs::of_topic(caller, name).await?)
}

/// Raises the number of a topic's partitions to `count`. The present number is no error, so a request can be repeated.
async fn grow(caller: &Caller, name: &str, count: i32, validate_only: bool) -> Result<(), ApiError> {
    if caller.node.directory.image().topic(name).is_some_and(|topic| topic.partition_count() == count) {
        return Ok(());
    }
    let topic = CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(count).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    let response = caller.call(&request.with_validate_only(validate_only), 3).await?;
    response.results.iter().try_for_each(|result| ApiError::check(result.error_code, result.error_message.as_deref()))
}
