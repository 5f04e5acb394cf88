//! `DescribeCluster` (key 60): the cluster id and the brokers (KIP-700). On request the response includes unreachable
//! brokers, which Kafka calls fenced (KIP-1073).

use std::task::Poll;

use bytes::Bytes;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{ApiKey, BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use kafka_protocol::protocol::StrBytes;
use millrace_cluster::calls::RoutedAnswer;
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::access::Resource;
use super::reports::{self, OperationReport};
use super::{Api, Context, Event, Progress, Step, Waiting, authorized, lookup, referral};
use crate::command::{COMMAND_TAG, ClientCommand, MAX_COMMAND, ServiceCall};
use crate::wire::{self, WireError};

/// The API `DescribeCluster`.
pub(super) const API: Api = Api { key: ApiKey::DescribeCluster, min: 0, advertised_min: 0, max: 2, handle };

/// The `endpoint_type` with which a request asks for the brokers (KIP-919).
const BROKERS: i8 = 1;
/// The `endpoint_type` with which a request asks for the controllers. Millrace has no controllers.
const CONTROLLERS: i8 = 2;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeClusterRequest = wire::decode(body, cx.version)?;
    if let Some(command) = request.unknown_tagged_fields.get(&COMMAND_TAG) {
        return run(cx, command.clone());
    }
    let with_reports = request.unknown_tagged_fields.contains_key(&reports::TAG);
    let error = match request.endpoint_type {
        // The reports about operations name topics, so they need a permission although the list of brokers does not.
        BROKERS if with_reports => cx.require(Operation::Describe, Resource::Cluster).err(),
        BROKERS => None,
        CONTROLLERS => Some(ErrorCode::MismatchedEndpointType),
        _ => Some(ErrorCode::UnsupportedEndpointType),
    };
    if let Some(error) = error {
        return cx.reply(&failed(error));
    }
    let image = cx.image();
    let listener = &cx.connection.origin.listener;
    let silent = lookup::silent(cx.directory, &image);
    let unlisted = if referral::manages_brokers(cx) { Vec::new() } else { referral::unlisted(cx, &image) };
    let broker = |broker: &millrace_metadata::Broker| {
        let is_fenced = silent.contains(&broker.id);
        if unlisted.contains(&broker.id) || (is_fenced && !request.include_fenced_brokers) {
            return None;
        }
        let endpoint = broker.endpoint(listener)?;
        Some(
            DescribeClusterBroker::default()
                .with_broker_id(BrokerId(broker.id.0))
                .with_host(cx.host_of(broker, endpoint))
                .with_port(i32::from(endpoint.port))
                .with_rack(broker.rack.clone().map(StrBytes::from_string))
                .with_is_fenced(is_fenced),
        )
    };
    let operations =
        if request.include_cluster_authorized_operations { authorized::cluster(cx) } else { authorized::UNKNOWN };
    let mut response = DescribeClusterResponse::default()
        .with_error_message(None)
        .with_cluster_id(StrBytes::from_string(image.cluster_id().to_owned()))
        .with_controller_id(BrokerId(referral::shown_controller(cx).0))
        .with_brokers(image.brokers().values().filter_map(broker).collect())
        .with_cluster_authorized_operations(operations);
    if with_reports {
        response.unknown_tagged_fields = OperationReport::write_all(&OperationReport::all(cx.directory));
    }
    cx.reply(&response)
}

fn failed(error: ErrorCode) -> DescribeClusterResponse {
    DescribeClusterResponse::default()
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_static_str(error.message())))
        .with_controller_id(BrokerId(-1))
}

/// Passes a command to the host, which checks the user's permissions for it.
fn run(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    if body.len() > MAX_COMMAND {
        return cx.reply(&failed(ErrorCode::MessageTooLarge));
    }
    let principal = cx.connection.principal.clone();
    let host = cx.connection.origin.client_host.clone();
    // The copy lets go of the request's buffer, which may be much larger.
    let body = Bytes::copy_from_slice(&body);
    cx.call_service(ServiceCall::Command(ClientCommand { principal, host, body }));
    Ok(Step::Wait(Box::new(PendingDescribe)))
}

/// A request that waits for the result of its command.
struct PendingDescribe;

impl Waiting for PendingDescribe {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        let Event::Answer { answer, .. } = event else { return Ok(Poll::Pending) };
        let response = match answer.routed() {
            RoutedAnswer::Data(result) => {
                DescribeClusterResponse::default().with_unknown_tagged_field(COMMAND_TAG, result)
            }
            RoutedAnswer::Failed(error) => failed(error),
            _ => failed(ErrorCode::UnknownServerError),
        };
        cx.reply(&response).map(Poll::Ready)
    }
}

#[cfg(test)]
mod tests;
