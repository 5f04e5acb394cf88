//! The aborted transactions of a segment. A `read_committed` consumer needs them to skip aborted records.
//!
//! A transaction is listed in the segment that holds its abort marker. Its records may lie in earlier segments.
//!
//! A list is kept in the format of the segment's index file. Once that file is written, a long list is
//! read from a mapping of it. So a client that aborts for ever grows the page cache, but not the broker's own memory.
//!
//! The active segment's list of aborted transactions takes 24 bytes of memory for each entry. The segment is sealed
//! when the list has as many entries as `segment.index.bytes` allows the index, or 65,536. A sealed segment's list of
//! 512 or more entries is memory-mapped, unless the process has 32,768 mappings already. A mapped list keeps 20 bytes
//! in memory for each block of 512 entries.
//!
//! If a block in a list of aborted transactions has a wrong checksum, a fetch that needs it fails with
//! KAFKA_STORAGE_ERROR. Compaction, repair and truncation fail too, because they would write the corrupt entries to a
//! new file with a valid checksum. The replica then opens again (R28), which rebuilds the index file.
//!
//! A fetch gets the entries that overlap its batches, and they count against `max_bytes`. An entry whose marker lies
//! before the first batch is left out, or the consumer would skip the producer's next transaction.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use millrace_protocol::crc32c;
use millrace_types::{Offset, ProducerId};

use crate::disk::{DiskError, FileRef};

/// The size of an encoded transaction in bytes.
pub(crate) const ABORTED_LEN: usize = 24;
/// The number of transactions in a [`Block`]. Tests use tiny blocks, so that their short lists are mapped too.
const BLOCK: usize = if cfg!(test) { 2 } else { 512 };
const BLOCK_LEN: usize = BLOCK * ABORTED_LEN;

/// A transaction that ended with an abort marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record in this partition.
    pub first_offset: Offset,
    /// The offset of the abort marker.
    pub marker_offset: Offset,
}

/// The offsets that consecutive transactions of a list cover. A search reads only the blocks that overlap its offsets.
#[derive(Debug, Clone, Copy)]
struct Block {
    lowest_first: Offset,
    last_marker: Offset,
}

/// The transactions of a list in a mapped file.
#[derive(Debug)]
pub(crate) struct MappedAborts {
    file: FileRef,
    /// The position of `bytes` in the file.
    start: u64,
    bytes: Bytes,
    /// The checksum of each block. The kernel reads an evicted page from the disk again, where it may have changed.
    checksums: Vec<u32>,
}

impl MappedAborts {
    /// Maps the bytes at `positions` of `file`. This may block on disk I/O.
    pub(crate) fn new(file: FileRef, positions: Range<usize>) -> Result<Self, DiskError> {
        let start = positions.start as u64;
        file.warm(start..positions.end as u64)?;
        let bytes = file.read(start, positions.len())?;
        file.allow_closing();
        Ok(Self { checksums: bytes.chunks(BLOCK_LEN).map(crc32c).collect(), file, start, bytes })
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The positions in the file of the block with this number.
    fn positions(&self, block: usize) -> Range<u64> {
        let start = self.start + (block * BLOCK_LEN) as u64;
        start..start + block_of(&self.bytes, block).len() as u64
    }

    fn verify(&self, block: usize) -> Result<(), DiskError> {
        if self.checksums.get(block) == Some(&crc32c(block_of(&self.bytes, block))) {
            return Ok(());
        }
        let why =
            std::io::Error::other("the aborted transactions are corrupt; the log is opened again to rebuild this file");
        Err(DiskError::io(self.file.path(), "read", why))
    }
}

/// Aborted transactions in the order of their markers.
#[derive(Debug, Clone, Default)]
pub(crate) struct AbortedList {
    /// The encoded transactions, unless they are mapped.
    owned: Vec<u8>,
    mapped: Option<Arc<MappedAborts>>,
    blocks: Vec<Block>,
    longest: Offset,
}

impl AbortedList {
    /// Decodes the result of [`AbortedList::bytes`]. Returns `None` if the markers are out of order.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let transactions = bytes.as_chunks().0.iter().map(decode);
        transactions.clone().is_sorted_by_key(|transaction| transaction.marker_offset).then(|| transactions.collect())
    }

