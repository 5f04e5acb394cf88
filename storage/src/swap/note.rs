//! The swap note: the file whose existence commits a swap of segments. Its layout is in
//! `docs/file_format.md`.

use std::ops::Range;
use std::path::PathBuf;

use millrace_mutation::mutation;
use millrace_types::Offset;
use millrace_types::field::{BigEndian, Reader, Writer};

use crate::checksum::Trailer;
use crate::disk::DiskError;
use crate::segment::{FileKind, SegmentDirectory, file_name, parse_file_name};

/// The name of the note in a partition's directory.
pub(crate) const NOTE: &str = "exchange";
/// The name of the note while it is being written.
const UNCOMMITTED: &str = "exchange.tmp";
const MAGIC: [u8; 4] = *b"MRX1";

/// The temporary path of a file of the new segment `base`, written by the swap `id`.
pub(super) fn staged_path(home: &SegmentDirectory, id: u64, base: Offset, kind: FileKind) -> PathBuf {
    home.dir.join(format!("{}.{id}.tmp", file_name(base, kind)))
}

/// Whether `name` is that of a temporary file of a swap.
pub(crate) fn is_staged(name: &str) -> bool {
    name == UNCOMMITTED || parse_staged(name).is_some()
}

/// Returns the base offset and the kind of a staged file, and the id of its swap.
pub(super) fn parse_staged(name: &str) -> Option<((Offset, FileKind), u64)> {
    let (name, id) = name.strip_suffix(".tmp")?.rsplit_once('.')?;
    Some((parse_file_name(name)?, id.parse().ok()?))
}

/// Describes a swap completely enough to finish it after a crash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Note {
    pub(super) id: u64,
    /// The offsets of the replaced segments.
    pub(super) offsets: Range<Offset>,
    /// The base offsets of the new segments, sorted.
    pub(super) bases: Vec<Offset>,
}

impl Note {
    /// Writes and flushes the note under its temporary name. This commits nothing yet.
    pub(super) fn prepare(&self, home: &SegmentDirectory) -> Result<(), DiskError> {
        let path = home.dir.join(UNCOMMITTED);
        let bytes = self.encode();
        home.disk.remove_if_there(&path)?;
        let file = home.disk.create(&path, bytes.len() as u64, bytes.len() as u64)?;
        file.write_at(0, &[&bytes])?;
        file.flush()
    }

    /// Commits the swap. The names of the new files must be durable before the note's name is.
    #[mutation(NoSwapNote => home.disk.sync_dir(&home.dir))]
    pub(super) fn commit(home: &SegmentDirectory) -> Result<(), DiskError> {
        home.disk.sync_dir(&home.dir)?;
        home.disk.rename(&home.dir.join(UNCOMMITTED), &home.dir.join(NOTE))
    }

    /// As [`Note::carry_out`], for a recovery, which knows the replaced segments only from the directory.
    pub(super) fn finish(&self, home: &SegmentDirectory) -> Result<(), DiskError> {
        let entries = home.disk.list(&home.dir)?;
        self.carry_out(home, entries.iter().filter_map(|entry| parse_file_name(&entry.name)))
    }

    /// Gives the new files their final names, removes the other files of the replaced segments, and removes the note.
    /// After a crash at any point, this can run again.
    pub(super) fn carry_out(
        &self,
        home: &SegmentDirectory,
        old_files: impl Iterator<Item = (Offset, FileKind)>,
    ) -> Result<(), DiskError> {
        let SegmentDirectory { disk, dir, .. } = home;
        // The note must be durable before the first old file is lost.
        disk.sync_dir(dir)?;
        for base in &self.bases {
            for kind in [FileKind::Log, FileKind::Index] {
                match disk.rename(&staged_path(home, self.id, *base, kind), &dir.join(file_name(*base, kind))) {
                    Err(error) if !error.is_not_found() => return Err(error),
                    _ => {}
                }
                if kind == FileKind::Log {
                    sync_renamed(home)?;
                }
            }
        }
        let is_obsolete = |offset| self.offsets.contains(&offset) && self.bases.binary_search(&offset).is_err();
        for (offset, kind) in old_files.filter(|(offset, _)| is_obsolete(*offset)) {
            disk.remove_if_there(&dir.join(file_name(offset, kind)))?;
        }
        disk.sync_dir(dir)?;
        disk.remove_if_there(&dir.join(NOTE))?;
        // A note that came back after a crash would remove segments that a later truncation creates.
        disk.sync_dir(dir)
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        Writer::<BigEndian>(&mut out).put(&self.id).put(&self.offsets.start).put(&self.offsets.end).all(&self.bases);
        Trailer::BigEndian.append(&mut out, 0);
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let body = Trailer::BigEndian.strip(bytes)?.strip_prefix(&MAGIC)?;
        let mut from = Reader::<BigEndian>::new(body);
        let (id, (start, end)) = from.get("head").ok()?;
        Some(Self { id, offsets: start..end, bases: std::iter::from_fn(|| from.get("base").ok()).collect() })
    }
}

/// Makes the name of a new segment durable before the next change. Otherwise a power loss could keep only later changes,
/// and without the note nothing would show that the swap was committed.
#[mutation(SwapInAnyOrder => Ok(()))]
fn sync_renamed(home: &SegmentDirectory) -> Result<(), DiskError> {
    home.disk.sync_dir(&home.dir)
}

#[cfg(test)]
mod tests {
    use millrace_protocol::crc32c;

    use super::*;

    #[test]
    fn the_format_is_that_of_earlier_releases() {
        let unsealed = |note: Note| note.encode().split_last_chunk::<4>().unwrap().0.to_vec();
        let samples = [unsealed(Note { id: 1, offsets: 2..5, bases: vec![3, 4] })];
        let recode = |bytes: &[u8]| Note::decode(&[bytes, &crc32c(bytes).to_be_bytes()].concat()).map(unsealed);
        assert_eq!(millrace_types::field::fingerprint(samples, recode), 0xb981_3ce8_c71d_9f18);
    }
}
