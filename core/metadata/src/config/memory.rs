//! The broker's memory budget, and its shares (`docs/operating/production.md`).
//!
//! Besides the last three shares, these uses lie outside the budget:
//!
//! - one request above the share of request buffers, and one record above the share of searches;
//! - refused producers whose transactions still need an abort marker, up to a quarter of the producers' share;
//! - keys and producers that a follower must accept until its leader refuses new ones;
//! - the console's graphs, with 16 MiB, or twice that while they are saved;
//! - messages for a slow broker, with a few hundred bytes each, since their records stay in segments or write buffers.

use super::startup_values::BrokerConfig;
use super::{
    BrokerKey, LOG_CLEANER_DEDUPE_BUFFER_SIZE, MEMORY_BUDGET_BYTES, QUEUED_MAX_REQUEST_BYTES, REMOTE_CACHE_BYTES,
    SCHEMA_REGISTRY_MAX_BYTES,
};

/// The least budget. The least `remote.cache.bytes` is its share of it.
pub(super) const MIN_BUDGET: i64 = 64 << 20;

/// The default of `conditional.append.max.bytes`.
pub const DEFAULT_KEY_BYTES: u64 = 256 << 20;

/// Any broker can decompress a batch to so many bytes. Conditional appends and queues count on that.
const MIN_UNPACKED: usize = 8 << 20;

/// A part of the budget. No part borrows from another one, so none can starve another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// The state and the first buffers of client connections.
    Connections,
    /// The buffers of requests.
    Requests,
    /// The key indexes of conditional appends.
    Keys,
    /// Searches and tails over HTTP.
    Searches,
    /// Responses that their clients have not taken, and fetches that wait.
    Responses,
    /// Reads from the remote store.
    RemoteCache,
    /// The schemas of the registry.
    Schemas,
    /// The delayed jobs of share groups.
    Delayed,
    /// The keys of a pass of compaction.
    Compaction,
    /// Fetch sessions.
    FetchSessions,
    /// Share sessions.
    ShareSessions,
    /// The large responses that clients share.
    ResponseCache,
    /// Records that leaders have streamed, and their followers have not appended yet.
    Streams,
    /// The newest bytes of segments, and the copies that their readers hold.
    WriteBuffers,
    /// The state of idempotent producers.
    Producers,
    /// Groups and their offsets.
    Groups,
    /// Transactional ids.
    Transactions,
    /// The state of replicas, without their producers and keys.
    Replicas,
    /// The indexes of segments. This share and the next two come on top of the budget, and add less than a fifth.
    Indexes,
    /// The calls between brokers, in both directions.
    Calls,
    /// The batches that threads have decompressed for a moment.
    Unpacked,
}

/// The shares that have a key of their own.
const KEYED: [(Share, BrokerKey<i64>); 4] = [
    (Share::Requests, QUEUED_MAX_REQUEST_BYTES),
    (Share::RemoteCache, REMOTE_CACHE_BYTES),
    (Share::Compaction, LOG_CLEANER_DEDUPE_BUFFER_SIZE),
    (Share::Schemas, SCHEMA_REGISTRY_MAX_BYTES),
];

impl Share {
    /// The share in 64ths.
    const fn parts(self) -> i64 {
        match self {
            Self::Connections => 12,
            Self::Requests | Self::Keys => 8,
            Self::Replicas | Self::Unpacked => 6,
            Self::Searches | Self::RemoteCache | Self::Schemas | Self::Calls => 4,
            Self::Groups => 3,
            Self::Responses
            | Self::Producers
            | Self::Transactions
            | Self::Compaction
            | Self::Delayed
            | Self::Indexes => 2,
            Self::FetchSessions | Self::ShareSessions | Self::Streams | Self::ResponseCache | Self::WriteBuffers => 1,
        }
    }
}

impl BrokerConfig {
    /// The bytes of `share`. Without a budget, as in a simulation, there is no limit to speak of.
    #[must_use]
    pub fn memory(&self, share: Share) -> usize {
        let budget = self.get(MEMORY_BUDGET_BYTES).unwrap_or(i64::MAX);
        let own = match share {
            // With a quarter, one owner gets as many connections as releases up to 0.1.3 allowed.
            Share::Connections => self
                .configured(super::MAX_CONNECTIONS)
                .map(|_| (self.get(super::MAX_CONNECTIONS) << 14).min(budget / 4).max(budget / 64 * share.parts())),
            Share::Keys => self.get(super::CONDITIONAL_APPEND_TOTAL_BYTES),
            Share::Groups => self.get(super::GROUP_STATE_TOTAL_BYTES),
            Share::Transactions => self.get(super::TRANSACTION_STATE_TOTAL_BYTES),
            Share::Producers => self.get(super::PRODUCER_IDS_TOTAL_BYTES),
            _ => None,
        };
        usize::try_from(own.unwrap_or_else(|| budget / 64 * share.parts())).unwrap_or(usize::MAX)
    }

