//! The one test of whether a batch is as it was written (rule W8).

use millrace_protocol::BatchHeader;
use millrace_types::{LeaderEpoch, Offset};
use parking_lot::RwLock;

use crate::epoch_cache::EpochCache;

/// Validates the first batch in `bytes` and returns its header.
///
/// The batch must be complete, start at offset `due`, and end below offset `end`. Its checksum must be valid, and its
/// leader epoch must be `led`, if that is known. The checksum covers neither base offset nor epoch. A wrong length
/// changes the bytes that it is computed from.
pub(crate) fn verify_batch(
    bytes: &[u8],
    due: Offset,
    end: Offset,
    led: Option<LeaderEpoch>,
) -> Result<BatchHeader, String> {
    let header = BatchHeader::parse(bytes).map_err(|error| error.to_string())?;
    let Some(batch) = bytes.get(..header.size()) else {
        return Err(format!("a batch of {} bytes reaches beyond the records", header.size()));
    };
    if header.base_offset != due {
        return Err(format!("base offset {} where {due} is expected", header.base_offset));
    }
    if header.last_offset_delta < 0 || header.last_offset() >= end {
        return Err(format!("last offset delta {} where {end} is the end", header.last_offset_delta));
    }
    if let Some(known) = led.filter(|known| *known != header.leader_epoch) {
        return Err(format!("leader epoch {} where {known} led", header.leader_epoch));
    }
    if !header.is_checksum_valid(batch) {
        return Err(format!("the checksum of the batch at offset {due} does not match"));
    }
    Ok(header)
}

/// Returns the length of the intact batches at the start of `bytes`, and the offset after them. The first must begin at
/// offset `due`.
///
/// `epochs` is locked once for each epoch, and never while a checksum is computed.
pub(crate) fn verified_prefix(bytes: &[u8], mut due: Offset, epochs: &RwLock<EpochCache>) -> (usize, Offset) {
    let mut len = 0;
    let mut led = None;
    let mut led_upto = Offset::MIN;
    while len < bytes.len() {
        if due >= led_upto {
            (led, led_upto) = epochs.read().epoch_and_end_at(due);
        }
        let Ok(header) = verify_batch(&bytes[len..], due, Offset::MAX, led) else { break };
        len += header.size();
        due = header.last_offset() + 1;
    }
    (len, due)
}