    /// The encoded transactions.
    pub(crate) fn bytes(&self) -> &[u8] {
        self.mapped.as_deref().map_or(&self.owned[..], MappedAborts::bytes)
    }

    /// Adds a transaction whose marker follows those of all listed ones.
    pub(crate) fn push(&mut self, transaction: AbortedTransaction) {
        if let Some(mapped) = self.mapped.take() {
            self.owned = mapped.bytes.to_vec();
        }
        let AbortedTransaction { producer_id, first_offset, marker_offset } = transaction;
        let unfinished = if self.len().is_multiple_of(BLOCK) { None } else { self.blocks.pop() };
        let lowest_first = unfinished.map_or(first_offset, |block| block.lowest_first.min(first_offset));
        self.blocks.push(Block { lowest_first, last_marker: marker_offset });
        self.longest = self.longest.max(marker_offset.saturating_sub(first_offset).saturating_add(1));
        for field in [producer_id, first_offset, marker_offset] {
            self.owned.put_i64(field);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = AbortedTransaction> + '_ {
        self.bytes().as_chunks().0.iter().map(decode)
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes().len() / ABORTED_LEN
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// The greatest number of offsets that a transaction spans, including its marker; 0 for an empty list.
    pub(crate) const fn longest(&self) -> Offset {
        self.longest
    }

    /// Whether the list is in the broker's own memory, and long enough to be worth a mapping.
    pub(crate) const fn needs_mapping(&self) -> bool {
        self.owned.len() >= BLOCK_LEN
    }

    /// Frees the list's memory, and reads it from `mapped` from now on. `mapped` must have the same bytes.
    pub(crate) fn use_mapped(&mut self, mapped: MappedAborts) {
        self.owned = Vec::new();
        self.mapped = Some(Arc::new(mapped));
    }

    /// Returns the transactions that begin before the end of `offsets` and whose marker is not before its start.
    pub(crate) fn overlapping(&self, offsets: Range<Offset>) -> impl Iterator<Item = AbortedTransaction> + '_ {
        let Range { start, end } = offsets;
        let candidates = self.blocks_of(start..end).flat_map(move |block| {
            let entries = block_of(self.bytes(), block).as_chunks().0;
            entries.iter().skip(entries.partition_point(|entry| decode(entry).marker_offset < start)).map(decode)
        });
        candidates.filter(move |transaction| transaction.first_offset < end)
    }

    /// Whether a search for `offsets` finds its pages in memory.
    pub(crate) fn is_resident(&self, offsets: Range<Offset>) -> bool {
        let Some(mapped) = &self.mapped else { return true };
        self.blocks_of(offsets).all(|block| mapped.file.is_resident(mapped.positions(block)))
    }

    /// Returns a job that loads the pages of a search for `offsets`. It may block, and needs no lock on the list.
    pub(crate) fn warming(&self, offsets: Range<Offset>) -> impl FnOnce() -> Result<(), DiskError> + use<> {
        let mapped = self.mapped.clone().map(|mapped| (mapped, self.blocks_of(offsets).collect::<Vec<_>>()));
        move || {
            let Some((mapped, blocks)) = mapped else { return Ok(()) };
            blocks.into_iter().try_for_each(|block| mapped.file.warm(mapped.positions(block)))
        }
    }

    /// Checks that the mapped bytes which a search for `offsets` reads have not changed on the disk.
    pub(crate) fn verify(&self, offsets: Range<Offset>) -> Result<(), DiskError> {
        let Some(mapped) = &self.mapped else { return Ok(()) };
        self.blocks_of(offsets).try_for_each(|block| mapped.verify(block))
    }

    /// The numbers of the blocks that overlap `offsets`.
    fn blocks_of(&self, offsets: Range<Offset>) -> impl Iterator<Item = usize> + '_ {
        let first = self.blocks.partition_point(|block| block.last_marker < offsets.start);
        let blocks = self.blocks.iter().enumerate().skip(first);
        blocks.filter(move |(_, block)| block.lowest_first < offsets.end).map(|(number, _)| number)
    }
}

