//! The recovery scan: finds the longest prefix of a segment that consists of valid, consecutive batches.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, HEADER_LEN};
use millrace_types::{LeaderEpoch, Offset, ProducerId};

use super::RecoveryInput;
use super::epochs::Epochs;
use crate::disk::ReadAhead;

/// The parameters of a scan: the offset and leader epochs that it expects in a segment, and how thoroughly it checks
/// the batches.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ScanParameters<'a> {
    /// Base offset of the first batch.
    pub(crate) offset: Offset,
    /// The leader epoch before the segment's first batch.
    pub(crate) epoch: LeaderEpoch,
    /// The known leader epochs.
    pub(crate) epochs: Epochs<'a>,
    /// Batches below this offset are known to be flushed, so the scan verifies few of their checksums.
    pub(crate) trusted_below: Offset,
    /// Whether to check that all bytes after the last batch are zero. A power loss can leave data after a gap of zeros.
    pub(crate) whole_tail: bool,
    /// No batch that ends above this offset is accepted; `Offset::MAX` for no such bound.
    pub(crate) upto: Offset,
    /// The reason to report for a batch that ends above `upto`.
    pub(crate) why: &'static str,
    /// Read-ahead for the underlying file, if the scanned bytes are memory-mapped.
    pub(crate) file: Option<&'a ReadAhead>,
}

impl ScanParameters<'_> {
    /// Whether the device can read the bytes `rest`, which begin at file position `position`.
    fn delivers(&self, position: usize, rest: &[u8]) -> bool {
        let range = position as u64..(position + rest.len()) as u64;
        self.file.is_none_or(|file| file.delivers(range))
    }

    /// Describes the invalid bytes `rest`, which begin at file position `position`.
    ///
    /// `claimed` is the batch size in their header, or 0 if unknown. The reported size leaves out trailing zeros,
    /// unless the device cannot read `rest`.
    fn bad(&self, position: usize, rest: &[u8], reason: String, claimed: usize) -> InvalidBytes {
        let last = if self.delivers(position, rest) {
            rest.iter().rposition(|byte| *byte != 0)
        } else {
            rest.len().checked_sub(1)
        };
        let extent = last.map_or(0, |last| last + 1);
        InvalidBytes { reason, extent: extent as u64, one_torn_batch: extent <= claimed }
    }
}

/// The reason reported for a batch that the disk cannot read.
const NOT_DELIVERED: &str = "the disk cannot read the bytes";

/// The result of a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Scan {
    /// Position after the last good batch.
    pub(crate) position: usize,
    /// The offset after the last good batch.
    pub(crate) next: Offset,
    /// The leader epoch of the last good batch, or the epoch before the segment if there is no such batch.
    pub(crate) epoch: LeaderEpoch,
    /// Bytes whose checksum was verified.
    pub(crate) scanned: u64,
    /// The invalid bytes after the last good batch; `None` if only zeros follow.
    pub(crate) bad: Option<InvalidBytes>,
}

/// Bytes that are not a valid next batch of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InvalidBytes {
    /// Why the bytes were rejected.
    pub(crate) reason: String,
    /// Number of bytes from the end of the last good batch to the last non-zero byte.
    pub(crate) extent: u64,
    /// Whether the bad bytes are part of a single batch that was not written completely.
    pub(crate) one_torn_batch: bool,
}

/// Scans `bytes`, a segment from its start, and calls `each` with every good batch.
pub(crate) fn scan(bytes: &[u8], expected: ScanParameters<'_>, each: impl FnMut(&BatchHeader)) -> Scan {
    scan_from(bytes, 0, expected, each)
}

