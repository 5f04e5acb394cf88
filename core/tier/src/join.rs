//! Builds an object from the blocks of others, for a merge (rule B24) or a copy (B25).

use bytes::Bytes;
use millrace_protocol::crc32c;
use millrace_storage::Walk;

use crate::manifest::Entry;
use crate::object::{Block, Footer, verified};
use crate::wire::FormatError;

/// An entry, still without a name, and the bytes of its object.
pub(crate) type Object = (Entry, Vec<Bytes>);

/// An object under construction.
#[derive(Debug, Default)]
pub(crate) struct Joined {
    entry: Entry,
    batches: Vec<u8>,
    footer: Footer,
}

impl Joined {
    /// The size of the blocks so far.
    pub(crate) const fn len(&self) -> u32 {
        self.entry.bytes
    }

    /// Adds a verified block of the object `source`, without the batches that are cut off. Small blocks grow together up
    /// to `block_size`.
    pub(crate) fn push(&mut self, source: (&Entry, &Footer), block: &Block, bytes: &[u8], block_size: u32) {
        let (source, footer) = source;
        let Some(last) = Walk::new(bytes).take_while(|batch| batch.header.last_offset() < source.end).last() else {
            return;
        };
        let len = len_of(&bytes[..last.end()]);
        let end = last.header.last_offset() + 1;
        let own = &mut self.entry;
        let blocks = &mut self.footer.blocks;
        let aborted = &mut self.footer.aborted;
        if blocks.is_empty() {
            own.base = own.end.max(source.base);
            own.max_timestamp = -1;
        }
        // The later object knows better where a transaction ends, since the earlier may be of a truncated log.
        let added = footer.aborted.iter().filter(|one| one.first_offset < end && one.marker_offset >= block.base);
        let open = aborted.split_off(aborted.partition_point(|one| one.marker_offset < own.end));
        for mut one in open {
            one.marker_offset = own.end - 1;
            let is_known =
                added.clone().any(|new| (new.producer_id, new.first_offset) == (one.producer_id, one.first_offset));
            aborted.extend((!is_known).then_some(one));
        }
        aborted.extend(added);
        match blocks.last_mut().filter(|last| last.len.saturating_add(len) <= block_size) {
            Some(last) => {
                last.len += len;
                last.max_timestamp = last.max_timestamp.max(block.max_timestamp);
            }
            None => blocks.push(Block { position: own.bytes, len, ..*block }),
        }
        own.end = end;
        own.bytes += len;
        own.stored_at = source.stored_at;
        own.max_timestamp = own.max_timestamp.max(block.max_timestamp);
        self.batches.extend_from_slice(&bytes[..last.end()]);
    }

    /// Returns the object, unless it is empty. The next one begins at its end.
    pub(crate) fn finish(&mut self, snapshot: Bytes) -> Option<Object> {
        let next = Self { entry: Entry { end: self.entry.end, ..Entry::default() }, ..Self::default() };
        let Self { entry, batches, mut footer } = std::mem::replace(self, next);
        for block in &mut footer.blocks {
            block.checksum = crc32c(&batches[block.position as usize..][..block.len as usize]);
        }
        let footer = footer.blocks.first().map(|_| footer.encode())?;
        let entry = Entry { footer_len: len_of(&footer), snapshot_len: len_of(&snapshot), ..entry };
        Some((entry, [batches.into(), footer, snapshot].into_iter().filter(|part| !part.is_empty()).collect()))
    }
}

/// Verifies the whole object of `entry`, and returns its footer and its producer snapshot.
pub(crate) fn open(entry: &Entry, bytes: &[u8]) -> Result<(Footer, Bytes), FormatError> {
    let (blocks, tail) = bytes.split_at_checked(entry.bytes as usize).ok_or(FormatError::Malformed)?;
    open_tail(entry, tail).and_then(|tail| verified(&tail.0.blocks, blocks).map(|()| tail))
}

/// Like [`open`] for the bytes after the blocks.
pub(crate) fn open_tail(entry: &Entry, bytes: &[u8]) -> Result<(Footer, Bytes), FormatError> {
    let (footer, rest) = bytes.split_at_checked(entry.footer_len as usize).ok_or(FormatError::Malformed)?;
    let snapshot = rest
        .get(..entry.snapshot_len as usize)
        .filter(|it| it.is_empty() || millrace_storage::is_snapshot(entry.end, it));
    Ok((Footer::decode(footer)?, Bytes::copy_from_slice(snapshot.ok_or(FormatError::Checksum)?)))
}

pub(crate) fn len_of(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX)
}
