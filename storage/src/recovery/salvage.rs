//! Finds the intact batches behind corrupt bytes.
//!
//! A record can hold bytes that look like a batch, and only the header of its own batch tells them apart. So this search
//! serves only where no replica has the corrupt records any more.

use std::ops::Range;

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::Offset;

use super::RecoveryInput;
use super::scan::intact_batch;
use crate::corruption::possible_batches;

/// Consecutive intact batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) positions: Range<usize>,
    pub(crate) offsets: Range<Offset>,
}

/// Returns the runs of intact batches in `bytes`, which begin with the place of the batch at offset `next`.
///
/// Bad bytes from the flushed offset on are a torn tail, so the search ends there.
pub(crate) fn salvage(bytes: &[u8], mut next: Offset, known: &RecoveryInput) -> Vec<Run> {
    let (mut runs, mut at) = (Vec::<Run>::new(), 0);
    loop {
        while let Some(header) = batch_at(bytes, at, next, known) {
            let (end, after) = (at + header.size(), header.last_offset() + 1);
            match runs.last_mut().filter(|run| run.positions.end == at) {
                Some(run) => (run.positions.end, run.offsets.end) = (end, after),
                None => runs.push(Run { positions: at..end, offsets: next..after }),
            }
            (at, next) = (end, after);
        }
        let resumed = (next < known.flushed.unwrap_or(0)).then(|| resume(bytes, at, next, known)).flatten();
        let Some(place) = resumed else { return runs };
        (at, next) = place;
    }
}

fn batch_at(bytes: &[u8], at: usize, offset: Offset, known: &RecoveryInput) -> Option<BatchHeader> {
    intact_batch(bytes.get(at..)?, offset, known)
}

/// Returns the position and offset at which the search goes on behind the corrupt batch at `at`.
fn resume(bytes: &[u8], at: usize, next: Offset, known: &RecoveryInput) -> Option<(usize, Offset)> {
    let header_at = |at: usize| BatchHeader::parse(bytes.get(at..)?).ok();
    let claimed = header_at(at).filter(|header| header.last_offset_delta >= 0);
    let claimed = claimed.map(|header| (at + header.size(), next + i64::from(header.last_offset_delta) + 1));
    let is_confirmed = |(end, after): &(usize, Offset)| match header_at(*end) {
        Some(following) => following.base_offset == *after,
        None => Some(*after) == known.flushed,
    };
    claimed.filter(is_confirmed).or_else(|| {
        let possible = possible_batches(bytes.get(at + 1..)?).map(|skipped| at + 1 + skipped);
        let mut later = possible.filter_map(|at| Some((at, header_at(at)?.base_offset)));
        let last = next.saturating_add(i32::MAX.into());
        later.find(|(at, offset)| (next + 1..=last).contains(offset) && batch_at(bytes, *at, *offset, known).is_some())
    })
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
