//! Accepts connections from other brokers. The first frame must be a hello (which begins a session), a discovery
//! request (to join or to announce an address), or the head of a Kafka request that the other broker relays for a user.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::join::wire::is_discovery;
use millrace_cluster::sessions::{LENGTH_LEN, PeerFrame, SessionsEvent, decode};
use millrace_cluster::trust::Relay;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::yield_now;
use tokio::time::sleep;

use super::control::Io;
use super::opened::OpenedConnection;
use super::peer_acceptor::InboundConnection;
use super::tls::advice::OTHER_BROKER;
use crate::net::bind::Acceptor;

/// The maximum number of accepted connections. New connections beyond this limit are closed.
///
/// Normally there are far fewer: the sessions actor keeps only a small, fixed number of connections per peer.
const ACCEPTED_MAX: usize = 4_096;

/// How long accepting pauses when the process has no descriptor left.
const PAUSE: Duration = Duration::from_millis(100);

/// Accepts connections for as long as the thread runs.
pub(super) async fn listen(io: Rc<Io>, mut listener: Acceptor) {
    let permits = Arc::new(Semaphore::new(ACCEPTED_MAX));
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                if io.common.is_mute() {
                    // An arbiter hangs, so this broker must look dead to its peers: drop the socket to close it.
                    continue;
                }
                let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
                    io.common.meters.refused.increment(1);
                    tracing::warn!(%from, "closed a peer connection: too many are open");
                    continue;
                };
                tokio::task::spawn_local(greet(Rc::clone(&io), stream, from, permit));
                // In a flood of connections, the new task and the sessions must run before the next accept.
                yield_now().await;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection; retrying after a pause");
                sleep(PAUSE).await;
            }
        }
    }
}

/// Reads the hello of an accepted connection, and hands the connection to its thread.
async fn greet(io: Rc<Io>, stream: TcpStream, from: SocketAddr, permit: OwnedSemaphorePermit) {
    let Some(inbound) = io.peer_acceptor.receive(stream, from).await else { return };
    io.common.meters.bytes_in.increment((LENGTH_LEN + inbound.first.len()) as u64);
    if is_discovery(&inbound.first) || Relay::read(&inbound.first).is_some() {
        // The answer may have to wait for the metadata log or a partition, so pass the connection to another thread. If
        // that thread's queue is full, the connection is dropped.
        let _busy = io.inbound_connections.try_send(inbound);
        return;
    }
    let InboundConnection { stream, from, first } = inbound;
    // Decode the hello here to learn the sender's broker id, which the events for the sessions actor must carry.
    let Ok(PeerFrame::Hello(hello)) = decode(first.clone()) else {
        io.common.meters.refused.increment(1);
        return tracing::warn!(%from, "closed a peer connection: its first frame is not a hello");
    };
    if !stream.may_be(hello.broker, &hello.cluster_id) {
        io.common.meters.refused.increment(1);
        return tracing::warn!(%from, claimed = %hello.broker, why = OTHER_BROKER, "refused a peer connection");
    }
    let id = io.new_link(hello.broker, hello.channel);
    let event = SessionsEvent::Accepted { connection: id, frame: first };
    io.hand_over(OpenedConnection { id, broker: hello.broker, stream, event, permit: Some(permit) });
}
