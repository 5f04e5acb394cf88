//! The marks of a batch of redriven jobs.

use millrace_protocol::{BatchHeader, Codec, HEADER_LEN, RawRecord};

/// The base sequence of a batch of redriven jobs, which has no producer id.
pub const REDRIVE_SEQUENCE: i32 = 0x5244_5256;
/// A return needs the sequence. Its redriven jobs are uncompressed instead, and have its producer id in this header.
pub const REDRIVE_PRODUCER: &[u8] = b"__redrive.producer";

/// Whether a redrive has appended `batch`, here or in a cluster that has returned it (queues Q17).
#[must_use]
pub fn is_redriven(header: &BatchHeader, batch: &[u8]) -> bool {
    if !header.has_producer() {
        return header.base_sequence == REDRIVE_SEQUENCE;
    }
    if header.codec() != Some(Codec::None) {
        return false;
    }
    let mut records = batch.get(HEADER_LEN..).unwrap_or_default();
    let Ok(headers) = RawRecord::take(&mut records).and_then(|first| first.headers()) else { return false };
    let is_own = |id: &[u8]| id == header.producer_id.to_string().as_bytes();
    headers.flatten().any(|(name, id)| name == Some(REDRIVE_PRODUCER) && id.is_some_and(is_own))
}
