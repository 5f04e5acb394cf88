//! Reads the settings that are in effect for a topic back from its cluster.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_client_quotas_response::EntryData;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeConfigsRequest};
use millrace_kit::text;

use super::Cluster;
use super::cluster::check_code;
use super::versions::DESCRIBE_CONFIGS;
use crate::error::BenchError;

/// Settings by name. Names with a dot are the keys of the topic's configuration, unless they begin with [`OF_BROKER`].
pub type Settings = BTreeMap<String, String>;

/// Stands in for the keys of the configuration if the cluster does not tell them.
pub const UNKNOWN: &str = "topic configuration";

/// Begins the name of a key that is set on a broker. A key that is missing has its default.
pub const OF_BROKER: &str = "broker's ";
/// Stands in for those keys if the cluster does not tell them.
pub const BROKER_UNKNOWN: &str = "broker configuration";
/// The name of the cluster's quotas.
pub const QUOTAS: &str = "quotas";
/// The value of a setting that the cluster does not tell.
pub const NOT_TOLD: &str = "unknown";

/// The resource types of DescribeConfigs, and the source of a default value.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const DEFAULT_CONFIG: i8 = 5;
/// Parts of the keys that identify a broker, in which any two clusters differ.
const IDENTITY: [&str; 8] =
    ["listener", ".dir", ".id", "cluster.join", "controller.", "process.roles", "ssl.", "sasl."];
const QUOTAS_SHOWN: usize = 10;

/// Returns the size of the cluster, its quotas, the layout and the configuration of `topic`, the keys that are set on
/// the first broker, and the protection of the connections.
pub fn read(bootstrap: &str, topic: &str) -> Result<Settings, BenchError> {
    let mut cluster = Cluster::open(bootstrap)?;
    let response = cluster.metadata(topic)?;
    let partitions = || response.topics.iter().flat_map(|topic| &topic.partitions);
    let counts = [
        ("brokers", response.brokers.len()),
        ("partitions", partitions().count()),
        ("replicas", partitions().map(|one| one.replica_nodes.len()).min().unwrap_or(0)),
        ("in-sync replicas", partitions().map(|one| one.isr_nodes.len()).min().unwrap_or(0)),
    ];
    let security = crate::security::settings();
    let is_local =
        |host: &str| host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let switches = [
        ("TLS", security.tls.is_some()),
        ("login", security.credentials.is_some()),
        ("loopback", response.brokers.iter().all(|broker| is_local(&broker.host))),
    ];
    let mut settings = configuration(&mut cluster, TOPIC, topic)
        .unwrap_or_else(|error| Settings::from([(UNKNOWN.to_owned(), format!("{NOT_TOLD} ({error})"))]));
    let first = response.brokers.iter().min_by_key(|broker| broker.node_id);
    let of_broker = first.and_then(|broker| set_on(broker).ok());
    settings.extend(of_broker.unwrap_or_else(|| Settings::from([(BROKER_UNKNOWN.to_owned(), NOT_TOLD.to_owned())])));
    settings.insert(QUOTAS.to_owned(), quotas(&mut cluster).unwrap_or_else(|_| NOT_TOLD.to_owned()));
    settings.extend(counts.map(|(name, count)| (name.to_owned(), count.to_string())));
    settings.extend(switches.map(|(name, is_on)| (name.to_owned(), is_on.to_string())));
    Ok(settings)
}

/// Returns the keys that are set on a broker. Only that broker tells them.
fn set_on(broker: &MetadataResponseBroker) -> Result<Settings, BenchError> {
    let host = if broker.host.contains(':') { format!("[{}]", &*broker.host) } else { broker.host.to_string() };
    let mut cluster = Cluster::open(&format!("{host}:{}", broker.port))?;
    let keys = configuration(&mut cluster, BROKER, &broker.node_id.0.to_string())?.into_iter();
    let keys = keys.filter(|(key, _)| !IDENTITY.iter().any(|part| key.contains(part)));
    Ok(keys.map(|(key, value)| (format!("{OF_BROKER}{key}"), value)).collect())
}

/// Returns the quotas in words, without those of other programs' client ids.
fn quotas(cluster: &mut Cluster) -> Result<String, BenchError> {
    let response = cluster.connection.call(&DescribeClientQuotasRequest::default(), 0)?;
    check_code("reading the quotas", response.error_code)?;
    let may_apply = |entry: &&EntryData| {
        let clients = entry.entity.iter().filter(|part| &*part.entity_type == "client-id");
        clients.filter_map(|part| part.entity_name.as_deref()).all(|name| name.starts_with("millrace"))
    };
    let in_words = |entry: &EntryData| {
        let parts = entry.entity.iter();
        let parts = parts.map(|part| format!("{} {}", &*part.entity_type, part.entity_name.as_deref().unwrap_or("*")));
        let values = entry.values.iter().map(|value| format!("{}={}", &*value.key, value.value));
        parts.chain(values).collect::<Vec<_>>().join(" ")
    };
    let mut all: Vec<String> = response.entries.iter().flatten().filter(may_apply).map(in_words).collect();
    all.sort();
    if all.len() > QUOTAS_SHOWN {
        let further = all.split_off(QUOTAS_SHOWN).len();
        all.push(format!("{further} more"));
    }
    Ok(if all.is_empty() { "none".to_owned() } else { all.join(" and ") })
}

/// Returns all keys of a topic, or those of a broker that are set.
fn configuration(cluster: &mut Cluster, kind: i8, name: &str) -> Result<Settings, BenchError> {
    let resource = DescribeConfigsResource::default().with_resource_type(kind).with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource.with_resource_name(text(name))]);
    let mut settings = Settings::new();
    for result in cluster.connection.call(&request, DESCRIBE_CONFIGS)?.results {
        check_code(&format!("reading the settings of {name}"), result.error_code)?;
        let wanted = result.configs.into_iter().filter(|one| kind == TOPIC || one.config_source != DEFAULT_CONFIG);
        settings.extend(wanted.filter_map(|one| Some((one.name.to_string(), one.value?.to_string()))));
    }
    Ok(settings)
}