fn block_of(bytes: &[u8], block: usize) -> &[u8] {
    bytes.chunks(BLOCK_LEN).nth(block).unwrap_or_default()
}

fn decode(entry: &[u8; ABORTED_LEN]) -> AbortedTransaction {
    let mut fields = &entry[..];
    AbortedTransaction {
        producer_id: fields.get_i64(),
        first_offset: fields.get_i64(),
        marker_offset: fields.get_i64(),
    }
}

impl PartialEq for AbortedList {
    fn eq(&self, other: &Self) -> bool {
        // Clones share their mapping, so they are compared without touching its pages.
        std::ptr::eq(self.bytes(), other.bytes()) || self.bytes() == other.bytes()
    }
}

impl Eq for AbortedList {}

impl FromIterator<AbortedTransaction> for AbortedList {
    fn from_iter<I: IntoIterator<Item = AbortedTransaction>>(transactions: I) -> Self {
        let mut list = Self::default();
        for transaction in transactions {
            list.push(transaction);
        }
        list
    }
}

#[cfg(test)]
impl AbortedList {
    /// Returns this mapped list as it reads after a bit of its first producer id has changed on the disk.
    pub(crate) fn with_flipped_bit(&self) -> Self {
        let MappedAborts { file, start, bytes, checksums } = self.mapped.as_deref().expect("the list is mapped");
        let mut bytes = bytes.to_vec();
        bytes[7] ^= 1;
        let changed =
            MappedAborts { file: file.clone(), start: *start, bytes: bytes.into(), checksums: checksums.clone() };
        Self { mapped: Some(Arc::new(changed)), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use millrace_types::Random;

    use super::*;
    use crate::disk::{Disk, FaultPlan, SimDisk};

    fn transactions() -> Vec<AbortedTransaction> {
        let mut random = Random::new(1);
        let mut aborted = |marker_offset: Offset| {
            let first_offset = marker_offset - 1 - random.number().cast_signed().rem_euclid(20);
            AbortedTransaction { producer_id: marker_offset, first_offset, marker_offset }
        };
        (10..25).map(|number| aborted(2 * number)).collect()
    }

    fn mapped(list: &AbortedList) -> MappedAborts {
        let len = 5 + list.bytes().len();
        let file = SimDisk::new(1, FaultPlan::default()).create(Path::new("index"), len as u64, 0).unwrap();
        file.write_at(5, &[list.bytes()]).unwrap();
        MappedAborts::new(file, 5..len).unwrap()
    }

    #[test]
    fn a_search_finds_exactly_the_overlapping_transactions_of_a_list_that_was_mapped_meanwhile() {
        let all = transactions();
        let mut list = AbortedList::default();
        for (last, transaction) in all.iter().enumerate() {
            list.push(*transaction);
            if last % 3 == 0 {
                list.use_mapped(mapped(&list));
            }
            for (start, end) in (0..50).flat_map(|start| [(start, start + 1), (start, start + 7)]) {
                let expected = all[..=last].iter().filter(|one| one.first_offset < end && one.marker_offset >= start);
                assert!(list.overlapping(start..end).eq(expected.copied()), "{start}..{end} of {last}");
            }
        }
    }

    #[test]
    fn a_mapped_block_that_changes_is_refused() {
        let mut list: AbortedList = transactions().into_iter().collect();
        list.use_mapped(mapped(&list));
        let list = list.with_flipped_bit();
        assert!(list.verify(20..21).is_err());
        assert!(list.verify(30..50).is_ok(), "later blocks are intact");
    }
}
