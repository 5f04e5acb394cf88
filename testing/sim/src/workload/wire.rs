//! The interface between a simulated client and the network.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestHeader};
use kafka_protocol::protocol::{Encodable, Request, StrBytes};
use millrace_client::ClientError;
use millrace_client::core::login::Credentials;
use millrace_client::core::{ConnectionId, Machine, NetOutput};
use millrace_types::{Instant, Now, ScramMechanism};

use super::BOOTSTRAP;
use crate::accounts::Account;

/// The network side of a client.
pub trait Wire {
    /// Called when the connection is established.
    fn opened(&mut self, now: Now, connection: ConnectionId);
    /// Called when a frame arrives. `frame` has no length prefix.
    fn frame(&mut self, now: Now, connection: ConnectionId, frame: Bytes);
    /// Called when the connection ends or cannot be established.
    fn closed(&mut self, now: Now, connection: ConnectionId);
    /// Runs the work and timers that are due.
    fn advance(&mut self, now: Now);
    /// When `advance` must be called next.
    fn deadline(&self, now: Now) -> Instant;
    /// Returns the next network operation to carry out.
    fn output(&mut self) -> Option<NetOutput>;
    /// Makes the cores of the client library log in as `account`. A client without such a core ignores the call.
    ///
    /// # Errors
    /// The library refuses the account.
    fn log_in_core(&mut self, _: Account, _: ScramMechanism, _entropy: [u8; 32]) -> Result<(), ClientError> {
        Ok(())
    }
}

impl<M: Machine> Wire for M {
    fn opened(&mut self, now: Now, connection: ConnectionId) {
        Machine::opened(self, now, connection);
    }

    fn frame(&mut self, now: Now, connection: ConnectionId, frame: Bytes) {
        Machine::frame(self, now, connection, frame);
    }

    fn closed(&mut self, now: Now, connection: ConnectionId) {
        let reason = ClientError::Disconnected { address: BOOTSTRAP.into() };
        Machine::closed(self, now, connection, &reason);
    }

    fn advance(&mut self, now: Now) {
        Machine::advance(self, now);
    }

    fn deadline(&self, now: Now) -> Instant {
        Machine::deadline(self, now)
    }

    fn output(&mut self) -> Option<NetOutput> {
        self.poll_output()
    }

    fn log_in_core(
        &mut self,
        account: Account,
        mechanism: ScramMechanism,
        entropy: [u8; 32],
    ) -> Result<(), ClientError> {
        let Account { user, password } = account;
        let credentials = Credentials::Scram { mechanism, user: user.to_owned(), password: password.text().into() };
        self.cluster().log_in(credentials, entropy)?;
        let salted = password.salted(mechanism).clone();
        self.cluster().add_salted_password(password.salt(), ScramMechanism::MIN_ITERATIONS, salted);
        Ok(())
    }
}

/// Maps the connection of `output` from one of two clients that share a place in the network. The connections of the
/// first `side` get the even ids, and those of the second the odd ones.
pub(super) fn interleaved(mut output: NetOutput, side: u64) -> NetOutput {
    let (NetOutput::Open { connection, .. } | NetOutput::Write { connection, .. } | NetOutput::Close { connection }) =
        &mut output;
    connection.0 = 2 * connection.0 + side;
    output
}

/// Encodes a request of the minimal client with its length prefix. Returns `None` if `version` cannot express it.
pub(super) fn request_frame<R: Request>(correlation: i32, version: i16, request: &R) -> Option<Bytes> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation)
        .with_client_id(Some(StrBytes::from_static_str("admin")));
    let mut body = BytesMut::new();
    header.encode(&mut body, ApiKey::try_from(R::KEY).ok()?.request_header_version(version)).ok()?;
    request.encode(&mut body, version).ok()?;
    let mut frame = BytesMut::with_capacity(body.len() + 4);
    frame.put_u32(u32::try_from(body.len()).ok()?);
    frame.extend_from_slice(&body);
    Some(frame.freeze())
}
