//! Reads what is left of a journal that may be corrupt, stale or missing, and replaces it (rule W10).
//!
//! The salvage can read the frames even if the file's header is damaged. A journal keeps the file of its previous
//! generation as a spare. If the current file or its snapshot is lost, the salvage reads that spare instead.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_protocol::crc32c;

use super::ends::{End, NotePlace};
use super::error::{JournalError, JournalOptions};
use super::file::write_snapshot;
use super::frame::{Frame, HEADER_LEN, Header, Kind, corrected_frame, padded_len};
use super::names::Names;
use super::recover;
use crate::disk::{Disk, DiskError, read_around_errors, unreadable_pages, write_durably};

/// The records that can still be read from a journal.
#[derive(Debug)]
pub struct JournalRemains {
    /// The newest file, or the name that the first one would have.
    pub file: PathBuf,
    /// Whether the journal has a file.
    pub exists: bool,
    /// The reason why the journal cannot be opened as it is; `None` if it can.
    pub fault: Option<String>,
    /// Whether `records` has every record that is known to have been flushed.
    pub is_whole: bool,
    /// Whether the end of the journal was noted. Otherwise only other files can show that it is stale.
    pub is_noted: bool,
    /// How many of the last `records` lie beyond the note, if the journal is intact.
    pub unnoted: usize,
    /// The records of a state that the journal once had.
    pub records: Vec<Bytes>,
    /// The intact records behind the first one that is lost.
    pub later: Vec<Bytes>,
    names: Names,
    place: NotePlace,
    /// The highest generation that is known to have existed.
    generation: u64,
}

impl JournalRemains {
    /// Reads the journal `name` in `dir`, and changes nothing. A journal that is missing and has no note is no fault.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path, name: &str, place: NotePlace) -> Result<Self, JournalError> {
        let names = Names { dir: dir.to_owned(), name: name.to_owned() };
        let noted = place.read(disk)?;
        let newest = match names.newest(disk) {
            Err(error) if error.is_not_found() => None,
            newest => newest?,
        };
        let mut remains = Self {
            file: names.file(newest.unwrap_or(1)),
            exists: newest.is_some(),
            fault: None,
            is_whole: true,
            is_noted: noted.is_some(),
            unnoted: 0,
            records: Vec::new(),
            later: Vec::new(),
            generation: newest.max(noted.map(|end| end.generation)).unwrap_or(0),
            names,
            place,
        };
        if let Some(generation) = newest {
            remains.read_file(disk, generation, noted)?;
        } else {
            remains.records = remains.read_spare(disk)?;
            if noted.is_some() {
                remains.condemn("the journal is missing");
            }
        }
        Ok(remains)
    }

    /// Declares that the journal has lost records, as other files show.
    pub fn condemn(&mut self, why: &str) {
        self.fault.get_or_insert_with(|| why.to_owned());
        self.is_whole = false;
    }

    fn read_file(&mut self, disk: &dyn Disk, generation: u64, noted: Option<End>) -> Result<(), JournalError> {
        let file = disk.open(&self.file, 0)?;
        let bytes = read_around_errors(&file, 0..file.len())?;
        let is_readable = unreadable_pages(&file, 0..file.len()).is_empty();
        self.fault = Some(match is_readable.then(|| recover::read(disk, &self.names, generation)) {
            None => "the disk cannot read all of the file".to_owned(),
            Some(Ok(found)) if !is_stale(End { generation, sequence: found.scan.next_sequence }, noted) => {
                let beyond = noted.filter(|end| end.generation == generation).map(|end| end.sequence);
                let beyond = beyond.and_then(|from| usize::try_from(found.scan.next_sequence.checked_sub(from)?).ok());
                self.unnoted = beyond.unwrap_or(usize::MAX).min(found.scan.records.len());
                self.records = found.scan.records;
                return Ok(());
            }
            Some(Ok(_)) => "the journal ends before records that were flushed".to_owned(),
            Some(Err(JournalError::Corrupt { position, what, .. })) => format!("corrupt at byte {position}: {what}"),
            Some(Err(JournalError::UnknownVersion { .. })) if Header::correct(&bytes).is_ok() => {
                "the header fails its checksum".to_owned()
            }
            Some(Err(error)) => return Err(error),
        });
        let found = Search::run(&bytes, generation);
        self.is_whole =
            !found.has_lost && found.next.is_some_and(|sequence| !is_stale(End { generation, sequence }, noted));
        self.records = if found.next.is_some() { found.records } else { self.read_spare(disk)? };
        self.later = if self.is_whole { Vec::new() } else { found.later };
        Ok(())
    }

    /// Returns the records of the spare file. It holds the previous generation until the next snapshot.
    fn read_spare(&self, disk: &dyn Disk) -> Result<Vec<Bytes>, DiskError> {
        let bytes = match disk.open(&self.names.spare_path(), 0) {
            Err(error) if error.is_not_found() => return Ok(Vec::new()),
            file => read_around_errors(&file?, 0..u64::MAX)?,
        };
        Ok(Header::correct(&bytes).map(|header| Search::run(&bytes, header.generation).records).unwrap_or_default())
    }

    /// Copies the journal's files to the folder `aside`, and then durably replaces the journal by `records`. Returns
    /// the copies. After a crash in between, the journal is as it was.
    pub(crate) fn replace(
        &self,
        disk: &dyn Disk,
        aside: &Path,
        records: &[Bytes],
        options: &JournalOptions,
    ) -> Result<Vec<PathBuf>, JournalError> {
        let mut copies = Vec::new();
        for original in [self.file.clone(), self.names.spare_path()] {
            copies.extend(copy_aside(disk, &original, aside)?);
        }
        disk.create_dir(&self.names.dir)?;
        disk.sync_dir(Path::new(""))?;
        let generation = self.generation + 1;
        let records = records.iter().map(|record| &**record).collect::<Vec<_>>();
        let writer = write_snapshot(disk, &self.names, generation, 0, &records, options)?;
        self.names.publish(disk, generation, writer.file)?;
        self.place.open(disk, End { generation, sequence: 0 })?;
        Ok(copies)
    }
}

