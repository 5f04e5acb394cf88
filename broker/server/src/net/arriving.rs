//! Bounds the memory of large requests for the whole broker (`queued.max.request.bytes`): both partly received requests
//! and unanswered ones.
//!
//! Each connection may start a request of up to `socket.request.max.bytes`, so many clients that stall mid-request
//! could exhaust memory. At the limit, the broker stops reading from connections with a large incomplete request. Only
//! the request closest to completion continues, so that requests still finish and free memory. A client that stalls for
//! longer than [`SILENCE`] is disconnected if other connections are waiting for memory.
//!
//! An incomplete request counts with its whole buffer. Huge pages make that resident before its bytes have arrived.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use millrace_types::Instant;
use parking_lot::Mutex;

use super::hang_up::HangUps;

/// Requests below this size do not count against the memory limit, since every connection has that much memory anyway.
pub(crate) const SMALL: usize = 64 * 1024;

/// How long a client may take to send [`SMALL`] bytes of a large request while other connections wait for memory.
const SILENCE: Duration = Duration::from_secs(3);

/// How often a connection that waits for memory checks whether it may read again.
pub(crate) const AGAIN: Duration = Duration::from_millis(20);

/// A partly received request.
#[derive(Debug, Clone, Copy)]
struct Begun {
    arrived: usize,
    /// The bytes that count against the limit.
    reserved: usize,
    missing: usize,
    /// The time of the request's last progress, and the bytes received by then. Progress means another [`SMALL`] bytes.
    ///
    /// The time is also renewed while the broker pauses reading for lack of memory, so that the pause does not count as
    /// a client stall.
    moved: (Instant, usize),
}

impl Begun {
    fn is_silent(&self, now: Instant) -> bool {
        now.since(self.moved.0) >= SILENCE
    }
}

#[derive(Debug, Default)]
struct Requests {
    begun: BTreeMap<u64, Begun>,
    /// The one connection that may keep reading its request although the memory limit is reached.
    next: Option<u64>,
    /// The stalled connection that was closed last. No other connection is closed until its memory is freed.
    closed: Option<u64>,
}

/// Tracks the memory that large requests use across all connections.
#[derive(Debug)]
pub struct Arriving {
    bound: usize,
    bytes: AtomicUsize,
    /// Total bytes of fully received, unanswered requests. Only connections with at least [`SMALL`] such bytes count.
    in_flight: AtomicUsize,
    requests: Mutex<Requests>,
    hang_ups: Arc<HangUps>,
}

impl Arriving {
    /// Creates a tracker that limits large requests to `bound` bytes in total. Stalled clients are disconnected through
    /// `hang_ups`.
    pub(crate) fn new(bound: usize, hang_ups: Arc<HangUps>) -> Self {
        let (bytes, in_flight) = (AtomicUsize::new(0), AtomicUsize::new(0));
        Self { bound, bytes, in_flight, requests: Mutex::default(), hang_ups }
    }

    /// Returns the bytes that are reserved for incomplete requests.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the memory limit for large requests, in bytes.
    pub const fn bound(&self) -> usize {
        self.bound
    }

    /// Updates the broker's total of complete but unanswered request bytes. One connection's part of that total changes
    /// from `before` to `after`.
    pub(crate) fn exchange_in_flight(&self, before: usize, after: usize) {
        let counted = |bytes: usize| if bytes < SMALL { 0 } else { bytes };
        let (before, after) = (counted(before), counted(after));
        if before != after {
            self.in_flight.fetch_add(after, Ordering::Relaxed);
            self.in_flight.fetch_sub(before, Ordering::Relaxed);
        }
    }

    /// Whether large requests have reached their memory limit.
    fn is_full(&self) -> bool {
        self.bytes().saturating_add(self.in_flight.load(Ordering::Relaxed)) >= self.bound
    }

    /// Records that a connection has received `arrived` bytes of its request, and still lacks `missing` bytes.
    fn note(&self, connection: u64, (arrived, reserved): (usize, usize), missing: usize, now: Instant) {
        let mut requests = self.requests.lock();
        let new = Begun { arrived: 0, reserved: 0, missing, moved: (now, 0) };
        let begun = requests.begun.entry(connection).or_insert(new);
        self.bytes.fetch_add(reserved, Ordering::Relaxed);
        self.bytes.fetch_sub(begun.reserved, Ordering::Relaxed);
        (begun.arrived, begun.reserved, begun.missing) = (arrived, reserved, missing);
        if arrived >= begun.moved.1 + SMALL {
            begun.moved = (now, arrived);
        }
    }

