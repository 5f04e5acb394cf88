//! Reads the settings that are in effect for a topic back from its cluster.

use std::collections::BTreeMap;

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use millrace_kit::text;

use super::Cluster;
use super::cluster::check_code;
use super::versions::DESCRIBE_CONFIGS;
use crate::error::BenchError;

/// Settings by name. Names with a dot are the keys of the topic's configuration.
pub type Settings = BTreeMap<String, String>;

/// Stands in for the keys of the configuration if the cluster does not tell them.
pub const UNKNOWN: &str = "topic configuration";

/// The resource type of a topic in DescribeConfigs.
const TOPIC: i8 = 2;

/// Returns the size of the cluster, the layout and the configuration of `topic`, and the protection of the connections.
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
    let mut settings = configuration(&mut cluster, topic)
        .unwrap_or_else(|error| Settings::from([(UNKNOWN.to_owned(), format!("unknown ({error})"))]));
    settings.extend(counts.map(|(name, count)| (name.to_owned(), count.to_string())));
    settings.extend(switches.map(|(name, is_on)| (name.to_owned(), is_on.to_string())));
    Ok(settings)
}

fn configuration(cluster: &mut Cluster, topic: &str) -> Result<Settings, BenchError> {
    let resource = DescribeConfigsResource::default().with_resource_type(TOPIC).with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource.with_resource_name(text(topic))]);
    let mut settings = Settings::new();
    for result in cluster.connection.call(&request, DESCRIBE_CONFIGS)?.results {
        check_code(&format!("reading the settings of {topic}"), result.error_code)?;
        let known = result.configs.into_iter().filter_map(|one| Some((one.name.to_string(), one.value?.to_string())));
        settings.extend(known);
    }
    Ok(settings)
}
