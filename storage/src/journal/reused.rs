//! A journal file of a fixed length that is emptied in place and used again.
//!
//! All its blocks are written when it is created. So a later flush changes no metadata of the filesystem, and costs one
//! write of the device. It has no snapshot, and each record is flushed before the next is appended.
//!
//! Only a start reads the records, so they bypass the page cache. That halves the processor time of a long one. Such a
//! write has whole blocks: it repeats the end of the record before, and ends with zeros.

use std::path::Path;
use std::sync::Arc;

use millrace_mutation::mutation;

use super::error::JournalError;
use super::frame::{BadHeader, FRAME_LEN, Frame, HEADER_LEN, Header, Kind, VERSION, corrected, padded_len, tag};
use crate::disk::{BLOCK, Disk, DiskError, FileRef, read_around_errors};

/// The bytes of one write while a new file is filled. Where records go through the page cache, that takes its unit from
/// the first write of a range, and a flush has to look at each block of that unit.
const FILL: usize = 32 << 10;
/// A new file is flushed in steps of this size, so that other flushes never wait behind all of it.
const FILL_STEP: u64 = 4 << 20;

/// An open file. After an error it must not be used again.
#[derive(Debug)]
pub(crate) struct ReusedFile {
    file: FileRef,
    generation: u64,
    sequence: u64,
    /// The position of the next frame.
    end: u64,
    /// The bytes of the block with `end`, up to there.
    tail: Vec<u8>,
}

impl ReusedFile {
    /// The length of a file that takes exactly one record of `bytes`.
    pub(crate) fn len_for(bytes: usize) -> u64 {
        HEADER_LEN + padded_len(bytes)
    }

    /// Creates an empty file of `len` bytes, durably. It appears at `path` only when it is whole.
    ///
    /// Users choose the bytes of records, and a reader searches them for frames. So `generation` must not be guessable.
    pub(crate) fn create(disk: &dyn Disk, path: &Path, len: u64, generation: u64) -> Result<Self, DiskError> {
        let temporary = path.with_extension("tmp");
        let file = disk.create(&temporary, len, len)?;
        let filled = fill(&file).and_then(|()| Self::empty(file, generation));
        let renamed = filled.and_then(|_| disk.rename(&temporary, path));
        renamed.inspect_err(|_| drop(disk.remove_file(&temporary)))?;
        sync_name(disk, path)?;
        Ok(Self::new(disk.open(path, 0)?, generation))
    }

    fn new(file: FileRef, generation: u64) -> Self {
        Self { file, generation, sequence: 0, end: HEADER_LEN, tail: Vec::new() }
    }

    fn empty(file: FileRef, generation: u64) -> Result<Self, DiskError> {
        file.write_at(0, &[&header_of(generation).encode()])?;
        flush_header(&file)?;
        Ok(Self::new(file, generation))
    }

    /// Drops all records at once, durably: their checksums do not match the new `generation`.
    pub(crate) fn clear(&mut self, generation: u64) -> Result<(), DiskError> {
        Self::empty(Arc::clone(&self.file), generation).map(|empty| *self = empty)
    }

    /// Appends a record of `len` bytes, which must fit into [`ReusedFile::room`], and makes it durable. `encode` adds
    /// the record to `buffer`, whose content does not matter before or afterwards.
    pub(crate) fn commit(
        &mut self,
        len: usize,
        buffer: &mut Vec<u8>,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), DiskError> {
        let position = self.end - self.tail.len() as u64;
        let used = self.tail.len() + padded_len(len) as usize;
        let blocks = used.next_multiple_of(BLOCK).min((self.len() - position) as usize).max(used);
        buffer.clear();
        buffer.reserve(BLOCK + blocks);
        let start = buffer.as_ptr().addr().wrapping_neg() % BLOCK;
        buffer.resize(start, 0);
        buffer.extend_from_slice(&self.tail);
        let head = buffer.len()..buffer.len() + FRAME_LEN;
        buffer.resize(head.end, 0);
        encode(buffer);
        assert_eq!(buffer.len() - head.end, len, "the record has its announced length");
        let frame =
            Frame { kind: Kind::Record, sequence: self.sequence, durable: self.end, payload: &buffer[head.end..] };
        let encoded = frame.encode(self.generation, self.end);
        buffer[head].copy_from_slice(&encoded);
        buffer.resize(start + blocks, 0);

        self.file.write_blocks(position, &buffer[start..])?;
        flush_record(&self.file)?;
        self.tail.clear();
        self.tail.extend_from_slice(&buffer[start..][used - used % BLOCK..used]);
        self.end = position + used as u64;
        self.sequence += 1;
        Ok(())
    }

    /// The size of the largest record that still fits.
    pub(crate) fn room(&self) -> u64 {
        // Padding adds up to 7 bytes.
        self.len().saturating_sub(self.end + padded_len(1))
    }