/// Whether a journal that reaches `end` has lost records.
#[mutation(IgnoreJournalEnd => false)]
fn is_stale(end: End, noted: Option<End>) -> bool {
    Some(end) < noted
}

/// Durably copies a file without the pages of zeros at its end, unless that leaves nothing. The checksum in the name
/// keeps the copies of earlier faults.
pub(crate) fn copy_aside(disk: &dyn Disk, original: &Path, aside: &Path) -> Result<Option<PathBuf>, DiskError> {
    let bytes = match disk.open(original, 0) {
        Err(error) if error.is_not_found() => return Ok(None),
        file => read_around_errors(&file?, 0..u64::MAX)?,
    };
    let Some(last) = bytes.iter().rposition(|byte| *byte != 0) else { return Ok(None) };
    // A frame or a batch can end in zeros.
    let end = (last + 64).next_multiple_of(4_096).min(bytes.len());
    let used = bytes.slice(..end);
    let name = original.file_name().unwrap_or_default().to_string_lossy();
    let copy = aside.join(format!("{name}.{:08x}", crc32c(&used)));
    disk.create_dir(aside)?;
    write_durably(disk, &aside.join("copy.tmp"), &copy, &[used])?;
    aside.ancestors().try_for_each(|dir| disk.sync_dir(dir))?;
    Ok(Some(copy))
}

/// Returns the generation and all intact records of a copy of a journal's file, which has the name `name`.
pub(crate) fn search_copy(name: &str, bytes: &[u8]) -> (u64, Vec<Bytes>) {
    let named = || name.split(['-', '.']).nth(1)?.parse().ok();
    let generation = Header::correct(bytes).ok().map(|header| header.generation).or_else(named).unwrap_or(0);
    let Search { records, later, .. } = Search::run(bytes, generation);
    (generation, [records, later].concat())
}

/// The result of a search for frames in all bytes of a file. One wrong bit in each frame is corrected.
#[derive(Debug, Default)]
struct Search {
    /// The records up to the first lost one; none if the snapshot is incomplete.
    records: Vec<Bytes>,
    later: Vec<Bytes>,
    /// The sequence after `records`; `None` if the snapshot is incomplete.
    next: Option<u64>,
    /// Whether a later frame shows that a lost record was flushed.
    has_lost: bool,
}

/// An intact or corrected frame.
struct Found {
    position: u64,
    kind: Kind,
    sequence: u64,
    durable: u64,
    payload: Bytes,
}

impl Found {
    fn at(bytes: &[u8], generation: u64, position: u64) -> Option<Self> {
        let of = |Frame { kind, sequence, durable, payload }: Frame<'_>| Self {
            position,
            kind,
            sequence,
            durable,
            payload: Bytes::copy_from_slice(payload),
        };
        Frame::decode(bytes, generation, position).map(of).or_else(|| {
            let (head, payload) = corrected_frame(bytes, generation, position)?;
            Frame::of_head(&head, &payload).map(of)
        })
    }

    fn end(&self) -> u64 {
        self.position + padded_len(self.payload.len())
    }

    /// Returns the frame at `position`, or else the next intact one.
    fn first_from(bytes: &[u8], generation: u64, position: u64) -> Option<Self> {
        Self::at(bytes, generation, position).or_else(|| {
            let (next, _) = Frame::search(bytes, generation, position).next()?;
            Self::at(bytes, generation, next)
        })
    }
}

