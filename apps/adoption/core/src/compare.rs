//! Compares a batch of ours with the source's.
//!
//! This check finds a divergence (rule E8), within these limits:
//!
//! - If a mirror has stopped with "the last batches differ", `recopy` reports as lost only the offsets from that batch
//!   on. `verify` finds earlier differences.
//! - The check for divergence (E8) misses a truncation at the source if our leader changes at the same time, and the
//!   last batches are equal, compacted away, or only in the remote store. `verify` finds it.
//! - A source that regroups its records into different batches for each fetch counts as diverged, since the check of E8
//!   compares batches.

use std::cmp::Ordering;

use bytes::Bytes;
use millrace_protocol::{BatchHeader, CRC_START, FieldError, RawRecord, RecordIter};
use millrace_types::Offset;

/// The first offset at which two overlapping batches differ. The leader epoch does not count, nor do the records that
/// compaction has taken from either. A batch that cannot be read differs from all others.
#[must_use]
pub fn first_difference(ours: &Bytes, theirs: &Bytes) -> Option<Offset> {
    let (Ok(one), Ok(other)) = (BatchHeader::parse(ours), BatchHeader::parse(theirs)) else { return Some(0) };
    if one.records == 0 || other.records == 0 {
        return None;
    }
    let first = one.base_offset.max(other.base_offset);
    let kept = |header: &BatchHeader| {
        let producer = (header.producer_id, header.producer_epoch, header.base_sequence);
        let kind = (header.is_transactional(), header.is_control(), header.timestamp_type());
        (header.base_offset, header.last_offset_delta, producer, kind)
    };
    // Compaction changes the bounds of a batch that was converted from an old format, which has no leader epoch.
    let is_converted = other.leader_epoch < 0 && !one.has_producer() && !other.has_producer();
    if kept(&one) != kept(&other) && !is_converted {
        return Some(first);
    }
    if one.base_offset == other.base_offset && ours.get(CRC_START..) == theirs.get(CRC_START..) {
        return None;
    }
    let limit = RecordIter::MAX_DECOMPRESSED;
    let (Ok(ours), Ok(theirs)) = (one.plain_records(ours, limit), other.plain_records(theirs, limit)) else {
        return Some(first);
    };
    in_records(&one, &ours, &other, &theirs).unwrap_or(Some(first))
}

fn in_records(
    one: &BatchHeader,
    mut ours: &[u8],
    other: &BatchHeader,
    mut theirs: &[u8],
) -> Result<Option<Offset>, FieldError> {
    while !ours.is_empty() && !theirs.is_empty() {
        let mut our_rest = ours;
        let mut their_rest = theirs;
        let our = RawRecord::take(&mut our_rest)?;
        let their = RawRecord::take(&mut their_rest)?;
        match one.offset_of(&our).cmp(&other.offset_of(&their)) {
            Ordering::Less => ours = our_rest,
            Ordering::Greater => theirs = their_rest,
            Ordering::Equal => {
                let is_equal = (our.key, our.value) == (their.key, their.value)
                    && one.timestamp_of(&our) == other.timestamp_of(&their)
                    && our.headers()?.eq(their.headers()?);
                if !is_equal {
                    return Ok(Some(one.offset_of(&our)));
                }
                ours = our_rest;
                theirs = their_rest;
            }
        }
    }
    Ok(None)
}
