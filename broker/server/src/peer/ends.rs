//! Lets any thread check whether another broker has closed its connections.
//!
//! When a broker is killed, the kernel closes its connections within microseconds. Its clients then ask this broker for
//! the new leader, possibly before the sessions actor has noticed the close. Without this check, the response would
//! name the dead leader.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::sync::Arc;

use millrace_cluster::sessions::LinkId;
use millrace_storage::platform;
use millrace_types::BrokerId;
use parking_lot::Mutex;

/// A duplicate file descriptor for each peer connection, so that any thread can poll it for a close.
#[derive(Debug, Default)]
pub(crate) struct SocketHandles {
    links: Mutex<BTreeMap<LinkId, (BrokerId, Arc<TcpStream>)>>,
}

impl SocketHandles {
    /// Starts watching a connection to `broker` for a close, until [`SocketHandles::remove`] is called. Returns the
    /// duplicate of its socket.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub(super) fn add(&self, link: LinkId, broker: BrokerId, stream: &impl AsFd) -> io::Result<Arc<TcpStream>> {
        let second = Arc::new(TcpStream::from(stream.as_fd().try_clone_to_owned()?));
        self.links.lock().insert(link, (broker, Arc::clone(&second)));
        Ok(second)
    }

    /// Stops watching a connection that has ended.
    pub(super) fn remove(&self, link: LinkId) {
        // Keep the removed entry in a variable, so that its descriptor is closed only after the lock is released.
        let _second = self.links.lock().remove(&link);
    }

    /// Returns the brokers that have closed a connection since the last call. The sessions actor may not know of these
    /// closes yet.
    pub(crate) fn take_closed(&self) -> Vec<BrokerId> {
        let mut links = self.links.lock();
        // A close that this misses is no harm: the sessions actor learns of every close later.
        let is_closed = platform::closed(&links.values().map(|(_, stream)| stream.as_fd()).collect::<Vec<_>>());
        let closed: Vec<LinkId> =
            links.keys().copied().zip(is_closed).filter_map(|(id, is)| is.then_some(id)).collect();
        closed.iter().filter_map(|link| links.remove(link)).map(|(broker, _)| broker).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn an_end_is_seen_at_once_whatever_is_left_to_read() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bound");
        let address = listener.local_addr().expect("an address");
        let connect = || (TcpStream::connect(address).expect("connected"), listener.accept().expect("accepted").0);
        let ends = SocketHandles::default();
        let pairs: Vec<_> = (0..3).map(|_| connect()).collect();
        for (id, (_, served)) in (1..).zip(&pairs) {
            ends.add(id, BrokerId(7), served).expect("watched");
        }
        assert!(ends.take_closed().is_empty());
        let mut pairs = pairs.into_iter();
        let (mut first, served) = pairs.next().expect("one");
        let (second, _served) = pairs.next().expect("one");
        let _third = pairs.next();
        first.write_all(b"unread").expect("written");
        drop(first);
        ends.remove(2);
        drop(second);
        assert_eq!(ends.take_closed(), [BrokerId(7)], "the second is watched no longer");
        assert!(ends.take_closed().is_empty(), "each close is reported once");
        assert_eq!(ends.links.lock().len(), 1);
        drop(served);
    }
}
