//! The socket I/O of a discovery request: a single request between two brokers that have no session, either to join a
//! cluster or to announce an address.
//!
//! Each discovery request uses its own connection and four frames: opening, challenge, request and answer.
//! `millrace_cluster::join` makes all decisions.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use millrace_cluster::join::wire::{DiscoveryError, Exchange, MAX_DISCOVERY_FRAME, Nonce, is_discovery};
use millrace_cluster::join::{Answer, Answers, DiscoveryRequest};
use millrace_cluster::keys::KeyRing;
use millrace_metadata::PeerAddress;
use thiserror::Error;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::dial::is_itself;
use super::peer_acceptor::InboundConnection;
use super::stream::PeerStream;
use super::tls::PeerTls;
use super::tls::advice::{CLOSED, OTHER_BROKER, advice};
use crate::net::address::is_loopback;
use crate::random;

/// The time limit for connecting, and for each frame of the exchange. The answer frame gets more time, since the other
/// broker may have to wait for the metadata log.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit for a DNS lookup. It is long because the system's resolver waits five seconds before it tries the
/// second name server.
const DNS_TIMEOUT: Duration = Duration::from_secs(12);

/// How long a cluster member may take to admit a joining broker. The joining broker waits for the answer this long plus
/// [`TIMEOUT`].
pub(crate) const ADMISSION_TIMEOUT: Duration = Duration::from_secs(4);

/// If a host name resolves to several addresses, at most this many are contacted.
const MAX_ADDRESSES: usize = 16;

/// The most discovery requests that a broker answers at once.
pub(crate) const MAX_DISCOVERY_REQUESTS: usize = 128;

/// Why a discovery request got no answer. In the messages, "it" is the other broker.
#[derive(Debug, Error)]
enum Failure {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("it has not answered in time")]
    Late(#[from] tokio::time::error::Elapsed),
    #[error(transparent)]
    Exchange(#[from] DiscoveryError),
    #[error("{0}")]
    Tls(&'static str),
    #[error("it is an HTTP port; --join needs the peer port, which a broker prints at its start as `peers on`")]
    Http,
    #[error(
        "it has closed the connection, as a Kafka client port or a release without joins does; --join needs the peer \
         port, which a broker prints at its start as `peers on`"
    )]
    Closed,
    #[error(
        "it is on another machine, and cannot reach this broker's peer address {0}: set --listen or --peer to an \
         address of this machine"
    )]
    Loopback(PeerAddress),
}

/// Sends `discovery`, a join request or address announcement, to every IP address of `to`, and returns the answers.
pub(crate) async fn discovery(tls: &PeerTls, to: &PeerAddress, discovery: &DiscoveryRequest) -> Answers {
    let found = timeout(DNS_TIMEOUT, lookup_host((to.host.as_str(), to.port))).await;
    let found = found.map_err(|_late| "the name server has not answered in time".to_owned())?;
    let mut addresses: Vec<SocketAddr> = found.map_err(|error| error.to_string())?.collect();
    addresses.sort();
    let results = join_all(addresses.iter().take(MAX_ADDRESSES).map(|address| call(tls, *address, discovery))).await;
    let mut answers = Vec::new();
    let mut failure = None;
    for result in results {
        match result {
            Ok(answer) => answers.push(answer),
            // A host name often has an IPv6 address at which nothing listens. So report an I/O error only if no address
            // failed in a more informative way.
            Err(error @ Failure::Io(_)) => failure = failure.or(Some(error)),
            Err(error) => failure = Some(error),
        }
    }
    if let Some(why @ (Failure::Exchange(_) | Failure::Tls(_))) = &failure {
        tracing::warn!(%to, %why, "a join or address request to another broker has failed");
    }
    if answers.is_empty() {
        return Err(failure.map_or_else(|| "the name has no address".to_owned(), |error| error.to_string()));
    }
    Ok(answers)
}

async fn call(tls: &PeerTls, address: SocketAddr, discovery: &DiscoveryRequest) -> Result<Answer, Failure> {
    let stream = timeout(TIMEOUT, TcpStream::connect(address)).await??;
    if is_itself(&stream) {
        return Err(io::Error::from(io::ErrorKind::ConnectionRefused).into());
    }
    if is_loopback(&discovery.address.host) && is_other_machine(stream.local_addr()?.ip(), address.ip()) {
        return Err(Failure::Loopback(discovery.address.clone()));
    }
    stream.set_nodelay(true)?;
    let secured = timeout(TIMEOUT, PeerStream::dialed(tls.clone(), stream)).await?;
    let mut stream = secured.map_err(|error| Failure::Tls(advice(&error).unwrap_or(CLOSED)))?;
    let keys = keys_for(tls, &stream);
    let (mut exchange, first) = Exchange::call(keys.as_deref(), nonce());
    write(&mut stream, &first).await?;
    let challenge = read(&mut stream, TIMEOUT).await?;
    let third = refusing(exchange.discovery(challenge, discovery), &mut stream).await?;
    write(&mut stream, &third).await?;
    let answer = read(&mut stream, ADMISSION_TIMEOUT + TIMEOUT).await.map_err(|error| match error {
        Failure::Closed => io::Error::other("it has closed the connection before its answer").into(),
        error => error,
    })?;
    let answer = exchange.read_answer(answer)?;
    if stream.name().is_some_and(|name| !name.covers_answer(&answer)) {
        return Err(Failure::Tls(OTHER_BROKER));
    }
    Ok(answer)
}

