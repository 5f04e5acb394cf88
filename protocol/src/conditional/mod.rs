//! Millrace's conditional appends: the record headers that name conditions and leases, the refusals, and reads by key.

mod batch;
mod headers;
mod read;
mod refusal;
#[cfg(test)]
mod tests;

pub use batch::{KeyedBatch, KeyedRecord};
pub use headers::{
    Conditions, EXPECTED_KEY_OFFSET, EXPECTED_OFFSET, EXPIRED, FENCE, Fence, LEASE_MS, LEASE_RANGE_MS, MAX_LEASED_KEY,
    MAX_WAIT_MS, Malformed, WAIT_MS, is_condition, is_expiry, known_header,
};
pub use read::{Entry, Lease, Page, Query};
pub use refusal::{Condition, Refusal, Unmet};

/// The tagged field of Produce and ListOffsets.
///
/// In a partition of a Produce request it is empty, and demands `conditional.append.enable`. In that of the response it
/// has an [`Unmet`]. A ListOffsets request has a [`Query`], and its response a [`Page`] or the message of an error.
pub const TAG: i32 = 10_002;

/// The offset of a key that has no record, or is deleted.
pub const ABSENT: millrace_types::Offset = -1;
