//! Lets another thread close client connections when their arbiter hangs. Otherwise each client would wait for its
//! request to time out before trying another broker.
//!
//! Until an arbiter takes over a new connection, this module holds a duplicate of its file descriptor. After that it
//! shares the arbiter's socket, so no extra descriptor is needed.

use std::collections::BTreeMap;
use std::io;
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use socket2::SockRef;

/// A socket handle through which another thread can close a connection.
#[derive(Debug)]
enum Handle {
    /// A duplicate file descriptor, held until an arbiter takes over the connection.
    Waiting(TcpStream),
    /// The socket itself, shared with the arbiter that serves the connection.
    Served(Arc<tokio::net::TcpStream>),
}

impl Handle {
    fn shut_down(&self) {
        // An error means that the connection has already ended.
        let _ended = match self {
            Self::Waiting(stream) => stream.shutdown(Shutdown::Both),
            Self::Served(stream) => SockRef::from(&**stream).shutdown(Shutdown::Both),
        };
    }
}

/// Lets any thread close client connections. Holds a socket handle for each, keyed by connection number.
#[derive(Debug, Default)]
pub(crate) struct HangUps {
    streams: Mutex<BTreeMap<u64, Handle>>,
    /// The number of connections that no arbiter has taken over yet ([`Handle::Waiting`]).
    waiting: AtomicUsize,
    last: AtomicU64,
}

impl HangUps {
    /// Registers a connection until the returned guard is dropped.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub(crate) fn add(self: &Arc<Self>, stream: &TcpStream) -> io::Result<HangUp> {
        let second = stream.try_clone()?;
        let number = self.last.fetch_add(1, Ordering::Relaxed);
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.streams.lock().insert(number, Handle::Waiting(second));
        Ok(HangUp { all: Arc::clone(self), number })
    }

    /// Returns the number of connections that wait for their arbiter.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    fn release(&self, handle: Option<Handle>) {
        if let Some(Handle::Waiting(second)) = handle {
            drop(second);
            self.waiting.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Closes every connection. Their arbiters notice it as soon as they run again.
    pub(crate) fn hang_up_all(&self) {
        for stream in self.streams.lock().values() {
            stream.shut_down();
        }
    }
}

/// A guard that keeps a connection registered, so that other threads can close it.
#[derive(Debug)]
pub(crate) struct HangUp {
    all: Arc<HangUps>,
    number: u64,
}

impl HangUp {
    /// Replaces the connection's duplicate descriptor with `stream`, the socket that its arbiter now serves.
    pub(super) fn share(&self, stream: Arc<tokio::net::TcpStream>) {
        let replace = |handle| std::mem::replace(handle, Handle::Served(stream));
        let old = self.all.streams.lock().get_mut(&self.number).map(replace);
        self.all.release(old);
    }
}

impl Drop for HangUp {
    fn drop(&mut self) {
        // Two statements, so that the lock is released before the descriptor is closed.
        let handle = self.all.streams.lock().remove(&self.number);
        self.all.release(handle);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_registered_connections_are_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
        let address = listener.local_addr().expect("an address");
        let all = Arc::<HangUps>::default();
        let connect = || {
            let client = TcpStream::connect(address).expect("connected");
            client.set_read_timeout(Some(Duration::from_millis(200))).expect("set");
            (client, listener.accept().expect("accepted").0)
        };
        let (mut first, served) = connect();
        let (mut second, gone) = connect();
        let hang_up = all.add(&served).expect("taken");
        drop(all.add(&gone).expect("taken"));
        assert_eq!(all.streams.lock().len(), 1, "the dropped connection is removed");
        all.hang_up_all();
        assert_eq!(first.read(&mut [0]).expect("the end"), 0);
        assert!(second.read(&mut [0]).is_err(), "the other connection stays open");
        drop(hang_up);
        assert!(all.streams.lock().is_empty());
        assert_eq!(all.waiting(), 0);
    }

    #[tokio::test]
    async fn a_served_connection_is_closed_without_a_second_descriptor() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
        let mut client = TcpStream::connect(listener.local_addr().expect("an address")).expect("connected");
        client.set_read_timeout(Some(Duration::from_secs(30))).expect("set");
        let (served, _) = listener.accept().expect("accepted");
        served.set_nonblocking(true).expect("set");
        let all = Arc::<HangUps>::default();
        let hang_up = all.add(&served).expect("taken");
        assert_eq!(all.waiting(), 1);
        let served = Arc::new(tokio::net::TcpStream::from_std(served).expect("registered"));
        hang_up.share(Arc::clone(&served));
        assert_eq!(all.waiting(), 0);
        all.hang_up_all();
        assert_eq!(client.read(&mut [0]).expect("the end"), 0);
    }
}
