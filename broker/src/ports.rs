//! Free ports that stay with a broker while it is stopped.

use std::io;
use std::net::SocketAddr;

use millrace_server::error::StartError;
use tokio::net::TcpSocket;

/// The address that asks for a free port.
pub(crate) const ANY_PORT: &str = "127.0.0.1:0";

/// Sockets that are bound with `SO_REUSEADDR` and never listen.
///
/// Linux gives their ports to nobody who asks for a free one, but lets the broker bind them by number. Clients of a
/// stopped broker are refused, as by a closed port.
#[derive(Debug, Default)]
pub(crate) struct ReservedPorts(Vec<TcpSocket>);

impl ReservedPorts {
    /// Returns a list of addresses with a reserved port in place of each [`ANY_PORT`].
    pub(crate) fn fill(&mut self, addresses: &str) -> Result<String, StartError> {
        let filled = addresses.split(',').map(|one| match one.trim_end().strip_suffix(ANY_PORT) {
            Some(name) => self.reserve().map(|address| format!("{name}{address}")),
            None => Ok(one.to_owned()),
        });
        let filled: io::Result<Vec<String>> = filled.collect();
        Ok(filled.map_err(|source| StartError::Bind { address: ANY_PORT.to_owned(), source })?.join(","))
    }

    fn reserve(&mut self) -> io::Result<SocketAddr> {
        let socket = TcpSocket::new_v4()?;
        // The option comes second, so that the kernel chooses a port that no other socket has.
        socket.bind(([127, 0, 0, 1], 0).into())?;
        socket.set_reuseaddr(true)?;
        let address = socket.local_addr()?;
        // Systems such as macOS would refuse the broker's own socket, so the port is released there.
        let second = TcpSocket::new_v4()?;
        second.set_reuseaddr(true)?;
        if second.bind(address).is_ok() {
            self.0.push(socket);
        }
        Ok(address)
    }
}