/// Returns the keys that both brokers must prove. A plain connection has none, because `peer.tls` allows such a
/// connection only for the sake of brokers without a key.
fn keys_for(tls: &PeerTls, stream: &PeerStream) -> Option<Arc<KeyRing>> {
    tls.keys().filter(|_| stream.name().is_some())
}

/// Answers the discovery request on an accepted connection. A connection that begins with any
/// other kind of frame is closed.
pub(crate) async fn serve(
    tls: &PeerTls,
    inbound: InboundConnection,
    answer: impl AsyncFnOnce(DiscoveryRequest) -> Option<Answer>,
) {
    let InboundConnection { mut stream, from, first } = inbound;
    let served = async {
        if !is_discovery(&first) {
            return Ok(());
        }
        let keys = keys_for(tls, &stream);
        let (exchange, challenge) = Exchange::accept(keys.as_deref(), nonce(), first)?;
        write(&mut stream, &challenge).await?;
        let third = read(&mut stream, TIMEOUT).await?;
        let discovery = refusing(exchange.read_discovery(third), &mut stream).await?;
        if stream.name().is_some_and(|name| !name.covers_discovery(&discovery)) {
            return Err(Failure::Tls(OTHER_BROKER));
        }
        match answer(discovery).await {
            Some(answer) => write(&mut stream, &exchange.answer(&answer)).await,
            None => Ok(()),
        }
    };
    match served.await {
        Ok(()) => {}
        Err(why @ (Failure::Exchange(_) | Failure::Tls(_))) => {
            tracing::warn!(%from, %why, "refused another broker's join or address request")
        }
        Err(error) => tracing::debug!(%from, %error, "an incoming join or address request has ended early"),
    }
}

/// Returns `result` unchanged. If it is an error about the cluster key, first sends the other broker a refusal frame,
/// so that both can log the reason.
async fn refusing<T>(result: Result<T, DiscoveryError>, stream: &mut PeerStream) -> Result<T, DiscoveryError> {
    if let Some(refusal) = result.as_ref().err().and_then(Exchange::refusal) {
        let _closed = write(stream, &refusal).await;
    }
    result
}

async fn write(stream: &mut PeerStream, frame: &[u8]) -> Result<(), Failure> {
    Ok(timeout(TIMEOUT, stream.send(frame)).await??)
}

/// Reads one frame, and returns it without its length prefix.
async fn read(stream: &mut PeerStream, time_limit: Duration) -> Result<Bytes, Failure> {
    let frame = async {
        let prefix = stream.prefix().await.map_err(|error| advice(&error).map_or(Failure::Closed, Failure::Tls))?;
        let length = u32::from_be_bytes(prefix);
        if &prefix == b"HTTP" {
            return Err(Failure::Http);
        }
        let fitting = usize::try_from(length).ok().filter(|length| *length <= MAX_DISCOVERY_FRAME);
        let length = fitting.ok_or_else(|| DiscoveryError::Malformed(format!("a length of {length} bytes")))?;
        Ok(stream.body(length).await?)
    };
    timeout(time_limit, frame).await?
}

fn nonce() -> Nonce {
    random::uuid().into_bytes()
}

/// Whether a connection from `local` to `remote` leaves this machine. A connection to one of the machine's own
/// addresses has the same address at both ends, or goes to loopback.
fn is_other_machine(local: IpAddr, remote: IpAddr) -> bool {
    local != remote && !remote.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_foreign_address_is_another_machine() {
        let other = |local: &str, remote: &str| {
            is_other_machine(local.parse().expect("an address"), remote.parse().expect("an address"))
        };
        assert!(other("192.0.2.1", "192.0.2.2"));
        assert!(!other("192.0.2.1", "192.0.2.1") && !other("127.0.0.1", "127.0.0.2"));
        assert!(["localhost", "127.0.0.2", "::1"].into_iter().all(is_loopback) && !is_loopback("192.0.2.1"));
    }
}
