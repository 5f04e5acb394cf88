//! Tracks the newest known process start on each data directory of a peer, to detect and refuse restored or copied
//! disks.
//!
//! Comparing incarnations is not enough: after enough restarts, a restored disk has a higher incarnation than the
//! stored one. So each start also has a random nonce, and a hello must list the stored start with its nonce.
//!
//! A broker's hello lists its last 32 starts, and the last one that it knows the peer to have stored (N2). If a crash
//! loses that knowledge and the peer then misses 32 starts, the peer refuses the hello. The broker restarts as
//! restored, which is needless but loses nothing.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, DirectoryId, Incarnation, restoration_of};

use crate::sessions::codec::{Hello, Refusal, StartId, Subsystem};
use crate::sessions::event::StoredStart;

#[derive(Debug, Clone, Copy)]
struct KnownStart {
    start: StartId,
    /// The token of the WAL write that stores this process start. `None` once the write is durable.
    pending: Option<u64>,
    /// Whether two processes have presented this incarnation with different nonces, which means a copied disk.
    cloned: bool,
    /// The last WAL heartbeat heard of this process.
    wal_heartbeats: u32,
}

/// The newest process start seen on each data directory of one peer.
#[derive(Debug, Default)]
pub(crate) struct KnownStarts {
    known: BTreeMap<DirectoryId, KnownStart>,
    tokens: u64,
}

impl KnownStarts {
    /// Loads the process starts of `broker` from `seen`, the starts stored in the write-ahead log.
    pub(crate) fn new(broker: BrokerId, seen: impl IntoIterator<Item = StoredStart>) -> Self {
        let mine = seen.into_iter().filter(|seen| seen.broker == broker);
        let known = mine.map(|seen| {
            (
                seen.directory,
                KnownStart { start: seen.start, pending: None, cloned: false, wal_heartbeats: seen.wal_heartbeats },
            )
        });
        Self { known: known.collect(), tokens: 0 }
    }

    /// Returns the sender's process start, unless the hello comes from a stale process or from a copied or restored
    /// disk. A sender that knows of its restoration is accepted, since it relies on no earlier promise.
    pub(crate) fn verify(&mut self, hello: &Hello) -> Result<StartId, Refusal> {
        let start = hello.start().ok_or(Refusal::Malformed)?;
        let Some(known) = self.known.get_mut(&hello.directory) else { return Ok(start) };
        if is_restored_since(start, known.start) {
            return Ok(start);
        }
        if is_stale(start, known.start) {
            return Err(Refusal::Stale { known: known.start.incarnation });
        }
        let has_known = contains_start(hello, known.start);
        if start.incarnation == known.start.incarnation && !has_known {
            // A process with WAL heartbeats has been the broker for a while, and the newcomer lacks its promises.
            if known.wal_heartbeats > 0 {
                return Err(Refusal::History { known: known.start.incarnation });
            }
            known.cloned = true;
        }
        if known.cloned && start.incarnation == known.start.incarnation {
            return Err(Refusal::Cloned);
        }
        if start.incarnation > known.start.incarnation && (!has_known || lacks_wal_heartbeats(hello, known)) {
            return Err(Refusal::History { known: known.start.incarnation });
        }
        Ok(start)
    }

    /// Records an accepted process start. If the start is new, returns the token for the write that must store it.
    pub(crate) fn note(&mut self, directory: DirectoryId, start: StartId) -> Option<u64> {
        if self.known.get(&directory).is_some_and(|known| known.start == start) {
            return None;
        }
        self.tokens += 1;
        self.known
            .insert(directory, KnownStart { start, pending: Some(self.tokens), cloned: false, wal_heartbeats: 0 });
        Some(self.tokens)
    }

    pub(crate) fn hear_wal_heartbeat(&mut self, directory: DirectoryId, incarnation: Incarnation, count: u32) {
        if let Some(known) = self.known.get_mut(&directory).filter(|known| known.start.incarnation == incarnation) {
            known.wal_heartbeats = known.wal_heartbeats.max(count);
        }
    }

    /// The last WAL heartbeat heard of the newest process on `directory`.
    pub(crate) fn wal_heartbeats(&self, directory: DirectoryId) -> u32 {
        self.known.get(&directory).map_or(0, |known| known.wal_heartbeats)
    }

    /// Marks the write `token` and all earlier writes as durable.
    pub(crate) fn durable_up_to(&mut self, token: u64) {
        for known in self.known.values_mut() {
            known.pending = known.pending.filter(|pending| *pending > token);
        }
    }

    /// Whether the peer's process start (incarnation and nonce) is stored durably.
    ///
    /// A session must wait for that. Otherwise a crash could make this broker forget the start, and then accept an
    /// older copy of the peer's disk.
    #[mutation(UpBeforeDurable => true)]
    pub(crate) fn is_durable(&self, directory: DirectoryId, start: StartId) -> bool {
        let durable = |known: &KnownStart| known.start == start && known.pending.is_none();
        self.known.get(&directory).is_some_and(durable)
    }
}

/// Whether `start` belongs to a later restoration of the data directory than the `known` start.
pub(super) const fn is_restored_since(start: StartId, known: StartId) -> bool {
    restoration_of(start.incarnation) > restoration_of(known.incarnation)
}

/// Whether `start` is older than the known process start of the same data directory.
#[mutation(AcceptStale => false)]
fn is_stale(start: StartId, known: StartId) -> bool {
    start.incarnation < known.incarnation
}

/// Whether the hello lists the `known` process start, including its nonce. A disk that was not copied or restored
/// always lists it, after any number of restarts.
#[mutation(IgnoreHistory => true)]
fn contains_start(hello: &Hello, known: StartId) -> bool {
    hello.starts.contains(&known)
}

