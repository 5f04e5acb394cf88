//! Applies quotas to one connection (KIP-219).
//!
//! A request that exceeds a quota is still answered at once, and its response tells the client how long to wait. The
//! connection is muted for that time: it reads no request and begins none. So clients that ignore the wait are slowed
//! down too.
//!
//! A Produce request is charged when it begins, so the mute already holds back the requests that are pipelined behind
//! it.
//!
//! A muted connection is not closed as idle, and a shutdown does not wait for it. A change of its quotas ends the mute
//! within a second. If a muted client closes its connection, the records that it has already sent are still read and
//! appended after the mute, unless `connections.max.idle.ms` passes first. A client that reconnects for each request is
//! limited only by `connection_creation_rate`, as in Kafka.
//!
//! Fetches are treated as follows:
//!
//! - A fetch within its quota reads as many bytes as the quota has left: at most those of one window, and at least one
//!   batch.
//! - A fetch over its quota gets an empty response. The broker still applies the request's changes to an existing fetch
//!   session, and the acknowledgements in a ShareFetch, but creates no new session.
//!
//! `principal.max.in.flight.bytes` covers all partitions together, so requests for one slow partition can delay the
//! user's other requests. A Produce that is queued behind a waiting Fetch on its connection does not count, since that
//! wait can take minutes. At most one request of each connection escapes the limit in this way.
//! `millrace-bench neighbour` measures a small producer's latency beside a greedy one.

use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use millrace_mutation::mutation;
use millrace_types::quota::QuotaKey;
use millrace_types::{Instant, Principal};

use super::meter::Limit;
use super::rates::{Account, Quotas};
use super::stamp::stamp;
use crate::wire::{Frame, RequestHeader};

/// How often a muted connection checks whether its quotas have changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A fetch may read at least the quota of this many seconds. Smaller responses would only cause more requests.
const SMALLEST_FETCH: f64 = 0.1;

#[derive(Debug, Clone, Copy)]
struct Mute {
    until: Instant,
    /// The time of the connection's next timer; never after `until`.
    check: Instant,
}

/// The quotas of one connection.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// The quotas of the request that began last. `None` while the cluster has no quota.
    account: Option<Box<Account>>,
    mute: Option<Mute>,
    /// Whether the previous fetch was told to wait. The next fetch then gets records, even if other connections have
    /// used up the quota meanwhile. Otherwise this connection could lose the race for the quota forever.
    has_turn: bool,
    /// Whether the current fetch gets an empty response, which is not counted.
    is_fetch_empty: bool,
    /// Whether the next response must tell the wait of `controller_mutation_rate`.
    owes_mutation_wait: bool,
}

impl Throttle {
    /// Whether the connection must neither read nor begin requests.
    #[mutation(NeverMute => false)]
    pub(crate) fn is_muted(&self) -> bool {
        self.mute.is_some()
    }

    /// Whether the client has a quota of thread time.
    pub(crate) fn is_timed(&self) -> bool {
        self.limit(|account| &account.request).is_some()
    }

    /// Returns the moment at which [`Throttle::wake`] must be called.
    pub(crate) fn deadline(&self) -> Instant {
        self.mute.map_or(Instant::NEVER, |mute| mute.check)
    }

    fn limit(&self, kind: impl FnOnce(&Account) -> &Option<Limit>) -> Option<&Limit> {
        kind(self.account.as_ref()?).as_ref()
    }

    /// Finds the quotas of a request of `size` bytes that is about to begin. A Produce request is counted here, so that
    /// the requests behind it do not begin if it exceeds the quota.
    #[inline]
    pub(crate) fn begin(
        &mut self,
        quotas: &Quotas,
        now: Instant,
        who: &Principal,
        header: &RequestHeader,
        size: usize,
    ) {
        let version = quotas.version();
        if version == 0 {
            self.account = None;
            return;
        }
        let fits =
            |it: &Account| it.version == Some(version) && it.principal == *who && it.client_id == header.client_id;
        if !self.account.as_deref().is_some_and(fits) {
            self.account = Some(Box::new(quotas.account(who, &header.client_id)));
        }
        if header.api_key == ApiKey::Produce as i16
            && let Some(limit) = self.limit(|account| &account.produce)
        {
            let wait = limit.add_bytes(now, size);
            self.impose(quotas, now, QuotaKey::ProducerByteRate, wait);
        }
    }

    /// Counts time that a thread has spent on this connection.
    pub(crate) fn worked(&self, now: Instant, time: Duration) {
        if let Some(limit) = self.limit(|account| &account.request) {
            limit.add(now, time.as_secs_f64() * 100.0);
        }
    }

