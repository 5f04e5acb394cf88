//! Finds the batches behind corrupt bytes that fit to the state in the write-ahead log.

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::Offset;

use super::RecoveryInput;
use super::scan::intact_batch;
use crate::intact_runs::{Run, intact_runs};

/// Returns the runs of intact batches in `bytes`, which begin with the place of the batch at offset `next`.
///
/// Bad bytes from the flushed offset on are a torn tail, so the search ends there.
pub(crate) fn salvage(bytes: &[u8], next: Offset, known: &RecoveryInput) -> Vec<Run> {
    intact_runs(bytes, next, known.flushed.unwrap_or(0), |bytes, offset| intact_batch(bytes, offset, known))
}

/// Whether a batch from a corrupt record of the shared journal still has its place in the log (rule F7).
///
/// A batch of the last record is known to be current only if it was flushed. It may be left from earlier use of the
/// journal's file, and truncated, deleted or compacted since.
#[mutation(SalvageUnflushed => true)]
pub(crate) fn is_in_log(batch: &[u8], header: &BatchHeader, known: &RecoveryInput, is_of_last: bool) -> bool {
    let last = header.base_offset.saturating_add(header.last_offset_delta.into());
    let is_compacted = header.base_offset < known.compacted.compared.max(known.compacted.cleaned);
    let is_kept = !is_of_last || (!is_compacted && last >= known.local_start() && Some(last) < known.flushed);
    is_kept && intact_batch(batch, header.base_offset, known).is_some()
}

#[cfg(test)]
mod tests {
    use millrace_protocol::{BatchBuilder, Codec};

    use super::*;

    fn batch(offset: Offset, value: &[u8]) -> Vec<u8> {
        let builder = BatchBuilder::new(5, Codec::None);
        let mut bytes = builder.push(None, Some(value)).push(None, None).build().unwrap().to_vec();
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes[12..16].copy_from_slice(&1_i32.to_be_bytes());
        bytes
    }

    fn found(bytes: &[u8], flushed: Offset) -> Vec<(Offset, Offset)> {
        let known =
            RecoveryInput { flushed: Some(flushed), epoch: Some(1), epochs: vec![(1, 0)], ..RecoveryInput::default() };
        salvage(bytes, 0, &known).into_iter().map(|run| (run.offsets.start, run.offsets.end)).collect()
    }

    #[test]
    fn any_wrong_bit_costs_only_its_batch() {
        let batches = [0, 2, 4, 6].map(|offset| batch(offset, b"value"));
        for bit in 0..8 * batches[1].len() {
            let mut bytes = batches.concat();
            bytes[batches[0].len() + bit / 8] ^= 1 << (bit % 8);
            assert_eq!(found(&bytes, 8), [(0, 2), (4, 8)], "bit {bit}");
            assert_eq!(found(&bytes, 2), [(0, 2)], "a torn tail, bit {bit}");
        }
    }

    #[test]
    fn a_batch_inside_a_record_is_passed_over_if_the_outer_header_is_intact() {
        let mut bytes = [batch(0, &batch(1, b"forged")), batch(2, b"value")].concat();
        bytes[40] ^= 1;
        assert_eq!(found(&bytes, 4), [(2, 4)]);
    }
}
