//! The drill that switches tiering off and on (tiered storage B15).

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use millrace_types::ErrorCode;

use super::desk::{Desk, Line, Stop, is_among, only, succeeded};
use crate::workload::security::requests::text;

/// The resource type of a topic's configuration.
const TOPIC: i8 = 2;
const GIVE_UP: &[(&str, &str)] = &[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
const STOP_UPLOADS: &[(&str, &str)] =
    &[("remote.log.copy.disable", "true"), ("local.retention.ms", "-2"), ("local.retention.bytes", "-2")];

async fn alter(desk: &Desk, topic: &str, configs: &[(&str, impl AsRef<str>)]) -> Result<(), Stop> {
    let config = |key, value| AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default().with_resource_type(TOPIC).with_resource_name(text(topic));
    let resource = resource.with_configs(configs.iter().map(|(key, value)| config(key, value.as_ref())).collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = only(desk.ask(Line::Main, 1, &request).await?.responses)?;
    if is_among(response.error_code, &[ErrorCode::InvalidConfig]) {
        return Err(Stop::Violated("metadata", format!("a valid change is refused: {:?}", response.error_message)));
    }
    succeeded(response.error_code)
}

/// A topic gives up its folder or stops its uploads, and is tiered again a moment later.
pub(super) async fn toggle(desk: Desk) -> Result<(), Stop> {
    let own = desk.options.tiered.ok_or(Stop::Disturbed)?;
    let topics = &desk.options.topics;
    // A topic loses its remote records with its folder, and the copiers need all of the second topic.
    let has_copiers = desk.options.exactly_once.as_ref().is_some_and(|own| own.copiers > 0);
    let topic = &topics[usize::from(desk.below(4) > 0 && !has_copiers)];
    alter(&desk, topic.name, if desk.below(4) > 0 { GIVE_UP } else { STOP_UPLOADS }).await?;
    desk.sleep(desk.below(2) * desk.below(500)).await;
    alter(&desk, topic.name, &own.topic(topic.kind)).await
}