    /// Removes a request that is complete, or whose connection has ended.
    fn remove(&self, connection: u64) {
        let mut requests = self.requests.lock();
        if let Some(begun) = requests.begun.remove(&connection) {
            self.bytes.fetch_sub(begun.reserved, Ordering::Relaxed);
        }
        requests.next = requests.next.filter(|next| *next != connection);
    }

    /// Whether a connection may keep reading although the memory limit is reached. Disconnects a stalled client if
    /// other connections wait for memory.
    fn may_continue(&self, connection: u64, now: Instant) -> bool {
        let requests = &mut *self.requests.lock();
        if let Some(begun) = requests.begun.get_mut(&connection) {
            // Do not count this time as a client stall: the broker itself has paused reading.
            begun.moved.0 = now;
        }
        let active = |begun: &Begun| !begun.is_silent(now);
        if !requests.next.is_some_and(|next| requests.begun.get(&next).is_some_and(active)) {
            let waiting = requests.begun.iter().filter(|(_, begun)| active(begun));
            requests.next = waiting.min_by_key(|(_, begun)| begun.missing).map(|(connection, _)| *connection);
        }
        let is_leaving = requests.closed.is_some_and(|closed| requests.begun.contains_key(&closed));
        let silent = requests.begun.iter().filter(|(_, begun)| !is_leaving && begun.is_silent(now));
        if let Some((&silent, &Begun { arrived, missing, .. })) = silent.min_by_key(|(_, begun)| begun.moved.0) {
            tracing::warn!(
                connection = silent,
                arrived,
                missing,
                "disconnected a client that has stopped in the middle of a large request, since other clients wait for the memory; see \
                 queued.max.request.bytes"
            );
            self.hang_ups.hang_up(silent);
            requests.closed = Some(silent);
        }
        requests.next == Some(connection)
    }
}

/// Counts one connection's partly received large request against the memory limit.
#[derive(Debug)]
pub(crate) struct Arrival {
    all: Arc<Arriving>,
    /// The number under which the connection is registered in `HangUps`.
    connection: u64,
    /// The received and the reserved bytes as they were last noted.
    noted: (usize, usize),
    /// The size of the connection's buffer.
    buffer: usize,
}

impl Arrival {
    /// Creates the memory accounting for a new connection.
    pub(crate) const fn new(all: Arc<Arriving>, connection: u64) -> Self {
        Self { all, connection, noted: (0, 0), buffer: 0 }
    }

    /// Notes the size of the connection's buffer. Returns whether it may grow only with the bytes that arrive.
    ///
    /// Otherwise a few slow clients would reserve all memory, and be taken for stalled ones.
    pub(crate) fn holds(&mut self, buffer: usize) -> bool {
        self.buffer = buffer;
        self.all.bytes() >= self.all.bound / 2 || self.all.is_full()
    }

    /// Shares the socket with `HangUps`, the table through which other threads can close the connection. The table then
    /// drops the duplicate descriptor that it has held since the connection was accepted.
    pub(super) fn share_socket(&self, stream: Arc<tokio::net::TcpStream>) {
        self.all.hang_ups.share(self.connection, stream);
    }

    /// Whether the memory limit allows reading more of a request that has `arrived` bytes and still lacks `missing`.
    pub(crate) fn may_read(&mut self, arrived: usize, missing: usize, now: impl FnOnce() -> Instant) -> bool {
        if arrived < SMALL || self.buffer >= arrived + missing || !self.all.is_full() {
            return true;
        }
        let now = now();
        self.note(arrived, missing, || now);
        self.all.may_continue(self.connection, now)
    }

    /// Records that `arrived` bytes of the current request were received and `missing` bytes remain. Called when
    /// reading pauses. A small or complete request is not tracked.
    pub(crate) fn note(&mut self, arrived: usize, missing: usize, now: impl FnOnce() -> Instant) {
        let held = (arrived, self.buffer.min(arrived + missing).max(arrived));
        if (arrived < SMALL && held.1 < 2 * SMALL) || missing == 0 {
            self.end();
        } else if held != self.noted {
            self.all.note(self.connection, held, missing, now());
            self.noted = held;
        }
    }

    /// Records that the connection no longer has a partly received request.
    pub(crate) fn end(&mut self) {
        if std::mem::take(&mut self.noted).1 > 0 {
            self.all.remove(self.connection);
        }
    }
}

