//! Commands of `millrace` that arrive in a Kafka connection, in a tagged field of `DescribeCluster`.
//!
//! The HTTP interface listens only on loopback by default, so a tool on another machine reaches only the client port.
//! The host runs such a command for the connection's user, and checks that user's ACLs.

use std::sync::Arc;

use bytes::Bytes;
use millrace_types::Principal;

use crate::apps::AppCall;

/// The tag of the field that holds the command in a request, and its result in the response.
pub const COMMAND_TAG: i32 = 10_001;

/// The largest command, in bytes.
pub(crate) const MAX_COMMAND: usize = 4 << 20;

/// Work of a connection for the broker's services.
#[derive(Debug)]
pub enum ServiceCall {
    /// Runs a command.
    Command(ClientCommand),
    /// Asks the service of an application.
    App(AppCall),
}

/// A command of a client.
#[derive(Debug)]
pub struct ClientCommand {
    /// The user of the connection.
    pub principal: Principal,
    /// The client's IP address.
    pub host: Arc<str>,
    /// The command, in the host's format.
    pub body: Bytes,
}
