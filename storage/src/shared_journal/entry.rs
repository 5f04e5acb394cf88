//! The entries of the shared journal. A record of the journal is the entries of one group, one after the other.
//!
//! ```text
//!  0 16  topic id          20  8  base offset of the segment    32  4  length
//! 16  4  partition         28  4  position in its file          36     the bytes
//! ```

use millrace_protocol::BatchHeader;
use millrace_types::field::{LittleEndian, Reader, Writer};
use millrace_types::{Offset, TopicPartition};

use crate::corruption::possible_batches;
use crate::disk::FileRef;
use crate::flush_work::JournalEntry;

/// Bytes of an entry before those of the segment.
pub(super) const HEAD: usize = 36;

impl JournalEntry {
    pub(super) fn encode(&self, partition: TopicPartition, out: &mut Vec<u8>) {
        Entry { partition, base: self.base, position: self.position, bytes: &[] }.encode_head(self.bytes.len, out);
        self.bytes.copy_to(out);
    }
}

/// An entry as the journal has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    pub(super) partition: TopicPartition,
    pub(super) base: Offset,
    pub(super) position: u64,
    pub(super) bytes: &'a [u8],
}

impl<'a> Entry<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        self.encode_head(self.bytes.len(), out);
        out.extend_from_slice(self.bytes);
    }

    fn encode_head(&self, len: usize, out: &mut Vec<u8>) {
        // Positions in a segment fit into an `i32`.
        Writer::<LittleEndian>(out)
            .put(&self.partition)
            .put(&self.base)
            .put(&(self.position as u32))
            .put(&(len as u32));
    }

    /// Whether the entry would change only zeros in `file`, and begins at most `reach` bytes behind its end.
    pub(super) fn fills_zeros(&self, file: &FileRef, reach: u64) -> bool {
        let end = self.position + self.bytes.len() as u64;
        let present = file.copy(self.position.min(file.len())..end.min(file.len()));
        let is_free = present.is_ok_and(|own| own.iter().zip(self.bytes).all(|(own, new)| *own == 0 || own == new));
        is_free && self.position <= file.len() + reach
    }

    /// The entries of `record`, up to the first that is incomplete.
    pub(super) fn all(record: &'a [u8]) -> impl Iterator<Item = Self> {
        let mut from = Reader::<LittleEndian>::new(record);
        std::iter::from_fn(move || {
            let (partition, (base, position)): (_, (_, u32)) = from.get("head").ok()?;
            Some(Self { partition, base, position: position.into(), bytes: from.bytes("bytes").ok()? })
        })
        .fuse()
    }

    /// Searches the bytes of corrupt records for intact batches. Returns each as an entry of its own, with its
    /// header. No checksum covers the place that such an entry names.
    pub(super) fn salvage(bytes: &'a [u8]) -> Vec<(Self, BatchHeader)> {
        let mut found = Vec::new();
        let mut at = 0;
        while let Some(skipped) = bytes.get(at + HEAD..).and_then(|rest| possible_batches(rest).next()) {
            at += skipped;
            let is_plausible = |entry: &Self| {
                BatchHeader::parse(entry.bytes).is_ok_and(|first| {
                    let relative = first.base_offset.checked_sub(entry.base);
                    first.size() <= entry.bytes.len()
                        && relative.is_some_and(|relative| u32::try_from(relative).is_ok())
                })
            };
            let Some(entry) = Self::all(&bytes[at..]).next().filter(is_plausible) else {
                at += 1;
                continue;
            };
            at += HEAD;
            let mut rest = entry.bytes;
            let mut position = entry.position;
            while let Ok(header) = BatchHeader::parse(rest)
                && let Some((batch, later)) = rest.split_at_checked(header.size())
            {
                if header.is_checksum_valid(batch) {
                    found.push((Self { position, bytes: batch, ..entry }, header));
                }
                // The records of a batch are not searched, since a user may have written an entry into them.
                rest = later;
                position += batch.len() as u64;
                at += batch.len();
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_that_of_earlier_releases() {
        let encoded = |entry: Entry<'_>| {
            let mut out = Vec::new();
            entry.encode(&mut out);
            out
        };
        let partition = TopicPartition::new(millrace_types::TopicId(uuid::Uuid::from_u128(1)), 2);
        let samples = [encoded(Entry { partition, base: 3, position: 4, bytes: b"batch" }).repeat(2)];
        let recode = |bytes: &[u8]| Some(Entry::all(bytes).flat_map(encoded).collect());
        assert_eq!(millrace_types::field::fingerprint(samples, recode), 0x383a_76c9_506b_3ff5);
    }
}
