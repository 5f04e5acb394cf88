//! The reads and writes of a [`Socket`] with TLS.
//!
//! Received records are decrypted inside the buffer of the frame reader. Responses stay in the queue as clear text
//! until the kernel has room, so a slow client holds no second copy of them.

use std::cell::RefCell;

use bytes::{Buf, Bytes};
use millrace_client::certificates::in_words;

use super::{ReadOutcome, Socket, WRITE_SIZE};
use crate::net::frame::{FrameError, FrameReader};
use crate::net::records::{MAX_RECORD, ReadEnd, Records};

/// The fewest bytes that a write may encrypt.
const MIN_WRITE: usize = 64 * 1024;

/// The most bytes that a write encrypts. It then takes about as long as one without TLS.
const MAX_WRITE: usize = WRITE_SIZE / 2;

/// Each byte of record headers and tags counts this many times against the read budget of a turn. A tiny record costs
/// as much as several hundred bytes in a full one.
const OVERHEAD_WEIGHT: usize = 16;

thread_local! {
    /// The buffer in which all connections of an arbiter encrypt their responses.
    static SEALED: RefCell<Vec<u8>> = RefCell::new(Vec::with_capacity(MAX_WRITE + 2 * MAX_RECORD));
}

/// The TLS state of a socket.
#[derive(Debug)]
pub(super) struct TlsState {
    records: Records,
    /// Encrypted bytes that the kernel has not taken yet. They precede all queued responses.
    unsent: Bytes,
    /// The bytes that the next write may encrypt.
    write_size: usize,
}

impl TlsState {
    /// Returns the result of a read if the client has closed the TLS connection or broken its rules.
    pub(super) fn end(&self) -> Option<ReadOutcome> {
        self.records.end().map(|end| match end {
            ReadEnd::Closed | ReadEnd::Aborted(_) => ReadOutcome::Ended,
            ReadEnd::Failed(error) => ReadOutcome::Invalid(FrameError::Tls(error)),
        })
    }

    /// Decrypts the records that the last `count` bytes in `reader` have completed. Returns the cost of that work
    /// beyond `count`, in bytes of the read budget.
    pub(super) fn decrypt(&mut self, reader: &mut FrameReader, count: usize) -> usize {
        OVERHEAD_WEIGHT * reader.decrypt(count, |sealed| self.records.open(sealed))
    }
}

impl Socket {
    /// Makes the socket speak TLS, before its first read. `received` has the bytes that arrived after the handshake.
    pub(crate) fn encrypt(&self, records: Records, received: &[u8]) {
        let mut tls = TlsState { records, unsent: Bytes::new(), write_size: MIN_WRITE };
        let mut reader = self.reader.borrow_mut();
        reader.expect_records(received, MAX_RECORD);
        tls.decrypt(&mut reader, received.len());
        self.tls.get_or_init(|| Box::new(RefCell::new(tls)));
    }

    /// The encrypted bytes that the kernel has not taken yet.
    pub(super) fn unsent_records(&self) -> usize {
        self.tls.get().map_or(0, |tls| tls.borrow().unsent.len())
    }

    /// Encrypts one piece of the queued responses, and writes it with one system call if the kernel has room.
    pub(super) fn flush_encrypted(&self, tls: &mut TlsState) {
        // Requests from before a fatal alert are still handled, but their responses may not be sent.
        if matches!(tls.records.end(), Some(ReadEnd::Aborted(_))) {
            tls.unsent = Bytes::new();
            self.out.borrow_mut().clear();
            self.out_bytes.set(0);
        }
        if !tls.unsent.is_empty() {
            let written = self.write(&tls.unsent);
            self.out_bytes.set(self.out_bytes.get().saturating_sub(written));
            tls.unsent.advance(written);
            if !tls.unsent.is_empty() {
                return;
            }
            // An empty `Bytes` still holds its allocation.
            tls.unsent = Bytes::new();
        }
        let mut out = self.out.borrow_mut();
        if out.is_empty() || !self.can_write() {
            return;
        }
        SEALED.with_borrow_mut(|sealed| {
            sealed.clear();
            match tls.records.seal(&mut out, sealed, tls.write_size) {
                Ok(taken) => {
                    let written = self.write(sealed);
                    tls.unsent = Bytes::copy_from_slice(&sealed[written..]);
                    tls.write_size = next_write_size(tls.write_size, sealed.len(), written);
                    self.out_bytes.set(self.out_bytes.get().saturating_sub(taken) + tls.unsent.len());
                }
                Err(error) => {
                    tracing::warn!(%error, "closed a TLS connection; its client will connect again");
                    self.broken.set(true);
                }
            }
        });
    }

    /// Tells a TLS client that the connection ends, if the kernel takes that record at once. Without it, OpenSSL
    /// reports an error instead of a closed connection. Logs a fatal alert of either side.
    pub(crate) fn end_tls(&self) {
        let Some(mut tls) = self.tls.get().map(|tls| tls.borrow_mut()) else { return };
        let client = || self.stream.peer_addr().ok().map(tracing::field::display);
        match tls.records.end() {
            Some(ReadEnd::Aborted(alert)) => {
                let alert = in_words(&alert);
                tracing::warn!(client = client(), alert, "a client has ended its connection with a fatal TLS alert");
            }
            Some(ReadEnd::Failed(error)) => {
                tracing::warn!(client = client(), %error, "ended the connection of a client with a TLS alert");
            }
            None | Some(ReadEnd::Closed) => {}
        }
        if tls.unsent.is_empty()
            && let Ok(records) = tls.records.last_records()
        {
            self.write(&records);
        }
    }

    /// Writes `bytes` until the socket is blocked or broken. Returns the number of written bytes.
    fn write(&self, bytes: &[u8]) -> usize {
        let mut written = 0;
        while written < bytes.len() && self.can_write() {
            match self.stream.try_write(&bytes[written..]) {
                Ok(count) => written += count,
                Err(error) => self.write_failed(&error),
            }
        }
        self.count_sent(written);
        written
    }
}

/// Returns the size of the next write, after the kernel has taken `written` of `offered` bytes.
///
/// The size follows what the kernel takes, because the rest is copied and stays in memory until the client has read.
fn next_write_size(size: usize, offered: usize, written: usize) -> usize {
    let next = if written < offered { written } else { size.max(2 * written) };
    next.clamp(MIN_WRITE, MAX_WRITE)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the bytes that stay unsent after each turn, if the kernel takes at most `room` bytes per turn.
    fn unsent(size: &mut usize, room: usize) -> Vec<usize> {
        let turn = |_| {
            let offered = *size;
            let written = room.min(*size);
            *size = next_write_size(*size, offered, written);
            offered - written
        };
        (0..10).map(turn).collect()
    }

    #[test]
    fn writes_grow_for_a_fast_client_and_shrink_for_a_slow_one() {
        let mut size = MIN_WRITE;
        assert!(unsent(&mut size, 100_000).iter().all(|bytes| *bytes <= 100_000));
        unsent(&mut size, usize::MAX);
        assert_eq!(size, MAX_WRITE);
        assert_eq!(unsent(&mut size, 0)[1..], [MIN_WRITE; 9]);
    }

    #[test]
    fn a_small_response_leaves_the_size_as_it_is() {
        assert_eq!([MIN_WRITE, MAX_WRITE].map(|size| next_write_size(size, 100, 100)), [MIN_WRITE, MAX_WRITE]);
    }
}