impl Drop for Arrival {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO.after(Duration::from_secs(seconds))
    }

    fn crowd(bound: usize, count: u64) -> (Arc<Arriving>, Vec<Arrival>) {
        let all = Arc::new(Arriving::new(bound, Arc::default()));
        let crowd = (0..count).map(|connection| Arrival::new(Arc::clone(&all), connection)).collect();
        (all, crowd)
    }

    #[test]
    fn small_requests_do_not_count() {
        let (all, mut crowd) = crowd(0, 1);
        assert!(crowd[0].may_read(0, 100 * MIB, || at(1)), "nothing has arrived");
        assert!(crowd[0].may_read(SMALL - 1, 1, || at(1)));
        crowd[0].note(SMALL - 1, 1, || at(1));
        assert_eq!(all.bytes(), 0);
    }

    #[test]
    fn many_large_requests_use_bounded_memory_and_all_complete() {
        let (all, mut crowd) = crowd(10 * MIB, 50);
        let mut arrived = vec![SMALL; 50];
        let (mut most, mut done) = (0, 0);
        for round in 0..10_000 {
            let now = Instant::ZERO.after(AGAIN * round);
            for (client, arrived) in crowd.iter_mut().zip(&mut arrived) {
                if *arrived < 5 * MIB && client.may_read(*arrived, 5 * MIB - *arrived, || now) {
                    *arrived = (*arrived + MIB).min(5 * MIB);
                    client.note(*arrived, 5 * MIB - *arrived, || now);
                    done += usize::from(*arrived == 5 * MIB);
                }
            }
            most = most.max(all.bytes());
        }
        assert_eq!((done, all.bytes()), (50, 0), "every request is complete");
        // The peak may exceed the limit by `SMALL` bytes per client, plus the one request that is allowed to finish.
        assert!(most <= 10 * MIB + 5 * MIB + 50 * SMALL, "{most} bytes");
    }

    #[test]
    fn a_buffer_counts_before_its_bytes_arrive() {
        let (all, mut crowd) = crowd(4 * MIB, 5);
        let mut begin = |at_client: usize| {
            let is_frugal = crowd[at_client].holds(MIB);
            crowd[at_client].note(10, MIB - 10, || at(1));
            is_frugal
        };
        assert_eq!([0, 1, 2, 3].map(&mut begin), [false, false, true, true]);
        assert_eq!(all.bytes(), 4 * MIB);
        crowd[0].note(SMALL, 1, || at(1));
        crowd[4].holds(2 * MIB);
        crowd[4].note(MIB, 2 * MIB, || at(1));
        assert!(crowd[1].may_read(SMALL, MIB - SMALL, || at(1)), "it needs no more memory");
        assert!(!crowd[4].may_read(MIB, 2 * MIB, || at(1)));
    }

    #[test]
    fn requests_without_a_response_count() {
        let (all, mut crowd) = crowd(10 * MIB, 2);
        all.exchange_in_flight(0, 10 * MIB);
        crowd[1].note(SMALL, 1, || at(1));
        assert!(!crowd[0].may_read(MIB, MIB, || at(1)), "another request has fewer missing bytes");
        all.exchange_in_flight(10 * MIB, SMALL - 1);
        assert!(crowd[0].may_read(MIB, MIB, || at(1)));
    }

    #[test]
    fn silent_clients_are_disconnected_when_others_wait() {
        let (all, mut crowd) = crowd(10 * MIB, 4);
        let mut honest = crowd.pop().expect("one");
        for client in &mut crowd {
            client.note(4 * MIB, 96 * MIB, || at(1));
        }
        assert!(honest.may_read(SMALL, MIB, || at(2)), "it has the fewest missing bytes");
        honest.note(MIB, SMALL, || at(2));
        assert_eq!(all.requests.lock().closed, None, "no client has been silent for long enough");
        assert!(honest.may_read(MIB, SMALL, || at(5)));
        assert_eq!(all.requests.lock().closed, Some(0), "one is disconnected");
        assert!(honest.may_read(MIB, SMALL, || at(6)));
        assert_eq!(all.requests.lock().closed, Some(0), "and no other until its memory is free");
        drop(crowd.remove(0));
        assert!(honest.may_read(MIB, SMALL, || at(6)), "there is room");
        assert_eq!(all.requests.lock().closed, Some(0));
        drop(crowd);
        assert_eq!(all.bytes(), MIB);
        honest.note(MIB + SMALL, 0, || at(5));
        assert_eq!(all.bytes(), 0);
    }
}