impl Search {
    fn run(bytes: &[u8], generation: u64) -> Self {
        let first = Found::first_from(bytes, generation, HEADER_LEN);
        let all = std::iter::successors(first, |last| Found::first_from(bytes, generation, last.end()));
        let (snapshot, tail): (Vec<Found>, Vec<Found>) = all.partition(|frame| frame.kind == Kind::Snapshot);
        let header = Header::correct(bytes).ok().filter(|header| header.generation == generation);
        // An interrupted snapshot of the same generation may have left frames behind the end of this one.
        let is_own = |frame: &Found| header.is_none_or(|header| frame.position < header.snapshot_end);
        let snapshot: Vec<Found> = snapshot.into_iter().filter(is_own).collect();
        let mut end = snapshot.last().map_or(HEADER_LEN, Found::end);
        let next = match header {
            Some(header) => (header.snapshot_records == snapshot.len() as u64).then_some(header.first_sequence),
            // Without the header, only a frame right behind the snapshot shows where that ends.
            None => tail.first().filter(|first| first.position == end).map(|first| first.sequence),
        };
        let is_counted = (0..).zip(&snapshot).all(|(number, frame)| frame.sequence == number);
        let mut search = Self { next: if is_counted { next } else { None }, ..Self::default() };
        let kept = if search.next.is_some() { &mut search.records } else { &mut search.later };
        kept.extend(snapshot.into_iter().map(|frame| frame.payload));
        for frame in tail {
            let is_record = frame.kind == Kind::Record;
            if search.next == Some(frame.sequence) {
                search.next = Some(frame.sequence + u64::from(is_record));
                end = frame.end();
                search.records.extend(is_record.then_some(frame.payload));
            } else {
                search.has_lost |= frame.durable > end;
                search.later.extend(is_record.then_some(frame.payload));
            }
        }
        search
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use millrace_types::DirectoryId;

    use super::*;
    use crate::disk::{FaultPlan, SimDisk};
    use crate::journal::Journal;

    const PLACE: NotePlace = NotePlace { sector: 0, directory: DirectoryId::from_u128(1), flushes: false };

    /// Returns a journal with "a" in its first generation, and with the snapshot "A", "b" and "c" in its second.
    fn written() -> (SimDisk, PathBuf) {
        let disk = SimDisk::new(1, FaultPlan::default());
        let options = JournalOptions { room: 1 << 10, reserve: 256, ..JournalOptions::default() };
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let (mut journal, ..) = Journal::open(&shared, Path::new(""), "j", options).unwrap();
        journal.note_ends(PLACE);
        journal.append(&[b"a"]).and_then(|_| journal.flush()).and_then(|()| journal.snapshot(&[b"A"])).unwrap();
        for record in [b"b", b"c"] {
            journal.append(&[record]).and_then(|_| journal.flush()).unwrap();
        }
        (disk, journal.path().to_owned())
    }

    /// Returns whether the journal is whole, its records, and the later ones.
    fn read(disk: &SimDisk) -> (bool, Vec<u8>, Vec<u8>) {
        let remains = JournalRemains::read(disk, Path::new(""), "j", PLACE).unwrap();
        (remains.is_whole, remains.records.concat(), remains.later.concat())
    }

    #[test]
    fn no_single_bit_costs_a_record() {
        let (disk, path) = written();
        for (position, bit) in
            (0..48).chain(HEADER_LEN..HEADER_LEN + 200).flat_map(|at| (0..8).map(move |bit| (at, bit)))
        {
            disk.flip_bit(&path, position, bit).unwrap();
            assert_eq!(read(&disk), (true, b"Abc".to_vec(), Vec::new()), "bit {bit} at {position}");
            disk.flip_bit(&path, position, bit).unwrap();
        }
    }

    #[test]
    fn a_lost_frame_costs_only_its_record_and_the_spare_stands_in_for_a_snapshot() {
        // A record takes 40 bytes, and the mark behind it 32.
        let cases = [
            (0..40, false, "a", "bc"),
            (40..80, false, "A", "c"),
            (80..112, true, "Abc", ""),
            (112..184, false, "Ab", ""),
        ];
        for (lost, is_whole, records, later) in cases {
            let (disk, path) = written();
            disk.open(&path, 0).unwrap().zero(HEADER_LEN + lost.start..HEADER_LEN + lost.end).unwrap();
            assert_eq!(read(&disk), (is_whole, records.into(), later.into()), "{lost:?}");
        }
    }

    #[test]
    fn an_older_generation_is_stale() {
        let (disk, path) = written();
        disk.remove_file(&path).unwrap();
        assert_eq!(read(&disk), (false, b"a".to_vec(), Vec::new()));
        disk.rename(Path::new("j.spare"), Path::new("j-00000000000000000001.journal")).unwrap();
        assert_eq!(read(&disk), (false, b"a".to_vec(), Vec::new()));
    }
}