/// Whether the start after the `known` one has found fewer WAL heartbeats on the disk than this broker has heard. It
/// names them in the lower half of its nonce. A release without WAL heartbeats fills that half at random.
#[mutation(IgnoreWalHeartbeats => false)]
fn lacks_wal_heartbeats(hello: &Hello, known: &KnownStart) -> bool {
    let next = hello.starts.iter().find(|start| start.incarnation.checked_sub(1) == Some(known.start.incarnation));
    let is_behind = |next: &StartId| next.nonce & u64::from(u32::MAX) < u64::from(known.wal_heartbeats);
    hello.protocol >= Subsystem::WalHeartbeats.first_protocol() && next.is_some_and(is_behind)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIRECTORY: DirectoryId = DirectoryId::from_u128(0xd2);

    fn hello(starts: &[(u64, u64)]) -> Hello {
        Hello {
            cluster_id: "c".to_owned(),
            protocol: 1,
            broker: BrokerId(2),
            to: BrokerId(1),
            directory: DIRECTORY,
            starts: starts
                .iter()
                .map(|(incarnation, nonce)| StartId { incarnation: *incarnation, nonce: *nonce })
                .collect(),
            generation: 0,
            channel: 0,
            channels: 1,
            attempt: 1,
        }
    }

    fn known_starts(incarnation: u64, nonce: u64) -> KnownStarts {
        let start = StartId { incarnation, nonce };
        KnownStarts::new(
            BrokerId(2),
            [StoredStart { broker: BrokerId(2), directory: DIRECTORY, start, wal_heartbeats: 0 }],
        )
    }

    #[test]
    fn the_next_start_of_the_same_disk_is_accepted_when_it_is_durable() {
        let mut known_starts = known_starts(5, 50);
        let start = known_starts.verify(&hello(&[(4, 40), (5, 50), (6, 60)])).expect("it knows its history");
        let token = known_starts.note(DIRECTORY, start).expect("a new start");
        assert!(!known_starts.is_durable(DIRECTORY, start));
        known_starts.durable_up_to(token);
        assert!(known_starts.is_durable(DIRECTORY, start));
        assert_eq!(known_starts.note(DIRECTORY, start), None);
        assert_eq!(known_starts.verify(&hello(&[(5, 50)])), Err(Refusal::Stale { known: 6 }));
    }

    #[test]
    fn a_disk_that_went_back_is_refused_however_often_it_starts() {
        let mut known_starts = known_starts(5, 50);
        assert_eq!(known_starts.verify(&hello(&[(3, 30), (4, 41)])), Err(Refusal::Stale { known: 5 }));
        assert_eq!(
            known_starts.verify(&hello(&[(3, 30), (4, 41), (5, 51), (6, 61)])),
            Err(Refusal::History { known: 5 })
        );
    }

    #[test]
    fn two_processes_of_one_start_are_both_refused_until_one_is_started_again() {
        let mut known_starts = known_starts(5, 50);
        assert_eq!(known_starts.verify(&hello(&[(5, 51)])), Err(Refusal::Cloned));
        assert_eq!(known_starts.verify(&hello(&[(5, 50)])), Err(Refusal::Cloned));
        assert!(known_starts.verify(&hello(&[(5, 50), (6, 60)])).is_ok(), "the one that was known first");
        assert_eq!(known_starts.verify(&hello(&[(5, 51), (6, 61)])), Err(Refusal::History { known: 5 }));
    }

    #[test]
    fn a_snapshot_of_the_running_process_is_refused_until_it_knows_that_it_is_restored() {
        let mut known_starts = known_starts(5, 50);
        known_starts.hear_wal_heartbeat(DIRECTORY, 5, 9);
        known_starts.hear_wal_heartbeat(DIRECTORY, 4, 99);
        let mut verdict =
            |protocol, starts: &[(u64, u64)]| known_starts.verify(&Hello { protocol, ..hello(starts) }).err();
        let refused = Some(Refusal::History { known: 5 });
        let restored = 7 << millrace_types::START_BITS;
        assert_eq!(verdict(4, &[(5, 50), (6, 1 << 32 | 8)]), refused);
        assert_eq!(verdict(4, &[(5, 50), (6, 1 << 32 | 8), (7, 100)]), refused);
        assert_eq!(verdict(4, &[(5, 50), (6, 1 << 32 | 9), (7, 0)]), None, "the original");
        assert_eq!((verdict(4, &[(5, 51)]), verdict(4, &[(5, 50)])), (refused, None), "a twin does not displace it");
        assert_eq!(verdict(3, &[(5, 50), (6, 8)]), None, "a release without WAL heartbeats");
        assert_eq!(verdict(4, &[(3, 30), (restored, 0)]), None);
        assert_eq!(refused.and_then(|refused| refused.later_state(6)), Some(5));
        assert_eq!(refused.and_then(|refused| refused.later_state(restored)), None, "an earlier release says so");
    }

    #[test]
    fn ignored_wal_heartbeats_are_noticed() {
        let test = a_snapshot_of_the_running_process_is_refused_until_it_knows_that_it_is_restored;
        crate::mutation::assert_noticed(
            "ignored_wal_heartbeats_are_noticed",
            &[(crate::mutation::Mutation::IgnoreWalHeartbeats, test)],
        );
    }

    #[test]
    fn another_directory_is_another_replica() {
        let mut known_starts = known_starts(5, 50);
        let mut wiped = hello(&[(1, 10)]);
        wiped.directory = DirectoryId::from_u128(0xd3);
        assert!(known_starts.verify(&wiped).is_ok());
    }
}
