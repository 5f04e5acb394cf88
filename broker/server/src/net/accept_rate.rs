//! Applies the limits on new connections per second in a listener's accept loop (KIP-612).

use std::net::SocketAddr;
use std::sync::Arc;

use millrace_node::quota::{Admission, Quotas};
use millrace_types::Instant;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

/// The most refused connections of one listening socket that wait for their close. Each of them holds a descriptor, so
/// further ones are closed at once.
const MAX_DELAYED: usize = 32;

/// The connection rates of one listening socket.
#[derive(Debug)]
pub(crate) struct AcceptRate {
    delayed: Arc<Semaphore>,
}

impl AcceptRate {
    pub(crate) fn new() -> Self {
        Self { delayed: Arc::new(Semaphore::new(MAX_DELAYED)) }
    }

    /// Returns a new connection once the broker's rate allows it, or `None` if its address is over its quota. Other
    /// connections stay in the kernel's backlog while this method waits.
    pub(crate) async fn admit(
        &self,
        quotas: &Quotas,
        now: Instant,
        stream: TcpStream,
        client: SocketAddr,
    ) -> Option<TcpStream> {
        match quotas.admit(now, client.ip()) {
            Admission::Serve(pause) => {
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
                Some(stream)
            }
            Admission::Close(delay) => {
                tracing::debug!(%client, "closing a connection: its address exceeds connection_creation_rate");
                if let Ok(slot) = Arc::clone(&self.delayed).try_acquire_owned() {
                    actix_rt::spawn(async move {
                        tokio::time::sleep(delay).await;
                        drop((stream, slot));
                    });
                }
                None
            }
        }
    }
}
