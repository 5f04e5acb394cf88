//! The mechanisms of groups in which the coordinator assigns the work, and each member moves towards its target by its
//! own heartbeats. Consumer groups (KIP-848) assign partitions with them, and streams groups (KIP-1071) assign tasks.
//!
//! - `deadlines` has the members' timeouts, and the pace of their heartbeats.
//! - `ledger` has the latest value of each of a group's records.
//!
//! The rules by which one member advances are in `crate::current`.

mod deadlines;
mod ledger;

use std::collections::BTreeSet;
use std::hash::Hasher;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::Timestamp;
use siphasher::sip::SipHasher13;

pub(crate) use deadlines::Deadlines;
pub(crate) use ledger::{Ledger, set};

use crate::catalog::Catalog;
use crate::record::EpochValue;

/// The epochs of a new group. They begin at 1, because a member epoch of 0 means that the member is joining.
pub(crate) const FIRST_EPOCH: EpochValue = EpochValue { epoch: 1, detail: 0 };

/// Hashes the ids and partition counts of topics. The hash is stored, so that the next coordinator can tell whether the
/// topics have changed (KIP-1101).
pub(crate) fn hash_topics(names: BTreeSet<&Arc<str>>, catalog: &dyn Catalog) -> i64 {
    let mut hasher = SipHasher13::new();
    for (id, partitions) in names.into_iter().filter_map(|name| catalog.public_topic(name)) {
        hasher.write(id.0.as_bytes());
        hasher.write(&partitions.to_be_bytes());
    }
    hasher.finish().cast_signed()
}

/// Whether the assignment with the epoch `target` is younger than `interval`. That interval lets many members that
/// start together share one run of the assignor (KIP-1263).
pub(crate) fn is_recent(target: EpochValue, interval: Duration, now: Timestamp) -> bool {
    (0..i64::from(millis(interval))).contains(&now.saturating_sub(target.detail))
}

/// Converts a timeout of a record. A negative one counts as zero.
pub(crate) fn duration(millis: i32) -> Duration {
    Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}

/// Converts a timeout for a record. One that is too long becomes the longest that fits.
pub(crate) fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