    pub(crate) fn len(&self) -> u64 {
        self.file.len()
    }

    pub(crate) const fn file(&self) -> &FileRef {
        &self.file
    }
}

const fn header_of(generation: u64) -> Header {
    Header { generation, first_sequence: 0, snapshot_end: HEADER_LEN, snapshot_records: 0 }
}

/// Returns the generation of a header that [`ReusedFile::clear`] had begun to overwrite at a crash. The old records are
/// then still valid, and no longer needed, so the old and the new generation are both right.
///
/// The checksum comes before the generation. It is either the new one, or still ends like the old one.
#[mutation(RefuseTornHeader => None)]
fn torn_generation(bytes: &[u8]) -> Option<u64> {
    let stored = u64::from_le_bytes(*bytes.get(16..)?.first_chunk()?);
    // A torn generation lacks the carry into its higher bytes.
    let mut later = (1..=1 << 10).chain([1 << 16, 1 << 24]).map(|step| stored.wrapping_add(step));
    let old = header_of(stored).encode();
    if bytes[..12] != old[..12] || bytes.get(24..old.len())? != &old[24..] {
        return None;
    }
    later
        .find(|new| header_of(*new).encode()[12..16] == bytes[12..16])
        .or_else(|| (bytes[15] == old[15]).then_some(stored))
}

fn fill(file: &FileRef) -> Result<(), DiskError> {
    static ZEROS: [u8; FILL] = [0; FILL];
    for position in (0..file.len()).step_by(FILL) {
        if position > 0 && position % FILL_STEP == 0 {
            file.flush()?;
        }
        file.write_at(position, &[&ZEROS[..(file.len() - position).min(FILL as u64) as usize]])?;
    }
    Ok(())
}

#[mutation(JournalNameNotSynced => Ok(()))]
fn sync_name(disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
    path.ancestors().skip(1).try_for_each(|dir| disk.sync_dir(dir))
}

#[mutation(JournalClearedInCache => Ok(()))]
fn flush_header(file: &FileRef) -> Result<(), DiskError> {
    file.flush()
}

#[mutation(JournalNotFlushed => Ok(()))]
fn flush_record(file: &FileRef) -> Result<(), DiskError> {
    file.flush()
}

/// How far the bytes of a record can be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Soundness {
    Intact,
    /// One wrong bit was corrected.
    Corrected,
    /// The bytes between two good records. They were flushed, and are corrupt.
    Corrupt,
    /// The bytes behind the last good record. They are corrupt or torn, and may be from earlier use of the file.
    Last,
}

/// How far the bytes of a last record are searched at least, since its head may be the corrupt part.
const LAST_MAX: usize = 1 << 20;

/// Calls `each` with the position and the bytes of every record of `file`, also of those behind a corrupt one.
///
/// # Errors
/// The file cannot be mapped, or its header is corrupt or of a later version.
pub(crate) fn read_reused(file: &FileRef, mut each: impl FnMut(u64, &[u8], Soundness)) -> Result<(), JournalError> {
    let bytes = read_around_errors(file, 0..file.len())?;
    let path = file.path().to_owned();
    let header = Header::correct(&bytes).map(|header| header.generation);
    let generation = header.or_else(|bad| torn_generation(&bytes).ok_or(bad)).map_err(|bad| match bad {
        BadHeader::Corrupt => JournalError::Corrupt { path, position: 0, what: "the header fails its checksum" },
        BadHeader::Version(found) => JournalError::UnknownVersion { path, found, known: VERSION },
    })?;
    let tag = tag(generation).to_le_bytes();
    let mut end = HEADER_LEN;
    loop {
        let next = Frame::search(&bytes, generation, end).next();
        while next.is_none_or(|(position, _)| position > end)
            && let Some(record) = corrected(&bytes, generation, end)
        {
            each(end, &record, Soundness::Corrected);
            end += padded_len(record.len());
        }
        let Some((position, frame)) = next else { break };
        if position > end {
            each(end, &bytes[end as usize..position as usize], Soundness::Corrupt);
        }
        each(position, frame.payload, Soundness::Intact);
        end = position + padded_len(frame.payload.len());
    }
    let rest = bytes.get(end as usize..).unwrap_or_default();
    let len = match rest.first_chunk::<FRAME_LEN>() {
        Some(head @ &[_, _, _, _, _, _, _, _, a, b, c, d, ..]) if head.starts_with(&tag) => {
            LAST_MAX.max(u32::from_le_bytes([a, b, c, d]) as usize)
        }
        _ => LAST_MAX,
    };
    each(end, &rest[..rest.len().min(FRAME_LEN.saturating_add(len))], Soundness::Last);
    Ok(())
}
