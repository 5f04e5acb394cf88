//! Resolves host names.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use tokio::sync::oneshot;

/// Resolves a host name to socket addresses. Uses a detached thread instead of tokio's blocking pool: a DNS lookup can
/// hang for many seconds, and the runtime would wait for it at shutdown.
pub(crate) async fn resolve(address: &(Arc<str>, u16)) -> std::io::Result<Vec<SocketAddr>> {
    let (host, port) = address;
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, *port)]);
    }
    let (send, receive) = oneshot::channel();
    let host = Arc::clone(host);
    let port = *port;
    let look_up = move || {
        // `send` fails only if the connection attempt was cancelled and no longer needs the addresses.
        let _ignored = send.send((&*host, port).to_socket_addrs().map(Iterator::collect));
    };
    std::thread::Builder::new().name("resolver".to_owned()).spawn(look_up)?;
    receive.await.unwrap_or_else(|_| Err(std::io::Error::other("the resolver has ended")))
}
