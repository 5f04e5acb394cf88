//! The contents of an arbiter's inbox: messages and orders from other threads, and the results of storage
//! jobs.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use millrace_cluster::sessions::PeerMessage;
use millrace_node::host::{Message, Stage, WalWrite};
use millrace_node::wire::Frame;
use millrace_node::{Answer, Call};
use millrace_raft::ReplicaInstance;
use millrace_replica::{ForceRefusal, ForceResult};
use millrace_storage::{DiskError, FlushedLog};
use millrace_types::{BrokerId, TopicPartition};
use tokio::sync::oneshot;

use super::budget::Charge;
use super::countdown::Countdown;
use crate::net::hang_up::HangUp;
use crate::net::limits::Permit;
use crate::net::unauthenticated_clients::{Eviction, UnauthenticatedGuard};
use crate::tls::ListenerSecurity;

/// Work for an arbiter. If a variant carries a [`Countdown`], the arbiter drops it to signal that the work is done.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all are messages to a core, and a box would allocate for each")]
pub enum ArbiterMessage {
    /// Deliver a message to a core.
    Message(Message),
    /// Deliver messages of another broker to replicas.
    Delivery(Delivery),
    /// Serve a client.
    Accept(Box<AcceptedSocket>),
    /// Serve a request that the broker sends to itself.
    Local(LocalRequest),
    /// Call a core for the broker itself, not for a Kafka client.
    Call(Box<OwnCall>),
    /// Ask a replica to force a configuration, so that its partition continues without the lost voters.
    Force(ForceRequest),
    /// Publish the lengths of the actors' queues, for `/metrics`.
    Sample(Countdown),
    /// Read no more requests, answer the pending ones, and close the connections.
    StopConnections(Countdown),
    /// Close the connections, even those with pending requests.
    KillConnections,
    /// Close the present sockets of clients, and go on serving.
    DisconnectClients,
    /// Pass all queued messages for other brokers to the sockets. Only the arbiter that runs the sessions actor has
    /// such messages.
    DrainSessions(Countdown),
    /// Run one shutdown stage on the arbiter's partitions and coordinators.
    Stop(Stage, Countdown),
}

/// Messages of one frame for the replicas of one arbiter.
#[derive(Debug)]
pub struct Delivery {
    pub(crate) from: ReplicaInstance,
    pub(crate) messages: Vec<PeerMessage>,
    /// The frame counts against its connection until all arbiters have taken their messages.
    pub(crate) _charge: Arc<Charge>,
}

/// The socket of a new client.
#[derive(Debug)]
pub struct AcceptedSocket {
    /// The socket, in non-blocking mode.
    pub(crate) stream: std::net::TcpStream,
    /// The client's address.
    pub(crate) client: SocketAddr,
    /// Name of the listener.
    pub(crate) listener: Arc<str>,
    /// The protocol and the certificates of the listener.
    pub(crate) security: ListenerSecurity,
    /// Counts the connection as not authenticated; `None` on a PLAINTEXT listener.
    pub(crate) unauthenticated_client: Option<(UnauthenticatedGuard, Eviction)>,
    /// Counts the connection against the limits until it is dropped.
    pub(crate) permit: Permit,
    /// Lets another thread close the socket.
    pub(crate) hang_up: HangUp,
}

/// A request that the broker sends to itself, with the channel for the response.
#[derive(Debug)]
pub struct LocalRequest {
    /// The client on whose behalf the request is sent.
    pub(crate) requester: Requester,
    /// The encoded request header and body.
    pub(crate) frame: Bytes,
    /// The channel for the response. It is dropped if the broker refuses the request instead of answering it.
    pub(crate) reply: oneshot::Sender<Frame>,
}

/// The client on whose behalf the broker sends a request. The ACLs of this client apply (security S22, S23).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requester {
    /// The client's identity.
    pub principal: millrace_types::Principal,
    /// The client's IP address.
    pub host: Arc<str>,
}

/// A call that the broker itself makes, with the channel for its answer.
#[derive(Debug)]
pub struct OwnCall {
    pub(crate) call: Call,
    pub(crate) reply: oneshot::Sender<Answer>,
}

/// An operator's request to force a configuration.
#[derive(Debug)]
pub struct ForceRequest {
    /// The partition that has lost its majority.
    pub partition: TopicPartition,
    /// The brokers that vote from now on.
    pub voters: Vec<BrokerId>,
    /// Receives the result.
    pub reply: oneshot::Sender<Result<ForceResult, ForceRefusal>>,
}

/// The result of work on a storage thread. The contents are boxed to keep the enum small, since the completion queue
/// preallocates all its slots.
#[derive(Debug)]
pub(crate) enum Completion {
    /// A storage job has finished, and its result is a message for a core.
    Message(Box<Message>),
    /// The flushes of one group have ended.
    Flushed(Box<(Vec<FlushedLog>, Result<(), DiskError>)>),
    /// A write to the write-ahead log is durable, or has failed.
    WalWritten(Box<(WalWrite, Result<(), DiskError>)>),
}

impl From<Message> for Completion {
    fn from(message: Message) -> Self {
        Self::Message(Box::new(message))
    }
}
