//! The shares of the memory budget that client connections use (`docs/internals/memory.md`).
//!
//! Memory counts from its allocation on, since huge pages make it resident before any byte arrives.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_metadata::config::Share;
use millrace_node::Settings;
use millrace_types::Instant;
use tokio::net::TcpStream;

use super::pool::{NextWaiter, Pool, Reservation};
use super::presence::IdleClientState;

/// The memory of a connection that no pool counts: its state, and its smallest buffers.
const CONNECTION_BYTES: usize = 16 << 10;

/// The largest request in the pool of small ones, with room for a TLS record.
const MAX_SMALL_REQUEST: usize = 96 << 10;

/// Small requests pass side by side, however low `queued.max.request.bytes` is.
const SMALL_POOL_MIN: usize = 1 << 20;

/// A client counts as fast if it sends this much at once. A new connection's window is a little larger.
const BURST_BYTES: u64 = 56 << 10;

/// The pauses, in milliseconds, between the looks for such a burst. Later looks are a second apart.
const LOOKS: [u64; 4] = [5, 15, 60, 170];

/// The progress that a client must make while it holds memory that others need.
#[derive(Debug, Clone, Copy)]
pub(super) struct MinProgress {
    bytes: u64,
    time: Duration,
}

impl MinProgress {
    const SLOW: Self = Self { bytes: 64 << 10, time: Duration::from_secs(10) };
    const FAST: Self = Self { bytes: 1 << 20, time: Duration::from_secs(2) };
}

/// Measures the progress of a client in one direction.
#[derive(Debug, Default)]
pub(super) struct Progress {
    moved: u64,
    /// Since when the broker waits for the next bytes of the [`MinProgress`], and the count at that time.
    mark: Option<(Instant, u64)>,
}

impl Progress {
    pub(super) const fn add(&mut self, bytes: usize) {
        self.moved += bytes as u64;
    }

    /// Notes that the broker does not wait for the client.
    pub(super) const fn rest(&mut self) {
        self.mark = None;
    }

    pub(super) const fn is_measured(&self) -> bool {
        self.mark.is_some()
    }

    /// Notes that the broker waits for the client, and returns whether that is behind `pace`.
    pub(super) fn is_behind(&mut self, pace: MinProgress, now: Instant) -> bool {
        self.mark.take_if(|(_, moved)| self.moved - *moved >= pace.bytes);
        now.since(self.mark.get_or_insert((now, self.moved)).0) >= pace.time
    }
}

/// The memory of all client connections.
#[derive(Debug)]
pub struct ClientMemory {
    /// The requests of all clients.
    pub(super) main: Arc<Pool>,
    /// The requests of fast clients, while slow ones fill `main`.
    fast: Arc<Pool>,
    /// Small requests that the kernel has in full.
    small: Arc<Pool>,
    pub(super) responses: Arc<Pool>,
    connections: usize,
    closed: AtomicU64,
}

impl ClientMemory {
    pub(crate) fn new(settings: &Settings) -> Arc<Self> {
        let (requests, eighth) = (settings.queued_max_request_bytes, settings.queued_max_request_bytes / 8);
        Arc::new(Self {
            main: Pool::new(requests - 3 * eighth, NextWaiter::Oldest),
            fast: Pool::new(2 * eighth, NextWaiter::Smallest),
            small: Pool::new(eighth.max(SMALL_POOL_MIN), NextWaiter::Oldest),
            responses: Pool::new(settings.memory(Share::Responses), NextWaiter::Oldest),
            connections: settings.memory(Share::Connections) / CONNECTION_BYTES,
            closed: AtomicU64::new(0),
        })
    }

    /// The most connections.
    pub const fn connections(&self) -> usize {
        self.connections
    }

    /// The reserved bytes of requests, and their bound.
    pub fn requests(&self) -> (usize, usize) {
        let pools = [&self.main, &self.fast, &self.small];
        (pools.iter().map(|pool| pool.used()).sum(), pools.iter().map(|pool| pool.size()).sum())
    }

    /// The reserved bytes of responses, and their bound.
    pub fn responses(&self) -> (usize, usize) {
        (self.responses.used(), self.responses.size())
    }

    /// The number of connections that wait for memory.
    pub fn waiting(&self) -> usize {
        self.main.waiting()
    }

    /// The number of connections that were closed for their memory.
    pub fn closed(&self) -> u64 {
        self.closed.load(Ordering::Relaxed)
    }

    pub(super) fn count_closed(&self) {
        self.closed.fetch_add(1, Ordering::Relaxed);
    }

    /// The pace for the holder of `reservation`.
    pub(super) fn pace(&self, reservation: &Reservation) -> MinProgress {
        if Arc::ptr_eq(reservation.pool(), &self.main) { MinProgress::SLOW } else { MinProgress::FAST }
    }

    /// Waits for the `bytes` of a request to the HTTP interface. They are reserved until the result is dropped.
    pub async fn reserve_body(&self, bytes: usize) -> impl Sized + use<> {
        self.main.reserve(bytes).await
    }

    /// Waits for the `bytes` of a request, of which `missing` have yet to be read from `stream`. Returns `None` if the
    /// client has left without sending them.
    pub(super) async fn reserve(&self, bytes: usize, missing: usize, stream: &TcpStream) -> Option<Reservation> {
        let unread = || rustix::io::ioctl_fionread(stream).unwrap_or(0);
        let shortcut = async {
            let mut looks = LOOKS.into_iter();
            loop {
                let (unread, pause) = (unread(), looks.next());
                let is_complete = unread >= missing as u64;
                if is_complete && bytes <= MAX_SMALL_REQUEST {
                    return self.small.reserve(bytes).await;
                }
                // The kernel's buffer of a slow client fills too, but later.
                if bytes <= self.fast.size() && (is_complete || (pause.is_some() && unread >= BURST_BYTES)) {
                    return self.fast.reserve(bytes).await;
                }
                tokio::time::sleep(Duration::from_millis(pause.unwrap_or(1_000))).await;
            }
        };
        let left = async {
            loop {
                tokio::time::sleep(Duration::from_secs(1)).await;
                if IdleClientState::of(stream, 0) != IdleClientState::Connected && unread() < missing as u64 {
                    return None;
                }
            }
        };
        tokio::select! {
            biased;
            reserved = self.main.reserve(bytes) => reserved,
            reserved = shortcut => reserved,
            nothing = left => nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_behind_only_for_the_time_that_the_broker_has_waited() {
        let (mut progress, at) = (Progress::default(), |seconds| Instant::ZERO.after(Duration::from_secs(seconds)));
        assert!(!progress.is_behind(MinProgress::SLOW, at(100)));
        progress.add(64 << 10);
        assert!(!progress.is_behind(MinProgress::SLOW, at(115)));
        progress.add(1_000);
        assert_eq!([124, 125].map(|now| progress.is_behind(MinProgress::SLOW, at(now))), [false, true]);
        progress.rest();
        assert!(!progress.is_behind(MinProgress::SLOW, at(200)));
    }
}