    /// Returns the most bytes that a fetch may read, although its first batch may be larger. Returns `None` if the
    /// client is over its quota and must get no records.
    pub(crate) fn fetch_bytes(&mut self, quotas: &Quotas, now: Instant) -> Option<usize> {
        self.is_fetch_empty = false;
        let Some(limit) = self.limit(|account| &account.fetch) else { return Some(usize::MAX) };
        let (wait, room) = limit.byte_room(now);
        let bytes = room.max(limit.bound * SMALLEST_FETCH).max(1.0) as usize;
        if self.take_turn() || wait.is_zero() {
            return Some(bytes);
        }
        self.is_fetch_empty = true;
        self.has_turn = true;
        self.impose(quotas, now, QuotaKey::ConsumerByteRate, wait);
        None
    }

    #[mutation(FetchWithoutTurns => false)]
    fn take_turn(&mut self) -> bool {
        std::mem::take(&mut self.has_turn)
    }

    /// Counts the result of a read by key as fetched bytes.
    pub(crate) fn count_read(&mut self, quotas: &Quotas, now: Instant, bytes: usize) {
        if let Some(limit) = self.limit(|account| &account.fetch) {
            self.impose(quotas, now, QuotaKey::ConsumerByteRate, limit.add_bytes(now, bytes));
        }
    }

    /// Whether the client has a quota for creating and deleting partitions.
    pub(crate) fn limits_mutations(&self) -> bool {
        self.limit(|account| &account.mutation).is_some()
    }

    /// Counts `partitions` that are about to be created or deleted, unless the client is over its quota. Returns
    /// whether it did.
    pub(crate) fn try_mutation(&self, now: Instant, partitions: i32) -> bool {
        self.limit(|account| &account.mutation).is_none_or(|limit| limit.take(now, partitions.into()))
    }

    /// Counts `partitions` even if the client is over its quota. A negative number takes back an earlier count.
    pub(crate) fn count_mutation(&self, now: Instant, partitions: i32) {
        if let Some(limit) = self.limit(|account| &account.mutation) {
            limit.charge(now, partitions.into());
        }
    }

    /// Makes the client wait after the next response, until it may create or delete partitions again.
    pub(crate) const fn wait_for_mutations(&mut self) {
        self.owes_mutation_wait = true;
    }

    /// Counts a finished request, and writes the rest of the connection's wait into its response.
    #[inline]
    pub(crate) fn finish(
        &mut self,
        quotas: &Quotas,
        now: Instant,
        key: ApiKey,
        version: i16,
        response: &mut Option<Frame>,
    ) {
        if self.account.is_none() {
            return;
        }
        if matches!(key, ApiKey::Fetch | ApiKey::ShareFetch)
            && !std::mem::take(&mut self.is_fetch_empty)
            && let Some(limit) = self.limit(|account| &account.fetch)
        {
            let wait = limit.add_bytes(now, response.as_ref().map_or(0, Frame::len));
            self.has_turn = !wait.is_zero();
            self.impose(quotas, now, QuotaKey::ConsumerByteRate, wait);
        }
        if std::mem::take(&mut self.owes_mutation_wait)
            && let Some(limit) = self.limit(|account| &account.mutation)
        {
            self.impose(quotas, now, QuotaKey::ControllerMutationRate, limit.bucket_wait(now));
        }
        if let Some(limit) = self.limit(|account| &account.request) {
            self.impose(quotas, now, QuotaKey::RequestPercentage, limit.short_wait(now));
        }
        if let (Some(mute), Some(response)) = (self.mute, response) {
            let millis = mute.until.since(now).as_micros().div_ceil(1_000);
            stamp(key, version, response, i32::try_from(millis).unwrap_or(i32::MAX));
        }
    }

    /// Mutes the connection for `wait`, unless it is already muted for longer.
    fn impose(&mut self, quotas: &Quotas, now: Instant, kind: QuotaKey, wait: Duration) {
        let from = self.mute.map_or(now, |mute| mute.until.max(now));
        let until = now.after(wait);
        if until > from {
            quotas.count_wait(kind, until.since(from));
            self.mute = Some(Mute { until, check: until.min(now.after(CHECK_INTERVAL)) });
        }
    }

    /// Ends the mute if its time is over, or if an operator has changed the client's quotas.
    pub(crate) fn wake(&mut self, quotas: &Quotas, now: Instant) {
        let Some(Mute { until, .. }) = self.mute else { return };
        let mut goes_on = now < until;
        if let Some(account) = self.account.as_mut().filter(|account| account.version != Some(quotas.version())) {
            let current = quotas.account(&account.principal, &account.client_id);
            goes_on &= current.bounds() == account.bounds();
            **account = current;
        }
        self.mute = goes_on.then(|| Mute { until, check: until.min(now.after(CHECK_INTERVAL)) });
    }
}
