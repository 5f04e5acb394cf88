//! A thread for the TLS handshakes of the peer port.
//!
//! A handshake with an RSA key takes milliseconds of processor time, and any unauthenticated client can cause one. On
//! the thread of the peer sockets, a burst of them would delay keepalives and end sessions.

use std::convert::Infallible;
use std::io;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

/// Runs handshakes. The default value has no thread, and runs them in the task of the caller.
#[derive(Debug, Default)]
pub(crate) struct Handshakes {
    /// The thread's runtime, and a channel that ends the thread when it is dropped.
    thread: Option<(Handle, oneshot::Sender<Infallible>)>,
}

impl Handshakes {
    /// Starts the thread. It only polls the handshakes: their sockets stay registered with the caller's runtime.
    pub(crate) fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        crate::metrics::spawn("handshakes", move || drop(runtime.block_on(stopped)))?;
        Ok(Self { thread: Some((handle, stop)) })
    }

    /// Runs `handshake`. If the returned future is dropped, the handshake ends and its socket is closed.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        handshake: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        let Some((runtime, _)) = &self.thread else { return handshake.await };
        let task = runtime.spawn(handshake);
        let _guard = AbortOnDrop(task.abort_handle());
        task.await.map_err(io::Error::other)?
    }
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
