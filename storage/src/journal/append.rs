//! The open journal: appending, flushing, writing snapshots.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::disk::{Disk, DiskError, FileRef};
use crate::poison::Poison;

use super::ends::{End, EndNote, NotePlace};
use super::error::{JournalError, JournalOptions, JournalReport};
use super::file::{self, Writer};
use super::frame;
use super::names::Names;
use super::recover;

/// An open journal. After a failed flush it takes no more writes.
#[derive(Debug)]
pub struct Journal {
    disk: Arc<dyn Disk>,
    names: Names,
    options: JournalOptions,
    pub(super) writer: Writer,
    /// Sequence of the next record. Records are counted from 0 over all generations.
    pub(super) next_sequence: u64,
    /// A new snapshot is due once more than this many bytes were appended after the current snapshot. Raised after a
    /// failed attempt, to delay the retry.
    snapshot_at: u64,
    poison: Poison,
    note: Option<EndNote>,
}

/// A flush of a journal that another thread can run while more records are appended.
#[derive(Debug)]
pub struct JournalFlush {
    file: FileRef,
    upto: u64,
    durable: Arc<AtomicU64>,
    poison: Poison,
    note: Option<(EndNote, End)>,
}

impl JournalFlush {
    /// Makes everything durable that was appended before this flush was created.
    ///
    /// # Errors
    /// [`DiskError`]; the journal is then closed for writing.
    pub fn run(self) -> Result<(), DiskError> {
        self.poison.check(self.file.path())?;
        self.file.flush().inspect_err(|error| self.poison.set(error))?;
        self.durable.fetch_max(self.upto, Ordering::AcqRel);
        if let Some((note, end)) = self.note {
            note.write(end);
        }
        Ok(())
    }
}

impl Journal {
    /// Opens the journal `name` in the existing directory `dir`, or creates it when the options allow that. A torn tail
    /// is truncated durably. Returns the records of the snapshot and then those appended since; all of them are
    /// durable.
    ///
    /// # Errors
    /// [`JournalError`]: a missing or corrupt file, or one of an unknown format version.
    pub fn open(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        name: &str,
        options: JournalOptions,
    ) -> Result<(Self, Vec<Bytes>, JournalReport), JournalError> {
        let names = Names { dir: dir.to_owned(), name: name.to_owned() };
        let opened = match names.newest(&**disk)? {
            Some(generation) => recover::open(&**disk, &names, generation)?,
            None if options.create => recover::create(&**disk, &names, &options)?,
            None => return Err(JournalError::Missing { path: names.file(1) }),
        };
        // The previous process may have been killed between renaming the newest file and syncing the directory. Until
        // that name is durable, the older file must keep its own.
        disk.sync_dir(dir)?;
        names.keep_a_spare(&**disk, opened.writer.generation, &options)?;
        let mut journal = Self {
            disk: Arc::clone(disk),
            names,
            snapshot_at: 0,
            next_sequence: opened.next_sequence,
            writer: opened.writer,
            poison: Poison::default(),
            note: None,
            options,
        };
        journal.snapshot_at = journal.snapshot_threshold();
        journal.flush()?;
        Ok((journal, opened.records, opened.report))
    }

    /// Notes the end of the journal at `place`, now and after each flush. All its records must be durable.
    pub(crate) fn note_ends(&mut self, place: NotePlace) {
        // A broker must start on a full disk.
        let warn =
            |error: &DiskError| tracing::warn!(%error, "the next start may not notice if a journal loses its end");
        self.note = place.open(&*self.disk, self.end()).inspect_err(warn).ok();
    }

    const fn end(&self) -> End {
        End { generation: self.writer.generation, sequence: self.next_sequence }
    }

    /// Returns the same records as [`Journal::open`], but does not modify any file.
    ///
    /// # Errors
    /// As [`Journal::open`].
    pub fn inspect(disk: &dyn Disk, dir: &Path, name: &str) -> Result<(Vec<Bytes>, JournalReport), JournalError> {
        let names = Names { dir: dir.to_owned(), name: name.to_owned() };
        let generation = names.newest(disk)?.ok_or_else(|| JournalError::Missing { path: names.file(1) })?;
        let found = recover::read(disk, &names, generation)?;
        let report = found.report(generation);
        Ok((found.scan.records, report))
    }

