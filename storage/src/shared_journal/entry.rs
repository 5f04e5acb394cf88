//! The entries of the shared journal. A record of the journal is the entries of one group, one after the other.
//!
//! ```text
//!  0 16  topic id          20  8  base offset of the segment    32  4  length
//! 16  4  partition         28  4  position in its file          36     the bytes
//! ```

use millrace_types::{Offset, TopicId, TopicPartition};
use uuid::Uuid;

use crate::flush_work::JournalEntry;

/// Bytes of an entry before those of the segment.
pub(super) const HEAD: usize = 36;

impl JournalEntry {
    pub(super) fn of(&self, partition: TopicPartition) -> Entry<'_> {
        Entry { partition, base: self.base, position: self.position, bytes: &self.bytes }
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
        out.extend_from_slice(self.partition.topic.0.as_bytes());
        out.extend_from_slice(&self.partition.partition.to_le_bytes());
        out.extend_from_slice(&self.base.to_le_bytes());
        // Positions in a segment fit into an `i32`.
        out.extend_from_slice(&(self.position as u32).to_le_bytes());
        out.extend_from_slice(&(self.bytes.len() as u32).to_le_bytes());
        out.extend_from_slice(self.bytes);
    }

    /// The entries of `record`, up to the first that is incomplete.
    pub(super) fn all(mut record: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || {
            let (topic, rest) = record.split_first_chunk()?;
            let (partition, rest) = rest.split_first_chunk()?;
            let (base, rest) = rest.split_first_chunk()?;
            let (position, rest) = rest.split_first_chunk()?;
            let (len, rest) = rest.split_first_chunk()?;
            let (bytes, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
            record = rest;
            let partition = TopicPartition::new(TopicId(Uuid::from_bytes(*topic)), i32::from_le_bytes(*partition));
            let (base, position) = (Offset::from_le_bytes(*base), u32::from_le_bytes(*position).into());
            Some(Self { partition, base, position, bytes })
        })
    }
}
