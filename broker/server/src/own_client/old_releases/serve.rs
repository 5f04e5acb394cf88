//! Serves a Kafka request that a broker of protocol 3 relays over the peer port, on behalf of a user of its HTTP interface.
//!
//! This broker believes the sender about the user. That is as safe as the peer port: a sender that `peer.tls` admits
//! could also open a session, and then read every record.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::trust::{MAX_RELAYED_REQUEST, Relay};
use tokio::time::timeout;

use crate::inbox::message::Requester;
use crate::own_client::frames::is_guarded;
use crate::own_client::local::LocalClient;
use crate::peer::peer_acceptor::InboundConnection;
use crate::state::ServerState;

/// The time limit for reading the request, serving it and writing the response. The sender has given up by then.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Answers the request that follows `relay`, the first frame of the connection. A refused request gets no response.
pub(crate) async fn serve(shared: &ServerState, client: &LocalClient, inbound: InboundConnection, relay: Relay) {
    let InboundConnection { mut stream, from, .. } = inbound;
    let principal = match relay.check(&shared.node.directory.image(), shared.node.settings.broker_id, stream.name()) {
        Ok(principal) => principal,
        Err(why) => return tracing::warn!(%from, %why, "refused a request that another broker has relayed"),
    };
    let requester = Requester { principal, host: Arc::from(relay.host) };
    let served = async {
        let request = stream.frame(MAX_RELAYED_REQUEST).await?;
        if is_guarded(&request) {
            tracing::warn!(%from, "refused a relayed request of a kind that brokers do not relay");
            return Ok(());
        }
        let response = client.exchange(&requester, request).await.ok_or_else(|| io::Error::other("it was refused"))?;
        stream.send(&response.to_bytes()).await
    };
    if let Err(error) = timeout(TIMEOUT, served).await.unwrap_or_else(|late| Err(late.into())) {
        tracing::debug!(%from, %error, "a relayed request has ended early");
    }
}
