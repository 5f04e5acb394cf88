//! An object with records (rule B4): blocks of unchanged batches, the footer, and at a segment's end the producer
//! snapshot. Its [`Entry`](crate::Entry) has the length of each part.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use millrace_protocol::crc32c;
use millrace_storage::AbortedTransaction;
use millrace_types::{Offset, Timestamp};

use crate::wire::{FormatError, open, put_list, seal, take_list};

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
    blocks.iter().find(differs).or_else(|| blocks.last().filter(|_| !bytes.is_empty()))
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

impl Footer {
    /// The bytes in the store.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        seal(MAGIC, |out| {
            put_list(out, &self.blocks, |block, out| {
                out.put_i64(block.base);
                out.put_u32(block.position);
                out.put_u32(block.len);
                out.put_i64(block.max_timestamp);
                out.put_u32(block.checksum);
            });
            put_list(out, &self.aborted, |aborted, out| {
                out.put_i64(aborted.producer_id);
                out.put_i64(aborted.first_offset);
                out.put_i64(aborted.marker_offset);
            });
        })
    }

    /// Reads a footer.
    ///
    /// # Errors
    /// See [`FormatError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let fields = &mut open(MAGIC, bytes)?;
        let blocks = take_list(fields, |fields| {
            Ok(Block {
                base: fields.try_get_i64()?,
                position: fields.try_get_u32()?,
                len: fields.try_get_u32()?,
                max_timestamp: fields.try_get_i64()?,
                checksum: fields.try_get_u32()?,
            })
        })?;
        let aborted = take_list(fields, |fields| {
            Ok(AbortedTransaction {
                producer_id: fields.try_get_i64()?,
                first_offset: fields.try_get_i64()?,
                marker_offset: fields.try_get_i64()?,
            })
        })?;
        let is_ordered = blocks.is_sorted_by(|a, b| a.base < b.base && a.range().end == b.range().start);
        (is_ordered && !blocks.is_empty()).then_some(Self { blocks, aborted }).ok_or(FormatError::Malformed)
    }
}
