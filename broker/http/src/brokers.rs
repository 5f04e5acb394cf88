//! The cluster and its brokers.

use actix_web::get;
use actix_web::web::{Json, Path};
use futures_util::future::{join, join_all};
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use millrace_cluster::sessions::PeerStatus;
use millrace_services::broker_details::{Details, Stats, details, stats};
use millrace_services::error::ErrorBody;
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, ErrorCode};
use serde::Serialize;
use utoipa::ToSchema;

use super::caller::Caller;
use super::error::ApiError;
use crate::route::{Route, RouteAccess};

/// The cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Cluster {
    /// The cluster id.
    cluster_id: String,
    /// The broker that sent this response.
    broker_id: i32,
    /// Number of metadata entries this broker has applied.
    metadata_epoch: u64,
    /// Number of topics.
    topics: usize,
    /// The brokers of the cluster.
    brokers: Vec<Broker>,
}

/// A broker, with its address for clients.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Broker {
    /// The broker id.
    id: i32,
    /// Host name or address, if the broker is registered.
    host: Option<String>,
    /// TCP port, if the broker is registered.
    port: Option<i32>,
    /// The broker's rack.
    rack: Option<String>,
    /// The session between the listed broker and the responding broker; none for the responding broker itself.
    session: Option<Session>,
}

/// A broker in the list of brokers.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct BrokerRow {
    #[serde(flatten)]
    broker: Broker,
    #[serde(flatten)]
    stats: Stats,
}

/// A broker with its settings and clients.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct BrokerDescription {
    #[serde(flatten)]
    row: BrokerRow,
    #[serde(flatten)]
    details: Details,
}

/// The state of the session between two brokers.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = PeerSession)]
pub(crate) struct Session {
    /// Whether the broker is reachable.
    up: bool,
    /// The incarnation of the broker's process.
    incarnation: Option<u64>,
    /// The id of the broker's data directory.
    directory: Option<String>,
    /// Number of connections to the broker that are ready to carry messages.
    connections: usize,
    /// Number of messages queued for the broker.
    queued_messages: usize,
    /// Total size of the queued messages, in bytes.
    queued_bytes: usize,
    /// Number of sessions with the broker since this process started.
    sessions: u64,
    /// Connections that were lost or reset.
    resets: u64,
    /// Number of handshakes that either broker has rejected.
    refused: u64,
}

impl From<&PeerStatus> for Session {
    fn from(status: &PeerStatus) -> Self {
        Self {
            up: status.session.is_some(),
            incarnation: status.session.map(|peer| peer.incarnation),
            directory: status.session.map(|peer| peer.key.directory.to_string()),
            connections: status.open,
            queued_messages: status.queued_messages,
            queued_bytes: status.queued_bytes,
            sessions: status.sessions,
            resets: status.resets,
            refused: status.refused,
        }
    }
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(cluster, RouteAccess::Cluster(Operation::Describe)),
        Route::new(list, RouteAccess::Cluster(Operation::Describe)),
        Route::new(describe_broker, RouteAccess::Cluster(Operation::Describe)),
    ]
}

/// The cluster.
#[utoipa::path(tag = "cluster",
    responses((status = 200, body = Cluster), (status = "default", body = ErrorBody)))]
#[get("/api/v1/cluster")]
async fn cluster(caller: Caller) -> Result<Json<Cluster>, ApiError> {
    let described = describe(&caller).await?;
    let image = caller.node.directory.image();
    Ok(Json(Cluster {
        cluster_id: described.cluster_id.to_string(),
        broker_id: caller.me().0,
        metadata_epoch: image.epoch(),
        topics: image.topic_count(),
        brokers: brokers(&caller, described),
    }))
}

/// The brokers.
#[utoipa::path(tag = "cluster",
    responses((status = 200, body = [BrokerRow]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/brokers")]
async fn list(caller: Caller) -> Result<Json<Vec<BrokerRow>>, ApiError> {
    let described = describe(&caller).await?;
    Ok(Json(join_all(brokers(&caller, described).into_iter().map(|broker| row(&caller, broker))).await))
}

/// One broker, with its settings and its clients.
#[utoipa::path(tag = "cluster", params(("id", description = "The broker's id")),
    responses((status = 200, body = BrokerDescription), (status = "default", body = ErrorBody)))]
#[get("/api/v1/brokers/{id}")]
async fn describe_broker(caller: Caller, id: Path<i32>) -> Result<Json<BrokerDescription>, ApiError> {
    let found = brokers(&caller, describe(&caller).await?).into_iter().find(|broker| broker.id == *id);
    let missing = || ApiError::missing(ErrorCode::BrokerIdNotRegistered, format!("there is no broker {}", *id));
    let (row, details) = join(row(&caller, found.ok_or_else(missing)?), details(&caller, BrokerId(*id))).await;
    Ok(Json(BrokerDescription { row, details }))
}

async fn row(caller: &Caller, broker: Broker) -> BrokerRow {
    BrokerRow { stats: stats(caller, BrokerId(broker.id)).await, broker }
}

async fn describe(caller: &Caller) -> Result<DescribeClusterResponse, ApiError> {
    // Ask for fenced brokers too, so that the response includes unreachable brokers with their addresses.
    let response = caller.call(&DescribeClusterRequest::default().with_include_fenced_brokers(true), 2).await?;
    ApiError::check(response.error_code, response.error_message.as_deref())?;
    Ok(response)
}

/// Returns the registered brokers, plus any broker in the cluster file that has not registered.
fn brokers(caller: &Caller, described: DescribeClusterResponse) -> Vec<Broker> {
    let report = caller.state.shared.peers.report();
    let session = |id: i32| {
        let status = report.sessions.iter().find(|(broker, _)| broker.0 == id);
        status.map(|(_, status)| Session::from(status))
    };
    let broker = |broker: DescribeClusterBroker| Broker {
        id: broker.broker_id.0,
        host: Some(broker.host.to_string()),
        port: Some(broker.port),
        rack: broker.rack.map(|rack| rack.to_string()),
        session: session(broker.broker_id.0),
    };
    let mut brokers: Vec<Broker> = described.brokers.into_iter().map(broker).collect();
    for (id, status) in &report.sessions {
        if !brokers.iter().any(|broker| broker.id == id.0) {
            let session = Some(Session::from(status));
            brokers.push(Broker { id: id.0, host: None, port: None, rack: None, session });
        }
    }
    brokers.sort_by_key(|broker| broker.id);
    brokers
}
