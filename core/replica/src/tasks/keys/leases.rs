//! The leases of keys, on this replica's clock (rules C7, C8).
//!
//! Tokens must not repeat after a loss of records, so a new leader then skips offsets (rule C10):
//!
//! - A leader recognizes a possible loss by a jump between the epoch of the last record and its own. A forced recovery,
//!   a restore and an unclean election in a key-value store each skip at least 1,024 epochs. So if the first leader
//!   fails before it has skipped the offsets, the next one still sees the jump. The exception is an election that turns
//!   out to be unclean only after its pre-vote. It skips no epochs, so only its winner knows of the loss.
//! - If the same backup is restored twice, both logs begin at the same end offset, and could skip to the same offset.
//!   But a later restore can have a higher *generation* (a range of epochs, R15). So in generation `g`, empty batches
//!   also fill the log up to the offset `(g - 1) * 2^33`, which gives each generation offsets of its own.
//! - Clients may still hold the tokens of a deleted store. So a new store of the same name begins two generations above
//!   the deleted one, and thus at higher offsets. The generation in between allows for one forced recovery of the
//!   deleted store. A backup records the generation in which each store's successor would begin, since the cluster may
//!   be lost between the creation of that successor and the next backup.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_protocol::conditional::{KeyedRecord, Lease};
use millrace_types::{Instant, Offset};

#[derive(Debug, Clone, Copy)]
struct Running {
    token: Offset,
    ttl: Duration,
    ends: Instant,
}

/// Invariant: `by_end` has exactly the keys of `by_key`, each with its end.
#[derive(Debug, Default)]
pub(super) struct Leases {
    by_key: BTreeMap<Box<[u8]>, Running>,
    by_end: BTreeSet<(Instant, Box<[u8]>)>,
    /// The lower tokens were given by a cluster that is lost. Their leases end at once (rule C11).
    pub(super) restored_at: Offset,
}

impl Leases {
    /// Begins a lease of a key that has none.
    pub(super) fn begin(&mut self, key: &[u8], token: Offset, ttl: Duration, now: Instant) {
        let ends = if self.is_void(token) { now } else { end_of(ttl, now) };
        self.by_key.insert(key.into(), Running { token, ttl, ends });
        self.by_end.insert((ends, key.into()));
    }

    /// Returns whether the key had a lease.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        self.by_key.remove_entry(key).is_some_and(|(key, lease)| self.by_end.remove(&(lease.ends, key)))
    }

    /// Gives each lease its whole time again. Its holder could not renew it while the partition had no leader.
    #[mutation(KeepLeaseAfterElection)]
    pub(super) fn restart(&mut self, now: Instant) {
        self.by_end.clear();
        for (key, lease) in std::mem::take(&mut self.by_key) {
            self.begin(&key, lease.token, lease.ttl, now);
        }
    }

    pub(super) fn token(&self, key: &[u8]) -> Option<Offset> {
        self.by_key.get(key).map(|lease| lease.token).filter(|token| !self.is_void(*token))
    }

    #[mutation(KeepRestoredLease => false)]
    fn is_void(&self, token: Offset) -> bool {
        token < self.restored_at
    }

    pub(super) fn describe(&self, key: &[u8], now: Instant) -> Option<Lease> {
        self.by_key.get(key).map(|lease| Lease { token: lease.token, ttl: lease.ttl, remaining: lease.ends.since(now) })
    }

    /// The keys whose leases last beyond `now`.
    pub(super) fn held(&self, now: Instant) -> impl Iterator<Item = &[u8]> {
        self.by_end.iter().rev().take_while(move |(ends, _)| *ends > now).map(|(_, key)| &**key)
    }

    /// The lease that ends first.
    pub(super) fn first(&self) -> Option<(Instant, &[u8])> {
        self.by_end.first().map(|(ends, key)| (*ends, &**key))
    }
}

#[mutation(ExpireEarly => now.after(ttl / 2))]
fn end_of(ttl: Duration, now: Instant) -> Instant {
    now.after(ttl)
}

/// The token of the lease that `record` grants or renews.
#[mutation(RenewWithNewToken => record.conditions.lease.map(|_| record.offset))]
pub(super) fn token_of(record: &KeyedRecord<'_>) -> Option<Offset> {
    record.conditions.token(record.key, record.offset)
}