/// As [`scan`], but begins with the batch at `position`.
pub(super) fn scan_from(
    bytes: &[u8],
    position: usize,
    expected: ScanParameters<'_>,
    mut each: impl FnMut(&BatchHeader),
) -> Scan {
    let mut scan = Scan { position, next: expected.offset, epoch: expected.epoch, scanned: 0, bad: None };
    let mut producers = Producers::default();
    loop {
        let rest = bytes.get(scan.position..).unwrap_or_default();
        let front = rest.get(..HEADER_LEN).unwrap_or(rest);
        let bad = |reason: &str, claimed| Some(expected.bad(scan.position, rest, reason.to_owned(), claimed));
        if scan.next >= expected.upto {
            scan.bad = bad(expected.why, 0);
            return scan;
        }
        if !expected.delivers(scan.position, front) {
            scan.bad = bad(NOT_DELIVERED, 0);
            return scan;
        }
        if is_zero(front) {
            if expected.whole_tail && !(expected.delivers(scan.position, rest) && is_zero(rest)) {
                scan.bad = bad("bytes without a batch in front of them", 0);
            }
            return scan;
        }
        match good_batch(rest, &mut scan, &expected, &mut producers) {
            Ok(header) => {
                each(&header);
                scan.position += header.size();
                scan.next = header.last_offset() + 1;
                scan.epoch = header.leader_epoch;
            }
            Err((reason, size)) => {
                scan.bad = Some(expected.bad(scan.position, rest, reason, size));
                return scan;
            }
        }
    }
}

/// Returns the header of the batch at the start of `bytes`, if a recovery would accept the batch at `offset`.
pub(crate) fn intact_batch(bytes: &[u8], offset: Offset, known: &RecoveryInput) -> Option<BatchHeader> {
    let epochs = Epochs::new(known);
    let upto = known.bound();
    let expected = ScanParameters {
        offset,
        epoch: 0,
        epochs,
        trusted_below: offset,
        whole_tail: false,
        upto,
        why: "",
        file: None,
    };
    good_batch(
        bytes,
        &mut Scan { position: 0, next: offset, epoch: 0, scanned: 0, bad: None },
        &expected,
        &mut Producers::default(),
    )
    .ok()
}

/// Validates the batch at the start of `rest` and returns its header. The error holds the reason and the size that the
/// header claims.
fn good_batch(
    rest: &[u8],
    scan: &mut Scan,
    expected: &ScanParameters<'_>,
    producers: &mut Producers,
) -> Result<BatchHeader, (String, usize)> {
    let header = BatchHeader::parse(rest).map_err(|error| (error.to_string(), 0))?;
    let size = header.size();
    let wrong = |reason: String| Err((reason, size));
    if !continues_offsets(&header, scan.next) {
        return wrong(format!("base offset {} where {} is expected", header.base_offset, scan.next));
    }
    if header.last_offset_delta < 0 || header.base_offset.checked_add(i64::from(header.last_offset_delta) + 1).is_none()
    {
        return wrong(format!("last offset delta {} after base offset {}", header.last_offset_delta, scan.next));
    }
    if !keeps_epoch_order(&header, scan.epoch) {
        return wrong(format!("leader epoch {} after epoch {}", header.leader_epoch, scan.epoch));
    }
    if !expected.epochs.allow(header.base_offset, header.leader_epoch) {
        return wrong(format!("leader epoch {} at offset {}, where it did not lead", header.leader_epoch, scan.next));
    }
    if header.last_offset() >= expected.upto {
        return wrong(expected.why.to_owned());
    }
    let Some(batch) = rest.get(..size) else {
        return wrong(format!("a batch of {size} bytes reaches beyond the file"));
    };
    // A marker is always verified, because one flipped bit in it could turn an abort into a commit.
    let is_doubtful = header.is_control() || !producers.expects(&header) || is_last(rest, &header, scan, expected);
    if header.last_offset() >= expected.trusted_below || is_doubtful {
        if !expected.delivers(scan.position, batch) {
            return wrong(NOT_DELIVERED.to_owned());
        }
        scan.scanned += size as u64;
        if !matches_checksum(&header, batch) {
            return wrong(format!("the checksum of the batch at offset {} does not match", scan.next));
        }
    }
    Ok(header)
}

