//! The UDP socket of gossip, on the address of the peer listener.
//!
//! Outgoing datagrams are sealed (protected with the cluster key) here, and incoming ones are verified. So the sessions
//! actor sees only authentic datagrams, and each only once (`docs/design/metadata.md#gossip`).
//!
//! A broker with a hanging thread sends and accepts no datagrams.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metrics::Counter;
use millrace_cluster::keys::{
    ClusterTag, DatagramError, Freshness, KeyRing, MAX_DATAGRAM, NONCE_LENGTH, ReplayGuard, SEAL_LENGTH, nonce_of,
};
use millrace_metadata::gossip::{MAX_PAYLOAD, Process, sender_of};
use millrace_types::{BrokerId, Instant};
use tokio::net::UdpSocket;
use tokio::sync::watch;

use super::control::Io;
use super::names::CachedAddresses;
use crate::config::PeerAddress;
use crate::metrics::{
    GOSSIP_CHALLENGES, GOSSIP_RECEIVED, GOSSIP_RECEIVED_BYTES, GOSSIP_REFUSED, GOSSIP_SENT, GOSSIP_SENT_BYTES,
    GOSSIP_UNSENT,
};
use crate::random;

const _: () = assert!(MAX_PAYLOAD + SEAL_LENGTH <= MAX_DATAGRAM, "every payload can be sealed");

/// The minimum interval between two warnings about datagrams that match none of the cluster keys.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The age at which the addresses of a host name are looked up again.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

/// How long receiving pauses after an error, so that a lasting error does not keep the thread busy.
const PAUSE: Duration = Duration::from_millis(10);

/// The last look-up of a broker's host name.
struct Lookup {
    address: PeerAddress,
    known: watch::Receiver<CachedAddresses>,
    began: Instant,
}

/// The socket, with the addresses that it needs.
pub(super) struct Datagrams {
    socket: UdpSocket,
    local: SocketAddr,
    /// A hash of the cluster id, and fallback keys derived from that id for brokers without a key file. Set on first
    /// use, because a new cluster has no id yet when the socket is bound.
    cluster: OnceCell<(ClusterTag, Arc<KeyRing>)>,
    guard: RefCell<ReplayGuard>,
    lookups: RefCell<BTreeMap<BrokerId, Lookup>>,
    next_warning: Cell<Instant>,
    /// The counters of datagrams and of their bytes.
    sent: (Counter, Counter),
    received: (Counter, Counter),
}

impl Datagrams {
    /// Binds the address of the peer listener. The broker also works without gossip, so a failure is only logged.
    pub(super) fn bind(me: BrokerId, listener: io::Result<SocketAddr>) -> Option<Rc<Self>> {
        let bound = listener.and_then(|local| {
            let socket = std::net::UdpSocket::bind(local)?;
            socket.set_nonblocking(true)?;
            Ok((UdpSocket::from_std(socket)?, local))
        });
        let (socket, local) = bound
            .inspect_err(|error| {
                tracing::warn!(%error, "cannot bind the peer address for UDP: gossip will report this broker as down");
            })
            .ok()?;
        Some(Rc::new(Self {
            socket,
            local,
            cluster: OnceCell::new(),
            guard: RefCell::new(ReplayGuard::new(me, random::seed())),
            lookups: RefCell::default(),
            next_warning: Cell::new(Instant::ZERO),
            sent: (metrics::counter!(GOSSIP_SENT), metrics::counter!(GOSSIP_SENT_BYTES)),
            received: (metrics::counter!(GOSSIP_RECEIVED), metrics::counter!(GOSSIP_RECEIVED_BYTES)),
        }))
    }

    /// Returns the hash of the cluster id and the fallback keys; `None` while the metadata has no cluster id yet.
    fn cluster(&self, io: &Io) -> Option<&(ClusterTag, Arc<KeyRing>)> {
        let image = io.common.directory.image();
        let id = Some(image.cluster_id()).filter(|id| !id.is_empty())?;
        Some(self.cluster.get_or_init(|| (ClusterTag::of(id), Arc::new(KeyRing::of_cluster(id)))))
    }

    /// Protects a payload with the cluster key and sends it. If it cannot be sent at once, it is dropped. That is
    /// harmless, since gossip repeats all important information.
    pub(super) fn send(&self, io: &Io, to: BrokerId, payload: &[u8]) {
        let nonce = self.guard.borrow_mut().nonce(to);
        self.send_with(io, to, nonce, payload);
    }

    fn send_with(&self, io: &Io, to: BrokerId, nonce: [u8; NONCE_LENGTH], payload: &[u8]) {
        if io.common.is_mute() {
            return;
        }
        let keys = io.peer_acceptor.tls.keys().filter(|_| io.peer_acceptor.tls.mode().sends_secured());
        let datagram =
            self.cluster(io).and_then(|(tag, keyless)| keys.as_ref().unwrap_or(keyless).seal(*tag, nonce, payload));
        let (Some(datagram), Some(target)) = (datagram, self.resolve(io, to)) else {
            return metrics::counter!(GOSSIP_UNSENT, "reason" => "address").increment(1);
        };
        match socket2::SockRef::from(&self.socket).send_to(&datagram, &target.into()) {
            Ok(_) => count(&self.sent, &datagram),
            Err(error) => {
                tracing::debug!(broker = %to, %target, %error, "cannot send a datagram");
                metrics::counter!(GOSSIP_UNSENT, "reason" => "socket").increment(1);
            }
        }
    }

