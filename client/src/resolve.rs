//! Resolves host names.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use tokio::sync::oneshot;

/// Returns the socket addresses of a host. A separate thread resolves the name, because a runtime waits for its own
/// threads when it shuts down, and an unresponsive resolver blocks for many seconds.
pub(crate) async fn resolve((host, port): &(Arc<str>, u16)) -> std::io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, *port)]);
    }
    let (send, receive) = oneshot::channel();
    let (host, port) = (Arc::clone(host), *port);
    let look_up = move || {
        // `send` fails only if the connection attempt was cancelled and no longer needs the addresses.
        let _ignored = send.send((&*host, port).to_socket_addrs().map(Iterator::collect));
    };
    std::thread::Builder::new().name("resolver".to_owned()).spawn(look_up)?;
    receive.await.unwrap_or_else(|_| Err(std::io::Error::other("the resolver has ended")))
}
