//! The files `committed` and `starts` of a log, and what they say. `committed.rs` decides what to note.

use millrace_types::{LeaderEpoch, Offset};

use crate::disk::{DiskError, FileRef};
use crate::segment::offset_notes::{NOTE_LEN, NotedStart, decode, encode};
use crate::segment::{COMMITTED, STARTS, SegmentDirectory, read_whole};

/// The offset below which the records are known to be committed, and its file once that is open.
#[derive(Debug, Default)]
pub(super) struct CommittedNote {
    upto: Offset,
    /// The high watermark with which the log was opened, if it was taken from the file.
    first_high_watermark: Offset,
    file: Option<FileRef>,
}

impl CommittedNote {
    /// Reads the offset that an earlier process has noted, with the epoch of the record before it.
    pub(super) fn read(home: &SegmentDirectory) -> Option<(Offset, LeaderEpoch)> {
        decode(&read_whole(&home.disk, &home.dir.join(COMMITTED)).ok()?)
    }

    pub(super) const fn upto(&self) -> Offset {
        self.upto
    }

    pub(super) fn first_high_watermark(&self) -> Offset {
        self.first_high_watermark.min(self.upto)
    }

    /// Takes the offset from [`Self::read`], as far as the log still has these records.
    pub(super) const fn restore(&mut self, upto: Offset) {
        self.upto = upto;
    }

    pub(super) const fn set_first_high_watermark(&mut self, offset: Offset) {
        self.first_high_watermark = offset;
    }

    pub(super) fn truncate(&mut self, to: Offset) {
        self.upto = self.upto.min(to);
    }

    /// Raises the offset to `upto`, which follows a record of `epoch`. After a failed write, the next start only knows
    /// less.
    pub(super) fn raise(&mut self, home: &SegmentDirectory, upto: Offset, epoch: LeaderEpoch) {
        debug_assert!(upto > self.upto);
        self.upto = upto;
        if let Err(error) = self.write(home, &encode(upto, epoch)) {
            tracing::debug!(partition = %home.partition, %error, "cannot note the committed offset");
        }
    }

    fn write(&mut self, home: &SegmentDirectory, note: &[u8]) -> Result<(), DiskError> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(open(home, COMMITTED, NOTE_LEN as u64)?),
        };
        file.write_at(0, &[note])
    }
}

/// Where the log begins, as the file `starts` says or is to say.
#[derive(Debug, Default)]
pub(super) struct StartNote {
    start: Option<NotedStart>,
    /// Whether the file lacks `start`, because its write has failed.
    is_unwritten: bool,
    /// Whether the disk may have a deletion that a forced recovery has taken back. Only that is worth a flush.
    is_too_high: bool,
}

impl StartNote {
    pub(super) fn read(home: &SegmentDirectory) -> Self {
        Self { start: NotedStart::read(&home.disk, &home.dir), ..Self::default() }
    }

    /// Whether `start` must be noted. A log that has never deleted anything needs no file.
    pub(super) fn differs_from(&self, start: NotedStart) -> bool {
        self.start.map_or(start.local_start > 0, |noted| noted != start)
    }

    pub(super) const fn is_unwritten(&self) -> bool {
        self.is_unwritten
    }

    pub(super) fn set(&mut self, home: &SegmentDirectory, start: NotedStart) {
        let before = self.start.replace(start);
        self.is_too_high |= before.is_some_and(|before| before.log_start > start.log_start);
        self.is_unwritten = true;
        self.write(home);
    }

    /// Writes the start, unless the file has it.
    pub(super) fn write(&mut self, home: &SegmentDirectory) {
        if self.is_unwritten
            && let Some(start) = self.start
        {
            let written = write_to_starts(home, 0, &start.encode());
            self.is_too_high = self.is_too_high && written.as_ref().is_none_or(|file| file.flush().is_err());
            self.is_unwritten = written.is_none() || self.is_too_high;
        }
    }
}

/// Returns the file if the write has succeeded. These notes change too rarely to keep a descriptor for them.
pub(super) fn write_to_starts(home: &SegmentDirectory, position: usize, notes: &[u8]) -> Option<FileRef> {
    open(home, STARTS, (position + notes.len()) as u64)
        .and_then(|file| file.write_at(position as u64, &[notes]).map(|()| file))
        .inspect_err(|error| tracing::debug!(partition = %home.partition, %error, "cannot note an offset"))
        .ok()
}

fn open(home: &SegmentDirectory, name: &str, len: u64) -> Result<FileRef, DiskError> {
    let path = home.dir.join(name);
    let file = match home.disk.open(&path, 0) {
        Err(error) if error.is_not_found() => {
            // The copy of an emptied log has no folder yet.
            home.disk.create_dir(&home.dir)?;
            home.disk.create(&path, len, len)?
        }
        file => file?,
    };
    file.allocate(len)?;
    file.allow_closing();
    Ok(file)
}