    /// The address of a broker; `None` until its host name has been looked up.
    fn resolve(&self, io: &Io, broker: BrokerId) -> Option<SocketAddr> {
        let address = io.address_of(broker)?;
        let now = io.common.clock.instant();
        if let Ok(ip) = address.host().parse() {
            return target(self.local, &[SocketAddr::new(ip, address.port())]);
        }
        let mut lookups = self.lookups.borrow_mut();
        let is_fresh = |lookup: &Lookup| now < lookup.began.after(LOOKUP_INTERVAL);
        if !lookups.get(&broker).is_some_and(|lookup| lookup.address == address && is_fresh(lookup)) {
            lookups.retain(|_, lookup| is_fresh(lookup));
            lookups.insert(broker, Lookup { known: io.names.look_up(&address), address, began: now });
        }
        target(self.local, &lookups.get(&broker)?.known.borrow().addresses)
    }

    /// Receives datagrams for as long as the thread runs.
    pub(super) async fn receive(self: Rc<Self>, io: Rc<Io>) {
        // The kernel silently truncates a datagram to the buffer's size. One extra byte makes oversized datagrams
        // detectable.
        let mut buffer = [0; MAX_DATAGRAM + 1];
        loop {
            match self.socket.recv_from(&mut buffer).await {
                Ok((length, from)) => self.deliver(&io, &buffer[..length], from),
                Err(error) => {
                    tracing::debug!(%error, "cannot receive a datagram");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }

    fn deliver(&self, io: &Io, datagram: &[u8], from: SocketAddr) {
        let Some((tag, keyless)) = self.cluster(io).filter(|_| !io.common.is_mute()) else { return };
        let keys = io.peer_acceptor.tls.keys();
        let mode = io.peer_acceptor.tls.mode();
        let ring = keys.as_ref().unwrap_or(keyless);
        let opened = match ring.open(*tag, datagram) {
            Err(DatagramError::Key) if keys.is_some() && mode.accepts_plain() => keyless.open(*tag, datagram),
            opened => opened,
        };
        let reason = match opened {
            Ok(payload) => match self.admit(io, datagram, payload) {
                Ok(()) => return,
                Err(reason) => reason,
            },
            Err(DatagramError::Format) => "format",
            Err(DatagramError::Cluster) => "cluster",
            Err(DatagramError::Key) => {
                self.warn_of_key(io.common.clock.instant(), from, ring);
                "key"
            }
        };
        metrics::counter!(GOSSIP_REFUSED, "reason" => reason).increment(1);
    }

    /// Passes on the payload of an authentic datagram if it is new. The error is the reason for the metric.
    fn admit(&self, io: &Io, datagram: &[u8], payload: Vec<u8>) -> Result<(), &'static str> {
        let image = io.common.directory.image();
        let nonce = nonce_of(datagram).ok_or("format")?;
        let writer = sender_of(&payload);
        let registered = |broker| {
            Some(Process { broker, start: image.start_of(broker)?, incarnation: image.broker(broker)?.incarnation })
        };
        let freshness = self.guard.borrow_mut().check(nonce, writer, registered);
        match freshness {
            Freshness::Fresh => {
                if !payload.is_empty() && !io.common.arrivals.push_datagram(Bytes::from(payload)) {
                    return Err("queue");
                }
                count(&self.received, datagram);
            }
            Freshness::Replayed => return Err("replay"),
            Freshness::Unproven(broker, challenge) => {
                metrics::counter!(GOSSIP_CHALLENGES).increment(1);
                // It goes to the broker's known address, since the source of a datagram can be forged.
                self.send_with(io, broker, challenge, &[]);
            }
            Freshness::Unknown => {}
        }
        Ok(())
    }

    fn warn_of_key(&self, now: Instant, from: SocketAddr, ring: &KeyRing) {
        if now >= self.next_warning.get() {
            self.next_warning.set(now.after(WARNING_INTERVAL));
            tracing::warn!(
                %from,
                keys = %ring,
                "refused gossip with an unknown key: `cluster.key.file` must hold the first key of every broker, and \
                 `peer.tls` may differ between brokers by one step only"
            );
        }
    }
}

fn count(counters: &(Counter, Counter), datagram: &[u8]) {
    let (datagrams, bytes) = counters;
    datagrams.increment(1);
    bytes.increment(datagram.len() as u64);
}

/// Returns the first of a host's addresses that a socket bound to `local` can reach, preferring the socket's own IP
/// version. A socket bound to `[::]` also reaches IPv4, through IPv4-mapped addresses.
fn target(local: SocketAddr, addresses: &[SocketAddr]) -> Option<SocketAddr> {
    let mapped = |address: &SocketAddr| match address.ip() {
        IpAddr::V4(ip) if local.ip().is_unspecified() => {
            Some(SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()))
        }
        _ => None,
    };
    let same = addresses.iter().find(|address| address.is_ipv4() == local.is_ipv4());
    same.copied().or_else(|| addresses.iter().find_map(mapped))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_of_a_family_that_the_socket_reaches() {
        let parse = |text: &str| text.parse::<SocketAddr>().expect("an address");
        let four = parse("127.0.0.1:1");
        let six = parse("[::1]:1");
        assert_eq!(target(four, &[six, four]), Some(four));
        assert_eq!(target(parse("0.0.0.0:1"), &[six]), None);
        assert_eq!(target(six, &[four]), None);
        assert_eq!(target(parse("[::]:1"), &[four, six]), Some(six));
        assert_eq!(target(parse("[::]:1"), &[four]), Some(parse("[::ffff:127.0.0.1]:1")));
    }
}
