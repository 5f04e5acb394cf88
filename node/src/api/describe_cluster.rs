//! `DescribeCluster` (key 60): the cluster id and the brokers (KIP-700). On request the response includes unreachable
//! brokers, which Kafka calls fenced (KIP-1073).

use bytes::Bytes;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{ApiKey, BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use kafka_protocol::protocol::StrBytes;
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::access::Resource;
use super::reports::{self, OperationReport};
use super::{Api, Context, Step, authorized, lookup};
use crate::wire::{self, WireError};

/// The API `DescribeCluster`.
pub(super) const API: Api = Api { key: ApiKey::DescribeCluster, min: 0, advertised_min: 0, max: 2, handle };

/// The `endpoint_type` with which a request asks for the brokers (KIP-919).
const BROKERS: i8 = 1;
/// The `endpoint_type` with which a request asks for the controllers. Millrace has no controllers.
const CONTROLLERS: i8 = 2;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeClusterRequest = wire::decode(body, cx.version)?;
    let with_reports = request.unknown_tagged_fields.contains_key(&reports::TAG);
    let error = match request.endpoint_type {
        // The reports about operations name topics, so they need a permission although the list of brokers does not.
        BROKERS if with_reports => cx.require(Operation::Describe, Resource::Cluster).err(),
        BROKERS => None,
        CONTROLLERS => Some(ErrorCode::MismatchedEndpointType),
        _ => Some(ErrorCode::UnsupportedEndpointType),
    };
    if let Some(error) = error {
        let response = DescribeClusterResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_static_str(error.message())))
            .with_controller_id(BrokerId(-1));
        return cx.reply(&response);
    }
    let image = cx.image();
    let listener = &cx.connection.origin.listener;
    let silent = lookup::silent(cx.directory, &image);
    let broker = |broker: &millrace_metadata::Broker| {
        let is_fenced = silent.contains(&broker.id);
        if is_fenced && !request.include_fenced_brokers {
            return None;
        }
        let endpoint = broker.endpoint(listener)?;
        Some(
            DescribeClusterBroker::default()
                .with_broker_id(BrokerId(broker.id.0))
                .with_host(StrBytes::from_string(endpoint.host.clone()))
                .with_port(i32::from(endpoint.port))
                .with_rack(broker.rack.clone().map(StrBytes::from_string))
                .with_is_fenced(is_fenced),
        )
    };
    let operations =
        if request.include_cluster_authorized_operations { authorized::cluster(cx) } else { authorized::UNKNOWN };
    // Any broker serves any admin request, so each broker names itself as the controller.
    let mut response = DescribeClusterResponse::default()
        .with_error_message(None)
        .with_cluster_id(StrBytes::from_string(image.cluster_id().to_owned()))
        .with_controller_id(BrokerId(cx.settings.broker_id.0))
        .with_brokers(image.brokers().values().filter_map(broker).collect())
        .with_cluster_authorized_operations(operations);
    if with_reports {
        response.unknown_tagged_fields = OperationReport::write_all(&OperationReport::all(cx.directory));
    }
    cx.reply(&response)
}

#[cfg(test)]
mod tests;
