//! The invariants that must hold in every run, one per file.
//!
//! An invariant about a single event is checked when the event happens. The others are checked on the final logs, after
//! the cluster has recovered from the faults.
//!
//! The checkers make exceptions where the rules give no guarantee:
//!
//! - A topic that acknowledges from the page cache may lose its end in a unanimous recovery (R13). Records with
//!   `acks=1` may be lost with the leader.
//! - `latest` and `commits` require a leader's answer to reflect only the acknowledgements of its own and earlier
//!   epochs. A leader answers reads without asking a majority. So, as in Kafka, an isolated leader can give old answers
//!   until it resigns (R17).
//! - `reads` lets a consumer go back while a DeleteRecords request is not yet acknowledged (R21). A consumer whose
//!   position was deleted resets to the log start, and a new leader that does not know of the deletion has a lower one.
//! - `copies` counts a replica's acknowledgement without finding the record on its disk, if the topic acknowledges from
//!   the page cache or the disk was replaced since.
//! - If a log has corrupt flushed records, the broker must report that, and the log is then not checked further. No
//!   checksum covers a batch's base offset, so a reader can get records at wrong offsets until the broker next scans
//!   the log.

pub mod aborted;
pub mod acked;
pub mod answered;
pub mod atomic;
pub mod bound;
pub mod cached;
pub mod calm;
pub mod chain;
pub mod claims;
pub mod commits;
pub mod compacted;
pub mod completeness;
pub mod configurations;
pub mod consistent;
pub mod copies;
pub mod degraded;
pub mod deleted;
pub mod delivered;
pub mod election;
pub mod epochs;
pub mod fence;
pub mod finalized;
pub mod founded;
pub mod function;
pub mod idempotent;
pub mod imported;
pub mod in_sync;
pub mod isolation;
pub mod jobs;
pub mod kept;
pub mod latest;
pub mod leased;
pub mod limits;
pub mod linearizable;
pub mod markers;
pub mod matching;
pub mod metadata;
pub mod mirrored;
pub mod monotonic;
pub mod muted;
pub mod noise;
pub mod once;
pub mod order;
pub mod owners;
pub mod periods;
pub mod permitted;
pub mod pinned;
pub mod prepared;
pub mod progress;
pub mod queued;
pub mod reads;
pub mod reassigned;
pub mod recovering;
pub mod recreated;
pub mod registered;
pub mod remote;
pub mod removed;
pub mod replayed;
pub mod reserve;
pub mod restored;
pub mod retained;
pub mod returnable;
pub mod routed;
pub mod sequences;
pub mod served;
pub mod session;
pub mod spared;
pub mod stable;
pub mod stored;
pub mod suffix;
pub mod tail;
pub mod target;
pub mod tasks;
pub mod unanimous;
pub mod watched;
pub mod watermark;
pub mod witness;

use std::collections::BTreeMap;

use millrace_types::Offset;

use crate::observed::{Value, Violation};

/// The log of one partition at the end of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FinalLog {
    /// The log start offset.
    pub start: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The records.
    pub records: BTreeMap<Offset, Value>,
}

/// Returns an `Err` with a violation of `invariant`, described by `text`.
pub(crate) fn violation(invariant: &'static str, text: String) -> Result<(), Violation> {
    Err(Violation { invariant, text })
}
