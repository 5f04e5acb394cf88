//! The ways past a corrupt range whose records no replica can supply. Each keeps the intact batches behind it.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use millrace_protocol::{BatchHeader, HEADER_LEN};
use millrace_types::Offset;

use super::CorruptRangeJob;
use crate::disk::{DiskError, read_around_errors, write_durably};
use crate::intact_runs::is_one_data_batch;
use crate::integrity::REPAIR_READ;
use crate::layout::SetAside;
use crate::recovery::salvage;
use crate::segment::{FileKind, Walk, file_name};

/// The rest of a file, with fillers for its corrupt records.
pub(super) struct Replacement {
    parts: Vec<Bytes>,
    lost: Vec<Range<Offset>>,
    /// Whether the old file has room for a batch at the corrupt range.
    has_old_header: bool,
}

impl CorruptRangeJob {
    /// The bytes of a segment from `position` on. A missing file has none.
    fn rest_of(&self, place: (Offset, u64)) -> Result<Bytes, DiskError> {
        let (base, position) = place;
        match self.home.disk.open(&self.path(base), 0) {
            Err(error) if error.is_not_found() => Ok(Bytes::new()),
            file => read_around_errors(&file?, position..u64::MAX),
        }
    }

    fn loss(&self, offsets: Range<Offset>) -> SetAside {
        let epoch = self.corrupt_range.epoch_at(offsets.end - 1).unwrap_or(0);
        SetAside { partition: self.home.partition, from: offsets.start, to: offsets.end, epoch }
    }

    /// Begins a segment with the batch that holds the first offset of the log, and returns whether that batch is
    /// intact. The next recovery removes the segment with the corrupt range.
    pub(super) fn pass_deleted(&self) -> Result<bool, DiskError> {
        let bytes = self.rest_of(self.corrupt_range.place)?;
        let start = self.corrupt_range.known.local_start();
        let runs = salvage(&bytes, self.corrupt_range.next, &self.corrupt_range.known);
        let Some(run) = runs.iter().find(|run| (run.offsets.start..=run.offsets.end).contains(&start)) else {
            return Ok(false);
        };
        let bytes = bytes.slice(run.positions.start..);
        let deleted = Walk::new(&bytes).take_while(|walked| walked.header.last_offset() < start);
        let last = deleted.take_while(|walked| walked.end() <= run.positions.len()).last();
        let (position, base) = last.map_or((0, run.offsets.start), |last| (last.end(), last.header.last_offset() + 1));
        self.write_segment(base, &[bytes.slice(position..)])?;
        Ok(true)
    }

    /// Returns `None` if the marker of a transaction may be among the corrupt records.
    pub(super) fn replacement(&self, files: &BTreeMap<Offset, u64>) -> Result<Option<Replacement>, DiskError> {
        let first = self.corrupt_range.next;
        let bytes = self.rest_of(self.corrupt_range.place)?;
        let following = files.range(first + 1..).next().map_or(Offset::MAX, |(base, _)| *base);
        let runs =
            salvage(&bytes, first, &self.corrupt_range.known).into_iter().filter(|run| run.offsets.end <= following);
        let end = following.min(self.corrupt_range.flushed());
        let mut parts = Vec::new();
        let mut lost = Vec::new();
        let mut open = self.open_transactions.clone();
        let mut next = first;
        let mut at = 0;
        for (offsets, positions) in runs.map(|run| (run.offsets, run.positions)).chain([(end..end, 0..0)]) {
            if next < offsets.start {
                if !open.is_empty() && !is_one_data_batch(&bytes[at..], &(next..offsets.start)) {
                    let partition = self.home.partition;
                    let to = offsets.start;
                    tracing::error!(%partition, from = next, to, "these corrupt records may end a transaction, so they are not given up; restore the segment from a copy");
                    return Ok(None);
                }
                parts.extend(self.fillers(next..offsets.start));
                lost.push(next..offsets.start);
            }
            let run = bytes.slice(positions.clone());
            for header in Walk::new(&run).map(|walked| walked.header).filter(BatchHeader::is_transactional) {
                if header.is_control() {
                    open.remove(&header.producer_id)
                } else {
                    open.insert(header.producer_id)
                };
            }
            parts.push(run);
            next = next.max(offsets.end);
            at = positions.end;
        }
        Ok(Some(Replacement { parts, lost, has_old_header: bytes.len() >= HEADER_LEN }))
    }

