//! Options of the runs with a key-value store and locks.
//!
//! With `--keys`, clients use a key-value store with locks and watches. Clocks run up to 2.4 % fast or slow. A fast
//! broker and a slow lock holder thus use nearly all of the 5 % by which the client shortens its leases for safety.
//! Clients that were paused go on with outdated fencing tokens, and reach deposed leaders.
//!
//! With `--histories`, porcupine can check the calls without the log. These runs do not cover:
//!
//! - corrupt segments, a store that acknowledges from the page cache, and brokers that join or leave;
//! - batches of several records, `acks=1`, the limit of the key index, and the tasks of the client's `Lock` and
//!   `Watch`.

use std::time::Duration;

use millrace_support::SeededRng;

use super::{Drift, FaultOptions, Kinds, Options, TopicKind, TopicOptions};

/// The topic of the store.
pub const STORE: &str = "store";
/// A broker's clock that is so fast and a holder's that is so slow use nearly all of the client's margin of 5 %.
pub const MOST_DRIFT: u64 = 24_000;

/// The options of a run with a store.
#[derive(Debug, Clone, Copy)]
pub struct KeysOptions {
    /// The number of clients that write.
    pub writers: u64,
    /// The number of locks. Each has a group of three other keys.
    pub groups: u64,
    /// The longest pause between two calls of a client, in microseconds.
    pub gap: u64,
    /// The percentage of calls during which the client is killed or paused.
    pub mishap_percent: u64,
    /// The percentage of requests that arrive late, after their client has lost the connection.
    pub late_percent: u64,
    /// The percentage of requests before which the leader is deposed without noticing.
    pub depose_percent: u64,
    /// Whether no write reaches a deposed leader. Its log then stays committed, so only the probe holds back its reads.
    pub diverts_writes: bool,
    /// `log.cleaner.delete.retention.ms`.
    pub delete_retention_ms: u64,
}

impl KeysOptions {
    /// Returns the broker settings, as keys and values.
    #[must_use]
    pub fn broker(&self) -> [(&'static str, String); 4] {
        [
            ("log.cleaner.backoff.ms", "150".to_owned()),
            ("log.cleaner.min.cleanable.ratio", "0.1".to_owned()),
            ("log.cleaner.dedupe.buffer.size", "65536".to_owned()),
            ("log.cleaner.delete.retention.ms", self.delete_retention_ms.to_string()),
        ]
    }
}

impl Options {
    /// Replaces the topics and clients of a cluster by a store and its users.
    pub(super) fn draw_keys(&mut self, rng: &mut SeededRng, kinds: Kinds) {
        self.delay = self.delay.min((100, 2_000));
        self.flush_delay = self.flush_delay.min((500, 3_000));
        self.clients = [0; 4];
        self.cluster.churned_clients = false;
        self.segment_divisor = 16;
        // The checker must read each record at its commit.
        self.cluster.corrupt_machine = None;
        self.faults.corruption_percent = 0;
        self.cluster.scrub = 0;
        let mut store = self.topics.swap_remove(0);
        self.make_store(&mut store, rng);
        self.topics = vec![store];
        let deposes = kinds == Kinds::All && self.data_brokers() >= 3 && rng.chance(40);
        if deposes {
            let FaultOptions { clock_ms, replace_ms, .. } = self.faults;
            let moves_ms = self.cluster.moves_ms;
            self.make_fast();
            self.faults = FaultOptions { clock_ms, replace_ms, transfer_ms: rng.pick(&[50, 1_000]), ..self.faults };
            self.cluster.moves_ms = moves_ms;
            self.cluster.sessions.handshake_timeout = Duration::from_millis(200);
        }
        self.safety_ms = rng.between(1_200, 2_400);
        self.cluster.drift = Drift(MOST_DRIFT);
        self.keys = Some(self.draw_key_users(rng, deposes));
    }

    pub(super) fn make_store(&self, store: &mut TopicOptions, rng: &mut SeededRng) {
        store.name = STORE;
        store.kind = TopicKind::Compacted;
        store.partitions = 1;
        store.segment_bytes = self.segment_divisor * rng.pick(&[600, 2_000]);
        store.segment_ms = Some(300);
    }

    pub(super) fn draw_key_users(&self, rng: &mut SeededRng, deposes: bool) -> KeysOptions {
        KeysOptions {
            writers: rng.between(2, 4),
            groups: rng.pick(&[1, 1, 2, 6]),
            gap: rng.pick(&[20_000, 60_000]),
            mishap_percent: rng.pick(&[0, 2, 6]),
            late_percent: if self.faults.is_calm() { 0 } else { rng.pick(&[0, 2, 8]) },
            depose_percent: if deposes { 3 } else { 0 },
            delete_retention_ms: rng.pick(&[0, 0, 300]),
            diverts_writes: deposes && rng.chance(60),
        }
    }
}