/// Whether no batch continues the one at the start of `rest`. Only a checksum can then confirm its length and its last
/// offset.
#[mutation(TrustLastLength => false)]
fn is_last(rest: &[u8], header: &BatchHeader, scan: &Scan, expected: &ScanParameters<'_>) -> bool {
    let size = header.size();
    let next = &rest[size..rest.len().min(size + HEADER_LEN)];
    let continues = || BatchHeader::parse(next).is_ok_and(|next| next.base_offset == header.last_offset() + 1);
    !(expected.delivers(scan.position + size, next) && continues())
}

/// The epoch, the attributes and the last sequence of the latest batch of some producers.
#[derive(Default)]
pub(crate) struct Producers(BTreeMap<ProducerId, (i16, i16, i32)>);

impl Producers {
    const MAX: usize = 10_000;

    /// Whether the producer's fields in `header` follow from its previous batch, and so cannot be corrupt. The state of
    /// producers is rebuilt from them, and a wrong one would let a retry be appended twice.
    #[mutation(TrustFlushedProducer => true)]
    pub(crate) fn expects(&mut self, header: &BatchHeader) -> bool {
        let BatchHeader { producer_id, producer_epoch, base_sequence, attributes, .. } = *header;
        if !header.has_producer() {
            return (producer_id, producer_epoch, base_sequence) == (-1, -1, -1) && !header.is_transactional();
        }
        if self.0.len() >= Self::MAX {
            self.0.clear();
        }
        let previous = self.0.insert(producer_id, (producer_epoch, attributes, header.last_sequence()));
        previous == Some((producer_epoch, attributes, base_sequence.wrapping_sub(1)))
    }
}

/// Whether the batch starts at `next`. A log must have no offset gaps.
#[mutation(SkipOffsetCheck => true)]
fn continues_offsets(header: &BatchHeader, next: Offset) -> bool {
    header.base_offset == next
}

/// Whether the batch's leader epoch is at least `previous`. Epochs in a log never decrease.
#[mutation(AcceptDecreasingEpoch => true)]
fn keeps_epoch_order(header: &BatchHeader, previous: LeaderEpoch) -> bool {
    header.leader_epoch >= previous
}

/// Whether the batch matches its checksum, and so is unchanged since it was produced.
#[mutation(SkipChecksum => true)]
fn matches_checksum(header: &BatchHeader, batch: &[u8]) -> bool {
    header.is_checksum_valid(batch)
}

