//! Addresses of the nodes in a run. They depend on the tool's process id, so two runs on one machine do not collide.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use super::routes::{CLIENTS, Node};

/// Time limit for connecting on this machine.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Ports for clients, other brokers and the admin interface, if each broker has an address of its own.
const CLIENT_PORT: u16 = 9092;
const PEER_PORT: u16 = 9192;
const ADMIN_PORT: u16 = 9644;
/// The distance between the relay port ranges of two sending brokers, when all brokers share one IP address.
///
/// The relay from broker `from` to broker `to` listens on `PEER_PORT + SHARED_PORT_STEP * from + to`.
const SHARED_PORT_STEP: u16 = 1000;

/// The addresses of a run.
#[derive(Debug, Clone)]
pub(crate) enum Addresses {
    /// All nodes share this loopback address, and use different ports.
    Loopback(Ipv4Addr),
    /// Each node has its own address, in a /24 network that only this run uses. The field is the network's prefix.
    Separate([u8; 3]),
}

impl Addresses {
    /// Derives a loopback address from the process id, so that concurrent runs can use the same port numbers.
    pub(crate) fn loopback() -> Self {
        let [_, high, middle, low] = std::process::id().to_be_bytes();
        Self::Loopback(Ipv4Addr::new(127, 64 | (high & 63), middle, low))
    }

    /// A network for this run, in the range that is reserved for network benchmarks (RFC 2544).
    pub(crate) fn separate() -> Self {
        let [_, _, middle, low] = std::process::id().to_be_bytes();
        Self::Separate([198, 18 | (middle & 1), low])
    }

    /// The address of a node.
    pub(crate) fn host(&self, node: Node) -> Ipv4Addr {
        match self {
            Self::Loopback(address) => *address,
            Self::Separate([a, b, c]) => Ipv4Addr::new(*a, *b, *c, if node == CLIENTS { 254 } else { node }),
        }
    }

    fn at(&self, node: Node, port: u16) -> String {
        let shift = match self {
            Self::Loopback(_) => u16::from(node),
            Self::Separate(_) => 0,
        };
        format!("{}:{}", self.host(node), port + shift)
    }

    /// Address on which a broker listens for clients.
    pub(crate) fn client(&self, broker: Node) -> String {
        self.at(broker, CLIENT_PORT)
    }

    /// Address on which a broker listens for other brokers.
    pub(crate) fn peer(&self, broker: Node) -> String {
        self.at(broker, PEER_PORT)
    }

    /// Address of the relay from one broker to another.
    pub(crate) fn relay(&self, from: Node, to: Node) -> String {
        self.at(to, PEER_PORT + SHARED_PORT_STEP * u16::from(from))
    }

    /// Address of a broker's admin interface.
    pub(crate) fn admin(&self, broker: Node) -> String {
        match self {
            Self::Loopback(_) => self.at(broker, ADMIN_PORT),
            Self::Separate(_) => format!("127.0.0.1:{ADMIN_PORT}"),
        }
    }
}

/// Connects to an address of this machine.
pub(crate) fn connect(address: &str) -> std::io::Result<TcpStream> {
    let address: SocketAddr = address.parse().map_err(|_| std::io::ErrorKind::InvalidInput)?;
    TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn all_addresses_are_different() {
        for addresses in [Addresses::loopback(), Addresses::separate()] {
            let mut all = BTreeSet::new();
            let mut count = 0;
            for id in 1..=9 {
                let mut own = vec![addresses.client(id), addresses.peer(id)];
                if matches!(addresses, Addresses::Loopback(_)) {
                    own.push(addresses.admin(id));
                    own.extend((1..=9).map(|from| addresses.relay(from, id)));
                }
                count += own.len();
                all.extend(own);
            }
            assert_eq!(all.len(), count, "{addresses:?}");
        }
    }
}
