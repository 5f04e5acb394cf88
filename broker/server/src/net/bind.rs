//! Binds a port in both address families, where its address stands for more than one.
//!
//! Clients try the addresses of `localhost` in any order, and some give up at the first refusal.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::task::{Context, Poll};

use socket2::{Domain, Socket, Type};

/// The maximum number of connections that the kernel queues until they are accepted.
const BACKLOG: i32 = 1_024;

/// The addresses that a port gets beside its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Twin {
    /// None.
    Never,
    /// `[::]` beside `0.0.0.0`.
    OfWildcard,
    /// That, and one loopback address beside the other. This is for `localhost`, and where the user has named no host.
    OfLoopback,
}

impl Twin {
    /// The twin of an address with this `host`. `is_default` tells that the user has not chosen it.
    #[must_use]
    pub fn of_host(host: &str, is_default: bool) -> Self {
        if is_default || host.eq_ignore_ascii_case("localhost") { Self::OfLoopback } else { Self::OfWildcard }
    }

    fn of(self, own: IpAddr) -> Option<IpAddr> {
        match (self, own) {
            (Self::Never, _) => None,
            (_, IpAddr::V4(Ipv4Addr::UNSPECIFIED)) => Some(Ipv6Addr::UNSPECIFIED.into()),
            (Self::OfLoopback, IpAddr::V4(Ipv4Addr::LOCALHOST)) => Some(Ipv6Addr::LOCALHOST.into()),
            (Self::OfLoopback, IpAddr::V6(Ipv6Addr::LOCALHOST)) => Some(Ipv4Addr::LOCALHOST.into()),
            _ => None,
        }
    }
}

/// Binds the first of `addresses` that exists on this machine, and its `twin` if that exists too. The sockets do not
/// block.
///
/// # Errors
/// None exists, or the first is in use. With the next one, two brokers could share one name and port.
pub fn bind(addresses: &[SocketAddr], twin: Twin) -> io::Result<Vec<TcpListener>> {
    let mut failure = io::Error::new(ErrorKind::AddrNotAvailable, "the host has no address");
    for address in addresses {
        match listen(*address, false) {
            Ok(first) => {
                let own = first.local_addr()?;
                let second = twin.of(own.ip()).and_then(|ip| listen_beside(SocketAddr::new(ip, own.port())));
                return Ok([first].into_iter().chain(second).collect());
            }
            Err(error) if error.kind() == ErrorKind::AddrInUse => return Err(error),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// A machine may lack the other family, and another program may have had the address for years.
fn listen_beside(address: SocketAddr) -> Option<TcpListener> {
    let bound = listen(address, true);
    if bound.as_ref().is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
        tracing::warn!(%address, "another program has this address, so clients that use a host name may reach it instead");
    }
    bound.ok()
}

fn listen(address: SocketAddr, is_one_family: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        socket.set_only_v6(is_one_family)?;
    }
    // Without `SO_REUSEADDR`, a restart would have to wait until the connections of the last process have timed out.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// The sockets of one port, on the runtime of the thread that accepts its connections.
#[derive(Debug)]
pub struct Acceptor(Vec<tokio::net::TcpListener>);

impl Acceptor {
    /// Registers copies of `sockets` with the current runtime.
    ///
    /// # Errors
    /// The process has no descriptor left.
    pub fn new(sockets: &[TcpListener]) -> io::Result<Self> {
        let register = |socket: &TcpListener| tokio::net::TcpListener::from_std(socket.try_clone()?);
        sockets.iter().map(register).collect::<io::Result<_>>().map(Self)
    }

    /// Waits for a connection on any of the sockets.
    ///
    /// # Errors
    /// As for one socket.
    pub async fn accept(&mut self) -> io::Result<(tokio::net::TcpStream, SocketAddr)> {
        // The sockets take turns, so that a flood on one does not starve the other.
        self.0.reverse();
        let poll = |context: &mut Context<'_>| {
            self.0.iter().map(|socket| socket.poll_accept(context)).find(Poll::is_ready).unwrap_or(Poll::Pending)
        };
        std::future::poll_fn(poll).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wildcard_and_an_unchosen_loopback_address_get_a_twin() {
        let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
        for (address, twin, second) in [
            ("127.0.0.1:0", Twin::OfLoopback, Some("::1")),
            ("0.0.0.0:0", Twin::OfWildcard, Some("::")),
            ("127.0.0.1:0", Twin::OfWildcard, None),
            ("0.0.0.0:0", Twin::Never, None),
        ] {
            let sockets = bind(&[address.parse().unwrap()], twin).unwrap();
            let bound: Vec<SocketAddr> = sockets.iter().map(|socket| socket.local_addr().unwrap()).collect();
            let expected = if has_ipv6 { second } else { None };
            assert_eq!(bound.get(1).copied(), expected.map(|ip| SocketAddr::new(ip.parse().unwrap(), bound[0].port())));
            assert_eq!(bind(&bound, twin).unwrap_err().kind(), ErrorKind::AddrInUse);
        }
    }
}