/// Whether all bytes are zero. Compares whole blocks, which is many times faster than single bytes.
pub(super) fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|block| Some(block) == ZEROS.get(..block.len()))
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};
    use millrace_protocol::{BatchBuilder, Codec};

    use super::*;
    use crate::mutation::{Mutation, assert_noticed};
    use crate::recovery::RecoveryInput;

    fn batch(offset: Offset, epoch: LeaderEpoch, records: usize) -> Bytes {
        let mut builder = BatchBuilder::new(1000, Codec::None);
        for _ in 0..records {
            builder = builder.push(None, Some(b"value"));
        }
        let mut bytes = BytesMut::from(builder.build().expect("builds").as_ref());
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
        bytes.freeze()
    }

    fn expected(offset: Offset) -> ScanParameters<'static> {
        let epochs = Epochs::default();
        let upto = Offset::MAX;
        ScanParameters { offset, epoch: 1, epochs, trusted_below: 0, whole_tail: true, upto, why: "", file: None }
    }

    fn segment() -> Vec<u8> {
        let mut bytes = [batch(5, 1, 2), batch(7, 1, 1), batch(8, 3, 4)].concat();
        bytes.resize(bytes.len() + 500, 0);
        bytes
    }

    #[test]
    fn good_batches_and_zeros_are_a_clean_segment() {
        let mut seen = Vec::new();
        let scan = scan(&segment(), expected(5), |header| seen.push(header.base_offset));
        assert_eq!((scan.next, scan.epoch, scan.bad), (12, 3, None));
        assert_eq!(seen, [5, 7, 8]);
        assert_eq!(scan.position, segment().len() - 500);
        assert_eq!(scan.scanned, scan.position as u64);
    }

    #[test]
    fn the_scan_stops_where_a_rule_breaks() {
        let cases = [
            ([batch(5, 1, 2), batch(8, 1, 1)].concat(), 7, "base offset 8 where 7 is expected"),
            ([batch(5, 2, 2), batch(7, 1, 1)].concat(), 7, "leader epoch 1 after epoch 2"),
            ([batch(5, 1, 2), batch(7, 1, 1).slice(..70)].concat(), 7, "reaches beyond the file"),
            (vec![9; 100], 5, "magic"),
        ];
        for (bytes, next, reason) in cases {
            let scan = scan(&bytes, expected(5), |_| ());
            let bad = scan.bad.expect("bad bytes");
            assert!(bad.reason.contains(reason), "{}", bad.reason);
            assert_eq!(scan.next, next);
        }
    }

    #[test]
    fn no_batch_above_the_bound_is_accepted() {
        for (upto, next, extent) in [(5, 5, true), (6, 5, true), (8, 8, true), (11, 8, true), (12, 12, false)] {
            let scan = scan(&segment(), ScanParameters { upto, why: "why", ..expected(5) }, |_| ());
            let bad = scan.bad.expect("the end is suspect even when only zeros follow");
            assert_eq!((scan.next, bad.extent > 0, bad.reason.as_str()), (next, extent, "why"), "bound {upto}");
        }
    }

    #[test]
    fn every_flipped_bit_behind_the_trusted_part_is_noticed() {
        let good = segment();
        let known = RecoveryInput { epoch: Some(3), epochs: vec![(1, 0), (3, 8)], ..RecoveryInput::default() };
        let noticed = |at: usize| {
            let mut bytes = good.clone();
            bytes[at] ^= 0x04;
            let expected = ScanParameters { epochs: Epochs::new(&known), ..expected(5) };
            scan(&bytes, expected, |_| ()).bad.is_some()
        };
        assert!(scan(&good, ScanParameters { epochs: Epochs::new(&known), ..expected(5) }, |_| ()).bad.is_none());
        assert_eq!((0..good.len()).find(|at| !noticed(*at)), None);
        assert_noticed(
            "every_flipped_bit_behind_the_trusted_part_is_noticed",
            &[(Mutation::AcceptAnyEpoch, || {
                let mut bytes = segment();
                bytes[12] ^= 0x08;
                let known = RecoveryInput { epoch: Some(3), epochs: vec![(1, 0), (3, 8)], ..RecoveryInput::default() };
                let expected = ScanParameters { epochs: Epochs::new(&known), ..expected(5) };
                assert!(
                    scan(&bytes, expected, |_| ()).bad.is_some_and(|bad| bad.reason.contains("leader epoch 134217729"))
                );
            })],
        );
        let mut flipped = good;
        flipped[70] ^= 4;
        let trusting = ScanParameters { trusted_below: 7, ..expected(5) };
        assert_eq!(scan(&flipped, trusting, |_| ()).next, 12, "the checksums of flushed batches are not compared");
    }

    #[test]
    fn any_bytes_can_be_scanned() {
        let good = segment();
        bolero::check!().with_iterations(2000).for_each(|bytes: &[u8]| {
            let scanned = scan(bytes, expected(5), |_| ());
            assert!(scanned.position <= bytes.len());
            let mut torn = good.clone();
            for (at, byte) in bytes.iter().enumerate() {
                let place = (at * 7919) % torn.len();
                torn[place] ^= byte;
            }
            let scanned = scan(&torn, ScanParameters { whole_tail: false, ..expected(5) }, |_| ());
            assert!(scanned.position <= torn.len() && scanned.next >= 5);
        });
    }
}
