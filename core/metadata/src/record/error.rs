//! The errors of a replay.

use millrace_types::BrokerId;

use super::FORMAT;
use crate::apply::ApplyError;
use crate::chain::ChainHash;
use crate::entry::EntryError;

/// Why a journal cannot be replayed: it is corrupt, or a later release has written it. No error is repaired
/// automatically, since the journal may be the only copy of its decisions.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The bytes are not a record.
    #[error("record {number} of the metadata journal is malformed: {source}")]
    Malformed {
        /// The position of the record, from 0.
        number: usize,
        /// The cause.
        source: serde_json::Error,
    },
    /// A later release has written the snapshot.
    #[error("the metadata snapshot has the format version {found}, but this release reads version {FORMAT}")]
    Format {
        /// The version found.
        found: u16,
    },
    /// A record is missing or in the wrong place.
    #[error("record {number} of the metadata journal is out of order: {reason}")]
    Order {
        /// The position of the record, from 0.
        number: usize,
        /// Why the record is out of order.
        reason: String,
    },
    /// The hash chain does not match: the entries differ from those that were written.
    #[error("the hash of metadata epoch {epoch} is {found}, but the journal has {expected}")]
    Hash {
        /// The epoch.
        epoch: u64,
        /// The hash in the journal.
        expected: String,
        /// The hash of the entries that were read.
        found: ChainHash,
    },
    /// The journal belongs to another cluster than its data directory.
    #[error("the metadata journal belongs to cluster {journal:?}, but its data directory belongs to {directory:?}")]
    OtherCluster {
        /// The cluster id in the journal.
        journal: String,
        /// The cluster id that the data directory belongs to.
        directory: String,
    },
    /// The data directory is registered under a broker id other than the configured one. With the configured id, the
    /// broker would not find the replicas stored in this directory.
    #[error("the data directory belongs to broker {registered}, but node.id is {configured}")]
    OtherBroker {
        /// The broker that has registered with the directory.
        registered: BrokerId,
        /// The configured broker id.
        configured: BrokerId,
    },
    /// An entry cannot be read.
    #[error("record {number} of the metadata journal cannot be read: {source}")]
    Entry {
        /// The position of the record, from 0.
        number: usize,
        /// The cause.
        source: EntryError,
    },
    /// An entry cannot be applied to the state before it.
    #[error("record {number} of the metadata journal cannot be applied: {source}")]
    Apply {
        /// The position of the record, from 0.
        number: usize,
        /// The cause.
        source: ApplyError,
    },
}
