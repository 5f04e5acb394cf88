//! The shares of the memory budget that client connections use (`docs/design/process.md#memory`).
//!
//! Memory counts from its allocation on, since huge pages make it resident before any byte arrives.
//!
//! The memory for requests is split into three pools. A connection waits in the main pool, and also in one of the other
//! two if it qualifies. It takes the buffer that is granted first:
//!
//! - The main pool has 5/8 of `queued.max.request.bytes`. It serves any request, the oldest first.
//! - The fast pool has 2/8. It serves a client that has sent 56 KiB within 250 ms, or its whole request, if the request
//!   fits into this pool. The smallest requests go first, and of these the newest and the oldest in turn.
//! - The small pool has 1/8, and at least 1 MiB. It serves requests of up to 96 KiB that have arrived completely in the
//!   socket's receive buffer, the oldest first.
//!
//! Each owner has its own queue in each pool, and the owners whose next request fits take turns. An owner that holds at
//! most half of a pool may overdraw it by one request, so that even a request larger than the free room is served.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_metadata::config::Share;
use millrace_node::Settings;
use millrace_pools::{Account, Charge, Kind, Owner, Pool, Pools};
use millrace_types::Instant;
use tokio::net::TcpStream;

use super::pool::{NextWaiter, QueuedAccount, QueuedPool, Reservation};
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
    pub(super) main: Arc<QueuedPool>,
    /// The requests of fast clients, while slow ones fill `main`.
    fast: Arc<QueuedPool>,
    /// Small requests that the kernel has in full.
    small: Arc<QueuedPool>,
    responses: Arc<QueuedPool>,
    /// The half of `responses` that waiting fetches may take.
    fetches: Pool,
    connections: usize,
    closed: AtomicU64,
}

/// One owner's accounts. A connection keeps them, so that its requests need no lookup.
#[derive(Debug)]
pub(super) struct Accounts {
    pub(super) main: QueuedAccount,
    pub(super) responses: QueuedAccount,
    fetches: Account,
}

impl Accounts {
    /// Reserves the memory of a fetch that waits.
    pub(super) fn try_fetch(&self, bytes: usize) -> Option<(Reservation, Charge)> {
        let part = self.fetches.take(bytes).ok();
        let reserved = part.and_then(|part| Some((self.responses.try_reserve(bytes)?, part)));
        if reserved.is_none() {
            self.responses.count_refusal();
        }
        reserved
    }
}

impl ClientMemory {
    pub(crate) fn new(settings: &Settings, pools: &Pools) -> Arc<Self> {
        let requests = settings.queued_max_request_bytes;
        let eighth = settings.queued_max_request_bytes / 8;
        let responses = settings.memory(Share::Responses);
        Arc::new(Self {
            main: QueuedPool::new(pools.get(Kind::Requests).sized(requests - 3 * eighth), NextWaiter::Oldest),
            fast: QueuedPool::new(Pool::new(Kind::Requests, 2 * eighth), NextWaiter::Smallest),
            small: QueuedPool::new(Pool::new(Kind::Requests, eighth.max(SMALL_POOL_MIN)), NextWaiter::Oldest),
            responses: QueuedPool::new(pools.get(Kind::Responses).sized(responses), NextWaiter::Oldest),
            fetches: Pool::new(Kind::Responses, responses / 2),
            connections: settings.memory(Share::Connections) / CONNECTION_BYTES,
            closed: AtomicU64::new(0),
        })
    }

    pub(super) fn accounts(&self, owner: &Owner) -> Accounts {
        let main = self.main.account(owner);
        let responses = self.responses.account(owner);
        Accounts { main, responses, fetches: self.fetches.account(owner) }
    }

    /// The most connections.
    pub const fn connections(&self) -> usize {
        self.connections
    }

    /// The places of a connection with `more` bytes than usual, if `all` places divide the share equally.
    pub(crate) fn places_for(&self, more: usize, all: usize) -> usize {
        (CONNECTION_BYTES + more).saturating_mul(all).div_ceil(self.connections.max(1) * CONNECTION_BYTES).max(1)
    }

    /// The reserved bytes of requests, and their bound.
    pub fn requests(&self) -> (usize, usize) {
        let pools = [&self.main.pool, &self.fast.pool, &self.small.pool];
        (pools.iter().map(|pool| pool.used()).sum(), pools.iter().map(|pool| pool.size()).sum())
    }

    /// The reserved bytes of responses, and their bound.
    pub fn responses(&self) -> (usize, usize) {
        (self.responses.pool.used(), self.responses.pool.size())
    }

    /// The number of connections that wait for memory.
    pub fn waiting(&self) -> usize {
        self.main.waiting()
    }

    /// The number of connections that were closed for their memory.
    pub fn closed(&self) -> u64 {
        self.closed.load(Ordering::Relaxed)
    }

    pub(crate) fn count_closed(&self) {
        self.closed.fetch_add(1, Ordering::Relaxed);
    }

    /// The pace for the holder of `reservation`.
    pub(super) fn pace(&self, reservation: &Reservation) -> MinProgress {
        if Arc::ptr_eq(&reservation.all, &self.main) { MinProgress::SLOW } else { MinProgress::FAST }
    }

    /// Waits for the `bytes` of a request to the HTTP interface. They are reserved until the result is dropped.
    pub async fn reserve_body(&self, owner: &Owner, bytes: usize) -> impl Sized + use<> {
        self.main.account(owner).reserve(bytes).await
    }

    /// Waits for the `bytes` of a request, of which `missing` have yet to be read from `stream`. Returns `None` if the
    /// client has left without sending them.
    pub(super) async fn reserve(
        &self,
        main: &QueuedAccount,
        bytes: usize,
        missing: usize,
        stream: &TcpStream,
    ) -> Option<Reservation> {
        let unread = || rustix::io::ioctl_fionread(stream).unwrap_or(0);
        let shortcut = async {
            let mut looks = LOOKS.into_iter();
            loop {
                let unread = unread();
                let pause = looks.next();
                let is_complete = unread >= missing as u64;
                if is_complete && bytes <= MAX_SMALL_REQUEST {
                    return self.small.account(main.owner()).reserve(bytes).await;
                }
                // The kernel's buffer of a slow client fills too, but later.
                if bytes <= self.fast.pool.size() && (is_complete || (pause.is_some() && unread >= BURST_BYTES)) {
                    return self.fast.account(main.owner()).reserve(bytes).await;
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
            reserved = main.reserve(bytes) => reserved,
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
        let mut progress = Progress::default();
        let at = |seconds| Instant::ZERO.after(Duration::from_secs(seconds));
        assert!(!progress.is_behind(MinProgress::SLOW, at(100)));
        progress.add(64 << 10);
        assert!(!progress.is_behind(MinProgress::SLOW, at(115)));
        progress.add(1_000);
        assert_eq!([124, 125].map(|now| progress.is_behind(MinProgress::SLOW, at(now))), [false, true]);
        progress.rest();
        assert!(!progress.is_behind(MinProgress::SLOW, at(200)));
    }
}
