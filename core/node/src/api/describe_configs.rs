//! `DescribeConfigs` (key 32): every key of a resource with its value, source, synonyms and type.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{ApiKey, DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::config::{
    ADVERTISED_LISTENERS, DescribedKey, Key, Kind, describe_broker, describe_client_metrics, describe_cluster_default,
    describe_group, describe_topic,
};
use millrace_metadata::{ConfigResource, Endpoint, Image, ItemError, check_topic_name};
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, ErrorCode};

use super::access::Resource;
use super::answer::Source;
use super::config_resource::{BROKER_LOGGER, invalid, parse, protector};
use super::{Api, Context, Step, broker_loggers};
use crate::wire::{self, WireError};

/// The API `DescribeConfigs`.
pub(super) const API: Api = Api { key: ApiKey::DescribeConfigs, min: 1, advertised_min: 1, max: 4, handle };

/// The optional details that the client wants for each config key.
#[derive(Clone, Copy)]
struct DescribeOptions {
    version: i16,
    synonyms: bool,
    documentation: bool,
}

/// The approximate number of config keys per resource, used to estimate the size of a response.
///
/// A worker thread builds the response if it has at least `LARGE_RESPONSE_ITEMS` items. One config key takes about as
/// much space as one partition, so each key counts as one item.
const KEYS_PER_RESOURCE: usize = 32;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeConfigsRequest = wire::decode(body.clone(), cx.version)?;
    let resources = request.resources.iter().filter_map(|one| protector(one.resource_type, &one.resource_name));
    cx.audit_refusals(Operation::DescribeConfigs, resources);
    let size = request.resources.len().saturating_mul(KEYS_PER_RESOURCE);
    let has_loggers = request.resources.iter().any(|resource| resource.resource_type == BROKER_LOGGER);
    let source = if has_loggers { Source::Moment } else { Source::Directory };
    cx.answer(API.key, size, source, || Bytes::copy_from_slice(&body), move |cx| describe_all(cx, &request))
}

fn describe_all(cx: &Context<'_>, request: &DescribeConfigsRequest) -> DescribeConfigsResponse {
    let wanted = DescribeOptions {
        version: cx.version,
        synonyms: request.include_synonyms,
        documentation: request.include_documentation,
    };
    let image = cx.image();
    // Describe each resource only once. Otherwise repeating a resource would let a small request cause a huge response.
    let mut seen = BTreeSet::new();
    let mut results = Vec::new();
    for resource in &request.resources {
        if seen.insert((resource.resource_type, resource.resource_name.to_string())) {
            results.push(describe(cx, &image, resource, wanted));
        }
    }
    DescribeConfigsResponse::default().with_results(results)
}

fn describe(
    cx: &Context<'_>,
    image: &Image,
    resource: &DescribeConfigsResource,
    wanted: DescribeOptions,
) -> DescribeConfigsResult {
    let result = DescribeConfigsResult::default()
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone());
    let me = cx.settings.broker_id;
    let name = &resource.resource_name;
    let refused = protector(resource.resource_type, name).filter(|one| !cx.allows(Operation::DescribeConfigs, *one));
    let injected = protector(resource.resource_type, name).and_then(|one| cx.injected(one).err());
    let rows = if let Some(code) = refused.map(Resource::refusal).or(injected) {
        Err(ItemError::new(code, code.message()))
    } else if resource.resource_type == BROKER_LOGGER {
        broker_loggers::describe(&cx.shared.loggers, me, name)
    } else {
        let rows = parse(resource.resource_type, name).and_then(|resource| rows(image, me, &resource));
        let is_shown = |row: &DescribedKey| !cx.fidelity().hides(row.key.name);
        rows.map(|rows| rows.into_iter().filter(is_shown).map(|row| config(row, wanted)).collect())
    };
    let rows = match rows {
        Ok(rows) => rows,
        Err(ItemError { code, message }) => {
            return result.with_error_code(code.code()).with_error_message(Some(StrBytes::from_string(message)));
        }
    };
    let keys: Option<BTreeSet<&str>> = resource
        .configuration_keys
        .as_ref()
        .filter(|keys| !keys.is_empty())
        .map(|keys| keys.iter().map(|key| key.as_str()).collect());
    let configs =
        rows.into_iter().filter(|row| keys.as_ref().is_none_or(|keys| keys.contains(row.name.as_str()))).collect();
    result.with_error_message(None).with_configs(configs)
}