    /// Moves the [`Replacement`] into a new segment. Returns `false`, and changes nothing, if there is none.
    pub(super) fn give_up(&self, files: &BTreeMap<Offset, u64>) -> Result<bool, DiskError> {
        let first = self.corrupt_range.next;
        let (base, position) = self.corrupt_range.place;
        let Some(Replacement { parts, lost, has_old_header }) = self.replacement(files)? else { return Ok(false) };
        for Range { start: from, end: to } in lost.iter().cloned() {
            tracing::error!(partition = %self.home.partition, from, to, "corrupt records are lost: no other replica has them");
            self.loss(from..to).write(&*self.home.disk, &[])?;
        }
        if base != first && !lost.is_empty() && has_old_header {
            // A recovery that skips checksums must end the old file here too.
            let file = self.home.disk.open(&self.path(base), 0)?;
            file.zero(position..position + HEADER_LEN as u64)?;
            file.flush()?;
        }
        self.write_segment(first, &parts).map(|()| true)
    }

    /// Fillers for `offsets`. None spans two epochs.
    fn fillers(&self, offsets: Range<Offset>) -> impl Iterator<Item = Bytes> {
        let mut next = offsets.start;
        std::iter::from_fn(move || {
            let from = Some(next).filter(|from| *from < offsets.end)?;
            let later = self.corrupt_range.known.epochs.iter().map(|(_, start)| *start).find(|start| *start > from);
            next = later.unwrap_or(Offset::MAX).min(offsets.end).min(from.saturating_add(i32::MAX.into()));
            // The epochs of deleted records are forgotten.
            let epoch = self.corrupt_range.epoch_at(from).or_else(|| Some(self.corrupt_range.known.epochs.first()?.0));
            Some(Bytes::copy_from_slice(&BatchHeader::filler(&(from..next), epoch.unwrap_or(0))))
        })
    }

    /// Durably creates or replaces the segment `base`.
    fn write_segment(&self, base: Offset, parts: &[Bytes]) -> Result<(), DiskError> {
        let disk = &*self.home.disk;
        let dir = &self.home.dir;
        let path = self.path(base);
        disk.create_dir(dir)?;
        disk.remove_if_there(&dir.join(file_name(base, FileKind::Index)))?;
        write_durably(disk, &path.with_extension("log.tmp"), &path, parts)?;
        dir.ancestors().try_for_each(|dir| disk.sync_dir(dir))
    }

    /// The places from the corrupt range on at which the offset of a batch is known, with that offset.
    fn places(&self, files: &BTreeMap<Offset, u64>) -> Vec<((Offset, u64), Offset)> {
        let later = files
            .range(self.corrupt_range.next..)
            .map(|(base, _)| *base)
            .filter(|base| *base != self.corrupt_range.place.0);
        std::iter::once((self.corrupt_range.place, self.corrupt_range.next))
            .chain(later.map(|base| ((base, 0), base)))
            .collect()
    }

    /// Returns consecutive intact batches, of which the first begins at `from`.
    pub(super) fn read_for_repair(&self, from: Offset, files: &BTreeMap<Offset, u64>) -> Result<Bytes, DiskError> {
        let Some((place, offset)) = self.places(files).into_iter().rfind(|(_, offset)| *offset <= from) else {
            return Ok(Bytes::new());
        };
        let bytes = self.rest_of(place)?;
        let run =
            salvage(&bytes, offset, &self.corrupt_range.known).into_iter().find(|run| run.offsets.contains(&from));
        let run = run.map_or_else(Bytes::new, |run| bytes.slice(run.positions));
        let mut batches = Walk::new(&run).skip_while(|walked| walked.header.base_offset != from);
        let Some(first) = batches.next() else { return Ok(Bytes::new()) };
        let start = first.end() - first.header.size();
        let last = batches.take_while(|walked| walked.end() <= start + REPAIR_READ).last().unwrap_or(first);
        // A copy, since the file is about to be truncated.
        Ok(Bytes::copy_from_slice(&run[start..last.end()]))
    }

    /// Sets aside every intact batch from the corrupt range on.
    pub(super) fn set_aside(&self, files: &BTreeMap<Offset, u64>) -> Result<SetAside, DiskError> {
        let mut parts = Vec::new();
        let mut end = self.corrupt_range.flushed();
        for (place, offset) in self.places(files) {
            let bytes = self.rest_of(place)?;
            for run in salvage(&bytes, offset, &self.corrupt_range.known) {
                end = end.max(run.offsets.end);
                parts.push(bytes.slice(run.positions));
            }
        }
        let records = self.loss(self.corrupt_range.next..end);
        records.write(&*self.home.disk, &parts).map(|()| records)
    }
}
