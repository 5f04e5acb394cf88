//! Takes an accepted connection through its TLS handshake and its first frame, or closes it.
//!
//! Until then its sender is an unauthenticated client, so the number, the memory and the time of such connections are
//! bounded.

use std::cell::RefCell;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use metrics::{Counter, Gauge};
use millrace_cluster::join::wire::{Exchange, is_discovery};
use millrace_cluster::sessions::frame_size;
use millrace_cluster::trust::PendingConnections;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::handshakes::Handshakes;
use super::link::prepare;
use super::stream::PeerStream;
use super::tls::PeerTls;
use super::tls::advice::advice;
use crate::metrics::PEER_CONNECTIONS_REFUSED;
use crate::metrics::peer_tls::PEER_UNIDENTIFIED;

/// The time limit for a new connection to finish its handshake and send its first frame.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(2);

/// The most connections that have not yet sent their first frame.
const UNIDENTIFIED_MAX: usize = 128;

/// The first byte of a TLS handshake. A plain connection begins with 0, since its first frame is short.
const TLS_HANDSHAKE: u8 = 0x16;

const UNEXPECTED_TLS: &str = "it uses TLS, and this broker has no cluster key: give this broker the same \
    `cluster.key.file`, or run the other with `peer.tls=accept` until all brokers have it";

const UNEXPECTED_PLAIN: &str = "it does not use TLS, which this broker requires: a broker needs the same \
    `cluster.key.file`, and `peer.tls` at prefer or require";

const TOO_MANY: &str = "too many connections to the peer port have not identified themselves";

/// An accepted connection that `peer.tls` allows, with its first frame.
#[derive(Debug)]
pub(crate) struct InboundConnection {
    pub(crate) stream: PeerStream,
    pub(crate) from: IpAddr,
    /// The first frame, without its length prefix.
    pub(crate) first: Bytes,
}

enum Refusal {
    /// The operator should learn of it, since the other end may be a broker. The text has the reason.
    Reported(&'static str),
    Io(io::Error),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        advice(&error).map_or(Self::Io(error), Self::Reported)
    }
}

/// The state of all accepted connections that have not yet sent their first frame.
pub(crate) struct PeerAcceptor {
    pub(super) tls: PeerTls,
    pub(super) handshakes: Handshakes,
    /// Dropping the channel of a connection closes that connection.
    pending_connections: RefCell<PendingConnections<oneshot::Sender<Infallible>>>,
    unidentified: Gauge,
    refused: Counter,
}

impl PeerAcceptor {
    pub(crate) fn new(tls: PeerTls, handshakes: Handshakes) -> Self {
        Self {
            tls,
            handshakes,
            pending_connections: RefCell::new(PendingConnections::new(UNIDENTIFIED_MAX)),
            unidentified: metrics::gauge!(PEER_UNIDENTIFIED),
            refused: metrics::counter!(PEER_CONNECTIONS_REFUSED),
        }
    }

    /// Returns the connection with its first frame. Returns `None` if it was closed, which is counted and logged.
    pub(crate) async fn receive(&self, stream: TcpStream, from: SocketAddr) -> Option<InboundConnection> {
        let from = from.ip().to_canonical();
        let (channel, displaced) = oneshot::channel();
        let _place = PendingGuard::new(self, from, channel);
        let received = tokio::select! {
            biased;
            _ = displaced => Err(Refusal::Reported(TOO_MANY)),
            received = timeout(FIRST_FRAME_TIMEOUT, self.first_frame(stream)) => {
                received.unwrap_or_else(|late| Err(Refusal::Io(late.into())))
            }
        };
        match received {
            Ok((stream, first)) => return Some(InboundConnection { stream, from, first }),
            Err(Refusal::Reported(why)) => tracing::warn!(%from, why, "refused a peer connection"),
            Err(Refusal::Io(error)) => tracing::debug!(%from, %error, "closed a peer connection: it has sent no hello"),
        }
        self.refused.increment(1);
        None
    }

    async fn first_frame(&self, stream: TcpStream) -> Result<(PeerStream, Bytes), Refusal> {
        prepare(&stream)?;
        let mode = self.tls.mode();
        let mut first_byte = [0];
        stream.peek(&mut first_byte).await?;
        let mut stream = match first_byte {
            [TLS_HANDSHAKE] if !mode.accepts_secured() => return Err(Refusal::Reported(UNEXPECTED_TLS)),
            [TLS_HANDSHAKE] => PeerStream::Tls(Box::new(self.handshakes.run(self.tls.clone().accept(stream)).await?)),
            _ => PeerStream::Plain(stream),
        };
        let length = frame_size(stream.prefix().await?, false).map_err(io::Error::other)?;
        let first = stream.body(length).await?;
        if stream.name().is_none() && !mode.accepts_plain() {
            if is_discovery(&first) {
                // The caller may be a broker that wants to join. Its operator then finds the reason in its own log.
                let _closed = stream.send(&Exchange::demand_for_tls()).await;
            }
            return Err(Refusal::Reported(UNEXPECTED_PLAIN));
        }
        Ok((stream, first))
    }
}

/// Counts a connection as pending until this guard is dropped.
struct PendingGuard<'a> {
    peer_acceptor: &'a PeerAcceptor,
    ticket: u64,
}

impl<'a> PendingGuard<'a> {
    fn new(peer_acceptor: &'a PeerAcceptor, from: IpAddr, channel: oneshot::Sender<Infallible>) -> Self {
        let (ticket, _displaced) = peer_acceptor.pending_connections.borrow_mut().enter(from, channel);
        peer_acceptor.unidentified.increment(1);
        Self { peer_acceptor, ticket }
    }
}

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.peer_acceptor.pending_connections.borrow_mut().leave(self.ticket);
        self.peer_acceptor.unidentified.decrement(1);
    }
}
