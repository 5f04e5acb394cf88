//! An object with records (rule B4): blocks of unchanged batches, the footer, and at a segment's end the producer
//! snapshot. Its [`Entry`](crate::Entry) has the length of each part.

use std::ops::Range;

use bytes::Bytes;
use millrace_protocol::crc32c;
use millrace_storage::AbortedTransaction;
use millrace_types::{Offset, Timestamp, fields};

use crate::wire::{FormatError, Stored, open, seal};

const MAGIC: &[u8; 4] = b"MRTF";

/// Whole batches of about 1 MiB, or one larger batch: the unit of a remote read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block {
    /// The base offset of the first batch.
    pub base: Offset,
    /// The position in the object.
    pub position: u32,
    /// The size in bytes.
    pub len: u32,
    /// The greatest timestamp of its records.
    pub max_timestamp: Timestamp,
    /// The CRC-32C of all its bytes. That of a batch leaves out offset and epoch.
    pub checksum: u32,
}

impl Block {
    /// The positions of its bytes in the object.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.len)
    }

    /// Whether `bytes` are those that were uploaded.
    #[must_use]
    pub fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() as u64 == u64::from(self.len) && crc32c(bytes) == self.checksum
    }
}

/// Returns the first of `blocks` that `bytes` do not match. Bytes that are left over count against the last.
pub(crate) fn first_corrupt<'a>(blocks: &'a [Block], mut bytes: &[u8]) -> Option<&'a Block> {
    let differs = |block: &&Block| !bytes.split_off(..block.len as usize).is_some_and(|own| block.matches(own));
    if let Some(block) = blocks.iter().find(differs) {
        return Some(block);
    }
    if bytes.is_empty() { None } else { blocks.last() }
}

/// Checks that `bytes` are exactly `blocks`.
pub(crate) fn verified(blocks: &[Block], bytes: &[u8]) -> Result<(), FormatError> {
    first_corrupt(blocks, bytes).map_or(Ok(()), |_| Err(FormatError::Checksum))
}

/// The index of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Footer {
    /// The blocks, in order and without gaps.
    pub blocks: Vec<Block>,
    /// The aborted transactions that overlap the object, in the order of their markers.
    pub aborted: Vec<AbortedTransaction>,
}

fields!(Stored, Block { base, position, len, max_timestamp, checksum });
fields!(Stored, AbortedTransaction { producer_id, first_offset, marker_offset });

impl Footer {
    /// The bytes in the store.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        seal(MAGIC, |out| _ = out.put(&self.blocks).put(&self.aborted))
    }

    /// Reads a footer.
    ///
    /// # Errors
    /// See [`FormatError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let (blocks, aborted): (Vec<Block>, _) = open(MAGIC, bytes)?.get("footer")?;
        let is_ordered = blocks.is_sorted_by(|a, b| a.base < b.base && a.range().end == b.range().start);
        (is_ordered && !blocks.is_empty()).then_some(Self { blocks, aborted }).ok_or(FormatError::Malformed)
    }
}