fn rows(image: &Image, broker: BrokerId, resource: &ConfigResource) -> Result<Vec<DescribedKey>, ItemError> {
    match resource {
        ConfigResource::Topic(name) => {
            check_topic_name(name).map_err(|text| ItemError::new(ErrorCode::InvalidTopicException, text))?;
            let code = ErrorCode::UnknownTopicOrPartition;
            let topic = image.topic(name).ok_or_else(|| ItemError::new(code, code.message()))?;
            Ok(describe_topic(&topic.overrides, &image.layers()))
        }
        ConfigResource::Broker(None) => Ok(describe_cluster_default(image.broker_configs())),
        ConfigResource::Broker(Some(id)) if *id == broker => Ok(own(image, broker)),
        ConfigResource::ClientMetrics(name) if name.is_empty() => {
            Err(invalid("Client metrics subscription name must not be empty".to_owned()))
        }
        ConfigResource::ClientMetrics(name) => {
            // As in Kafka, an unknown client metrics subscription is described with the default values.
            Ok(image
                .client_metrics()
                .get(name)
                .map_or_else(|| describe_client_metrics(&BTreeMap::new()), describe_client_metrics))
        }
        ConfigResource::Group(name) if name.is_empty() => Err(invalid("Group name must not be empty".to_owned())),
        ConfigResource::Group(name) => {
            let none = BTreeMap::new();
            Ok(describe_group(image.group_configs().get(name).unwrap_or(&none), &image.layers()))
        }
        // A broker cannot describe another broker, because each process knows only its own configuration.
        ConfigResource::Broker(Some(id)) => {
            Err(invalid(format!("Unexpected broker id, expected {broker} or empty string, but received {id}")))
        }
    }
}

/// Describes this broker's configuration. If `advertised.listeners` is not set, its value is filled in from the
/// endpoints that the broker registered.
fn own(image: &Image, broker: BrokerId) -> Vec<DescribedKey> {
    let mut rows = describe_broker(&image.layers());
    let advertised = rows.iter_mut().find(|row| row.key.name == ADVERTISED_LISTENERS.name);
    if let Some(row) = advertised.filter(|row| row.value.as_deref().is_none_or(str::is_empty)) {
        let endpoints = image.broker(broker).map(|broker| &broker.endpoints[..]).unwrap_or_default();
        let urls: Vec<String> = endpoints.iter().map(url).collect();
        let urls = urls.join(",");
        if let Some(first) = row.synonyms.first_mut() {
            first.value = Some(urls.clone());
        }
        row.value = Some(urls);
    }
    rows
}

/// Returns an endpoint in the format of `advertised.listeners`.
fn url(endpoint: &Endpoint) -> String {
    let Endpoint { listener, host, port } = endpoint;
    if host.contains(':') { format!("{listener}://[{host}]:{port}") } else { format!("{listener}://{host}:{port}") }
}

fn config(row: DescribedKey, wanted: DescribeOptions) -> DescribeConfigsResourceResult {
    let synonyms = if wanted.synonyms { row.synonyms } else { Vec::new() };
    let synonyms = synonyms
        .into_iter()
        .map(|synonym| {
            DescribeConfigsSynonym::default()
                .with_name(StrBytes::from_static_str(synonym.name))
                .with_value(synonym.value.map(StrBytes::from_string))
                .with_source(synonym.source as i8)
        })
        .collect();
    let result = DescribeConfigsResourceResult::default()
        .with_name(StrBytes::from_static_str(row.key.name))
        .with_value(row.value.map(StrBytes::from_string))
        .with_read_only(row.read_only)
        .with_config_source(row.source as i8)
        .with_is_sensitive(row.key.sensitive)
        .with_synonyms(synonyms);
    if wanted.version < 3 {
        return result;
    }
    // KIP-569 added type and documentation.
    let documentation = wanted.documentation.then(|| StrBytes::from_static_str(row.key.doc));
    result.with_config_type(type_number(row.key)).with_documentation(documentation)
}

/// Returns the number of a key's type in the protocol (KIP-569).
fn type_number(key: &Key) -> i8 {
    match key.kind {
        Kind::Boolean(_) => 1,
        Kind::Text(..) => 2,
        Kind::Int(_) | Kind::IntOrDefault(_) => 3,
        Kind::Short(_) => 4,
        Kind::Long(_) => 5,
        Kind::Ratio(_) | Kind::Rate(_) => 6,
        Kind::List(..) => 7,
    }
}

#[cfg(test)]
mod tests;
