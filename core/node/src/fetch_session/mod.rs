//! Incremental fetch sessions (KIP-227): the broker remembers a client's partitions and positions, so that a fetch
//! names only changes.

mod cache;
mod session;

pub use cache::FetchSessions;
pub(crate) use cache::SharedSession;
pub(crate) use session::{FetchPosition, FetchSession, PartitionKey, SentOffsets, SlotId, TopicKey};

/// Session id of a fetch outside any session.
pub(crate) const NO_SESSION: i32 = 0;
/// Session epoch of a full fetch that requests a new session.
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// The epoch with which a client asks for a sessionless full fetch. Any session that the request names is closed.
pub(crate) const FINAL_EPOCH: i32 = -1;

/// Returns the session epoch after `epoch`. It wraps from `i32::MAX` to 1, because 0 and -1 are reserved for opening
/// and closing a session.
pub(crate) const fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}
