//! Finds out whether a client has closed its connection, without reading from it. A muted connection is not read, so it
//! would otherwise outlive its client by the rest of the mute.

use std::os::fd::AsFd;

use millrace_storage::platform;

/// No Produce request with a record is shorter than this. The message that ends a TLS connection is.
const SHORTEST_PRODUCE: u64 = 90;

/// The state of a client whose connection is not being read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdleClientState {
    /// The connection is open.
    Connected,
    /// The client has closed the connection, and the unread bytes may be records that it has sent with acks=0.
    LeftRecords,
    /// The client has closed the connection, and the unread bytes contain no records.
    Left,
}

impl IdleClientState {
    /// Asks the kernel about `socket`. `buffered` is the number of bytes that were read but are not handled yet.
    pub(super) fn of(socket: &impl AsFd, buffered: usize) -> Self {
        if platform::closed(&[socket.as_fd()]) == [false] {
            return Self::Connected;
        }
        let unread = rustix::io::ioctl_fionread(socket).unwrap_or(0) + buffered as u64;
        if unread < SHORTEST_PRODUCE { Self::Left } else { Self::LeftRecords }
    }
}