    /// Appends `records` to the page cache; they are durable after the next successful flush. Returns the last record's
    /// sequence number, or the next sequence number if `records` is empty.
    ///
    /// # Errors
    /// [`JournalError::TooLarge`] or a full disk: nothing was appended. Any other failure closes the journal for
    /// writing.
    pub fn append(&mut self, records: &[&[u8]]) -> Result<u64, JournalError> {
        self.poison.check(self.path())?;
        if let Some(record) = records.iter().find(|record| record.len() > self.options.max_record) {
            return Err(JournalError::TooLarge { len: record.len(), max: self.options.max_record });
        }
        if records.is_empty() {
            return Ok(self.next_sequence);
        }
        self.writer.make_room(frame::total_len(records), &self.options)?;
        self.write(frame::Kind::Record, records)?;
        self.next_sequence += records.len() as u64;
        Ok(self.next_sequence - 1)
    }

    fn write(&mut self, kind: frame::Kind, records: &[&[u8]]) -> Result<(), DiskError> {
        self.writer.write(kind, self.next_sequence, records).inspect_err(|error| {
            if !error.is_full() {
                self.poison.set(error);
            }
        })
    }

    /// Returns a job that flushes everything appended so far. It can run on any thread.
    #[must_use]
    pub fn flush_work(&self) -> JournalFlush {
        JournalFlush {
            file: Arc::clone(&self.writer.file),
            upto: self.writer.end,
            durable: Arc::clone(&self.writer.durable),
            poison: self.poison.clone(),
            note: self.note.clone().map(|note| (note, self.end())),
        }
    }

    /// Flushes everything appended so far, then appends an empty frame that records how much of the file is durable.
    ///
    /// # Errors
    /// [`JournalError::Disk`]; the journal is then closed for writing.
    pub fn flush(&mut self) -> Result<(), JournalError> {
        self.flush_work().run()?;
        self.mark()
    }

    /// Appends a mark: a frame without payload that records the position up to which the file is durable.
    ///
    /// If a record below that position is bad, recovery then knows that it is corruption and not a torn write. The mark
    /// itself is not flushed. On a full disk it is skipped, to leave the space to records.
    pub(crate) fn mark(&mut self) -> Result<(), JournalError> {
        if self.writer.is_marked() {
            return Ok(());
        }
        let len = frame::total_len(&[&[]]);
        match self.writer.make_room(len, &self.options) {
            Err(error) if error.is_full() => return Ok(()),
            result => result?,
        }
        if self.writer.end.saturating_add(len).saturating_add(self.options.reserve) > self.writer.file.len() {
            return Ok(());
        }
        match self.write(frame::Kind::Mark, &[&[]]) {
            Err(error) if !error.is_full() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Whether enough bytes have been appended since the last snapshot that [`Journal::snapshot`] should be called.
    #[must_use]
    pub fn needs_snapshot(&self) -> bool {
        !self.poison.is_set() && self.writer.tail_len() > self.snapshot_at
    }

    /// Replaces everything appended so far by `records`, durably.
    ///
    /// # Errors
    /// [`JournalError`]. If writing the new file fails, for example on a full disk, the journal stays usable, and a
    /// retry becomes due after more appends. If renaming the file or syncing the directory fails, the journal is closed
    /// for writing.
    pub fn snapshot(&mut self, records: &[&[u8]]) -> Result<(), JournalError> {
        self.poison.check(self.path())?;
        self.snapshot_at = self.writer.tail_len() + self.options.room / 4;
        let next = self.writer.generation + 1;
        let mut writer =
            file::write_snapshot(&*self.disk, &self.names, next, self.next_sequence, records, &self.options)?;
        // From here on, recovery may find either the old or the new file, so after a failure neither is safe to append
        // to.
        let published = self.names.publish(&*self.disk, next, writer.file);
        writer.file = published.inspect_err(|error| self.poison.set(error))?;
        let old = std::mem::replace(&mut self.writer, writer);
        self.snapshot_at = self.snapshot_threshold();
        if let Some(note) = &self.note {
            note.write(self.end());
        }
        self.names.recycle(&*self.disk, old.generation);
        Ok(())
    }

    fn snapshot_threshold(&self) -> u64 {
        (self.options.room / 2).max(self.writer.snapshot_len().saturating_mul(2))
    }

    /// The failure that has closed the journal for writing, if any.
    #[must_use]
    pub fn poison(&self) -> &Poison {
        &self.poison
    }

    /// The file in use.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.writer.file.path()
    }

    /// Bytes appended since the snapshot.
    #[must_use]
    pub fn tail_len(&self) -> u64 {
        self.writer.tail_len()
    }
}
