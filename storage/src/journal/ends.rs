//! Notes in another file how far a journal was flushed (rule W10). A journal that has lost its end looks like one that
//! was never longer, so it cannot show that by itself.
//!
//! A note is written after the flush and before anybody learns of it. So it is never ahead of an intact journal, and a
//! note that is lost or old only proves less.

use std::path::Path;

use millrace_types::DirectoryId;

use crate::checksum::Trailer;
use crate::disk::{Disk, DiskError, FileRef};

/// The file with the notes, in the root of the data directory.
pub const JOURNAL_ENDS: &str = "journal-ends";

/// Each note has a sector of its own, so that a torn write spoils only one.
const SECTOR: u64 = 512;
const FILE_LEN: u64 = 2 * SECTOR;
const FIELDS_LEN: usize = 32;

/// The end of a journal. It never falls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct End {
    pub(super) generation: u64,
    /// The sequence of the next record.
    pub(super) sequence: u64,
}

/// The place of one journal's note.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NotePlace {
    /// The sector of the file, 0 or 1.
    pub(crate) sector: u64,
    /// A note of another directory id is void, since that directory's journals were given up.
    pub(crate) directory: DirectoryId,
    /// Whether each note is flushed. Otherwise a power loss takes those that the kernel has not written back.
    pub(crate) flushes: bool,
}

/// An open note.
#[derive(Debug, Clone)]
pub(super) struct EndNote {
    file: FileRef,
    place: NotePlace,
}

impl NotePlace {
    /// Returns the noted end, or `None` if the note is missing, corrupt or unreadable.
    pub(super) fn read(self, disk: &dyn Disk) -> Result<Option<End>, DiskError> {
        let file = match disk.open(Path::new(JOURNAL_ENDS), 0) {
            Err(error) if error.is_not_found() => return Ok(None),
            file => file?,
        };
        let from = self.sector * SECTOR;
        Ok(file.copy(from..from + (FIELDS_LEN + Trailer::LEN) as u64).ok().and_then(|bytes| self.decode(&bytes)))
    }

    fn decode(self, bytes: &[u8]) -> Option<End> {
        let word = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
        let end = End { generation: word(16)?, sequence: word(24)? };
        (self.encode(end) == bytes).then_some(end)
    }

    fn encode(self, end: End) -> Vec<u8> {
        let mut bytes = self.directory.0.as_bytes().to_vec();
        bytes.extend(end.generation.to_le_bytes());
        bytes.extend(end.sequence.to_le_bytes());
        Trailer::LittleEndian.append(&mut bytes, 0);
        bytes
    }

    /// Durably notes `end`, and returns the open note.
    pub(super) fn open(self, disk: &dyn Disk, end: End) -> Result<EndNote, DiskError> {
        let path = Path::new(JOURNAL_ENDS);
        let file = match disk.open(path, 0) {
            Err(error) if error.is_not_found() => disk.create(path, FILE_LEN, FILE_LEN)?,
            file => file?,
        };
        file.allocate(FILE_LEN)?;
        file.write_at(self.sector * SECTOR, &[&self.encode(end)])?;
        file.flush()?;
        disk.sync_dir(Path::new(""))?;
        Ok(EndNote { file, place: self })
    }
}

impl EndNote {
    /// Notes `end`, which is durable. After a failure, the next start only knows less.
    pub(super) fn write(&self, end: End) {
        let written = self.file.write_at(self.place.sector * SECTOR, &[&self.place.encode(end)]);
        if let Err(error) = written.and_then(|()| if self.place.flushes { self.file.flush() } else { Ok(()) }) {
            tracing::debug!(%error, "cannot note the end of a journal");
        }
    }
}

/// Makes the notes durable at a clean stop.
pub(crate) fn flush_ends(disk: &dyn Disk) {
    if let Err(error) = disk.open(Path::new(JOURNAL_ENDS), 0).and_then(|file| file.flush()) {
        tracing::debug!(%error, "cannot flush the ends of the journals");
    }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::crc32c;

    use super::*;

    #[test]
    fn a_note_has_exactly_these_bytes_and_holds_for_one_directory() {
        let place = |id| NotePlace { sector: 0, directory: DirectoryId::from_u128(id), flushes: false };
        let end = End { generation: 2, sequence: 3 };
        let mut fields = [0; FIELDS_LEN];
        fields[15] = 1;
        fields[16] = 2;
        fields[24] = 3;
        let mut bytes = place(1).encode(end);
        assert_eq!(bytes, [&fields[..], &crc32c(&fields).to_le_bytes()].concat());
        assert_eq!((place(1).decode(&bytes), place(2).decode(&bytes)), (Some(end), None));
        bytes[25] ^= 1;
        assert_eq!(place(1).decode(&bytes), None);
    }
}