    /// The most bytes of a batch after decompression.
    #[must_use]
    pub fn max_unpacked(&self) -> usize {
        let message = usize::try_from(self.get(super::MESSAGE_MAX_BYTES)).unwrap_or(0);
        self.memory(Share::Unpacked).max(MIN_UNPACKED).max(message)
    }

    /// Decides the budget of a process that may use `available` bytes, and lowers the default of each key to its share.
    /// Keys that are set stay as they are.
    #[must_use]
    pub fn with_memory(mut self, available: Option<u64>) -> Self {
        if let Some(available) = available.and_then(|bytes| i64::try_from(bytes).ok()) {
            // The kernel charges sockets and the page cache to the same limit.
            self.values
                .entry(MEMORY_BUDGET_BYTES.name.to_owned())
                .or_insert_with(|| (available / 4 * 3).max(MIN_BUDGET).to_string());
        }
        // A request may exceed its pool, so its size needs a bound within the budget.
        let largest = super::SOCKET_REQUEST_MAX_BYTES;
        let message = self.get(super::MESSAGE_MAX_BYTES);
        let bytes = (self.get(MEMORY_BUDGET_BYTES).unwrap_or(i64::MAX) / 4 * 3).max(2 * message);
        if bytes < self.get(largest) {
            self.values.entry(largest.name.to_owned()).or_insert_with(|| bytes.to_string());
        }
        for (share, key) in KEYED {
            let bytes = self.memory(share);
            if usize::try_from(self.get(key)).is_ok_and(|default| bytes < default) {
                self.values.entry(key.name.to_owned()).or_insert_with(|| bytes.to_string());
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mib(pairs: &[(&str, &str)], available: u64) -> [i64; 4] {
        let config = BrokerConfig::new(pairs.iter().copied()).unwrap().with_memory(Some(available << 20));
        assert_eq!(BrokerConfig::new(config.iter()).as_ref(), Ok(&config), "the decided values are valid");
        [
            config.get(MEMORY_BUDGET_BYTES).unwrap(),
            config.get(KEYED[0].1),
            config.get(KEYED[1].1),
            config.get(KEYED[2].1),
        ]
        .map(|bytes| bytes >> 20)
    }

    #[test]
    fn the_largest_request_fits_the_budget_and_the_largest_message() {
        let key = crate::config::SOCKET_REQUEST_MAX_BYTES;
        for (pair, mib) in [(("node.id", "1"), 48), (("message.max.bytes", "30MiB"), 60), ((key.name, "50MiB"), 50)] {
            assert_eq!(BrokerConfig::new([pair]).unwrap().with_memory(Some(1)).get(key) >> 20, mib);
        }
    }

    #[test]
    fn the_budget_limits_an_unpacked_batch() {
        for (budget, message, mib) in [("64MiB", "1MiB", 8), ("64MiB", "20MiB", 20), ("2GiB", "1MiB", 192)] {
            let config = BrokerConfig::new([(MEMORY_BUDGET_BYTES.name, budget), ("message.max.bytes", message)]);
            assert_eq!(config.unwrap().max_unpacked() >> 20, mib);
        }
    }

    #[test]
    fn a_set_number_of_connections_raises_their_share() {
        for (count, mib) in [("896", 14), ("100000", 16)] {
            let config = BrokerConfig::new([("max.connections", count)]).unwrap().with_memory(Some(1));
            assert_eq!(config.memory(Share::Connections) >> 20, mib);
        }
    }

    #[test]
    fn a_budget_lowers_the_defaults_and_no_key_that_is_set() {
        assert_eq!(mib(&[], 16_384), [12_288, 256, 256, 128]);
        assert_eq!(mib(&[], 1_024), [768, 96, 48, 24]);
        assert_eq!(mib(&[], 1), [64, 8, 4, 2]);
        assert_eq!(mib(&[(MEMORY_BUDGET_BYTES.name, "512 MiB")], 16_384), [512, 64, 32, 16]);
        assert_eq!(mib(&[(KEYED[0].1.name, "-1"), (KEYED[1].1.name, "1GiB")], 1_024), [768, -1, 1_024, 24]);
    }
}
