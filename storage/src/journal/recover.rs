//! Reads the newest file of a journal, or creates its first one.

use bytes::Bytes;
use millrace_mutation::mutation;

use super::error::{JournalError, JournalOptions, JournalReport};
use super::file::{self, Writer};
use super::frame::{BadHeader, Frame, HEADER_LEN, Header, Kind, VERSION, padded_len, tag};
use super::names::Names;
use crate::disk::{Disk, DiskError, FileRef};

/// A journal that was read and can be appended to.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) writer: Writer,
    pub(super) next_sequence: u64,
    pub(super) records: Vec<Bytes>,
    pub(super) report: JournalReport,
}

/// Creates the first generation, empty and durable.
pub(super) fn create(disk: &dyn Disk, names: &Names, options: &JournalOptions) -> Result<Opened, JournalError> {
    let mut writer = file::write_snapshot(disk, names, 1, 0, &[], options)?;
    writer.file = names.publish(disk, 1, writer.file)?;
    let report = JournalReport { created: true, generation: 1, ..JournalReport::default() };
    Ok(Opened { writer, next_sequence: 0, records: Vec::new(), report })
}

/// Reads the file of `generation` and truncates a torn tail, durably.
pub(super) fn open(disk: &dyn Disk, names: &Names, generation: u64) -> Result<Opened, JournalError> {
    // The bytes that fail the second check are dirty, so they stay. Each round therefore ends the journal earlier.
    let found = loop {
        let found = read(disk, names, generation)?;
        // A file that was cut in the padding of its last frame has lost no record.
        let end = found.beyond.end.unwrap_or(found.scan.end);
        if end > found.file.len() {
            found.file.allocate(end)?;
        }
        found.zero_tail()?;
        if found.rewrite()? {
            break found;
        }
    };
    let report = found.report(generation);
    let JournalContents { file, header, scan, .. } = found;
    let writer = Writer::new(file, generation, header.snapshot_end, scan.end);
    Ok(Opened { writer, next_sequence: scan.next_sequence, records: scan.records, report })
}

/// The contents of a journal's file.
pub(super) struct JournalContents {
    file: FileRef,
    header: Header,
    pub(super) scan: Scan,
    beyond: TailScan,
    torn: bool,
}

impl JournalContents {
    pub(super) fn report(&self, generation: u64) -> JournalReport {
        JournalReport {
            created: false,
            generation,
            snapshot_records: self.scan.snapshot_records,
            tail_records: self.scan.records.len() as u64 - self.scan.snapshot_records,
            truncated_at: self.torn.then_some(self.scan.end),
        }
    }

    /// Durably zeroes the first bad record and the intact records after it.
    ///
    /// Otherwise a new record of the same length could overwrite the bad record, and the next recovery would accept the
    /// stale records that follow.
    #[mutation(JournalTailNotZeroed => Ok(()))]
    fn zero_tail(&self) -> Result<(), DiskError> {
        let Some(end) = self.beyond.end else { return Ok(()) };
        self.file.zero(self.scan.end..end)?;
        self.file.flush()
    }

    /// Rewrites in place the records that are not known to be durable, so that the next flush covers them.
    ///
    /// If a flush failed in the previous process, their pages may be marked clean in the page cache although they are
    /// missing on the disk. No flush would write them unless they are made dirty again (rule W7).
    ///
    /// Returns `false` if the kernel has dropped such a page since the scan, so that older bytes were written.
    fn rewrite(&self) -> Result<bool, DiskError> {
        let from = self.scan.durable.max(self.header.snapshot_end);
        let Some(len) = self.scan.end.checked_sub(from).filter(|len| *len > 0) else { return Ok(true) };
        let bytes = self.file.read(from, usize::try_from(len).unwrap_or(usize::MAX))?.to_vec();
        self.file.write_at(from, &[&bytes])?;
        let written = self.file.read(0, usize::try_from(self.scan.end).unwrap_or(usize::MAX))?;
        Ok(self.is_as_scanned(&written))
    }

    #[mutation(TrustRewrittenBytes => true)]
    fn is_as_scanned(&self, bytes: &[u8]) -> bool {
        Scan::run(bytes, &self.header, |_| Bytes::new()).end == self.scan.end
    }
}

/// Reads the file of `generation` without modifying it. Fails if a record that is known to have been durable is
/// invalid.
pub(super) fn read(disk: &dyn Disk, names: &Names, generation: u64) -> Result<JournalContents, JournalError> {
    let path = names.file(generation);
    let file = disk.open(&path, 0)?;
    let len = usize::try_from(file.len()).unwrap_or(usize::MAX);
    let bytes = file.read(0, len)?;
    let corrupt = |position, what| JournalError::Corrupt { path: path.clone(), position, what };
    let header = Header::decode(&bytes).map_err(|bad| match bad {
        BadHeader::Corrupt => corrupt(0, "the header fails its checksum"),
        BadHeader::Version(found) => JournalError::UnknownVersion { path: path.clone(), found, known: VERSION },
    })?;
    if header.generation != generation {
        return Err(corrupt(16, "the header is of another generation"));
    }
    let scan = Scan::run(&bytes, &header, Bytes::copy_from_slice);
    if scan.end < header.snapshot_end || scan.snapshot_records != header.snapshot_records {
        return Err(corrupt(scan.end, "a record of the snapshot fails its checksum"));
    }
    let beyond = TailScan::search(&bytes, generation, scan.end);
    if beyond.proves_corruption_at(scan.end) {
        return Err(corrupt(scan.end, "a record that was durable fails its checksum"));
    }
    let torn = beyond.end.is_some() || Frame::has_tag(&bytes, generation, scan.end);
    Ok(JournalContents { file, header, scan, beyond, torn })
}

/// The good frames from the start of a file up to the first bad one.
pub(super) struct Scan {
    pub(super) records: Vec<Bytes>,
    snapshot_records: u64,
    pub(super) next_sequence: u64,
    end: u64,
    /// The highest durable position recorded in any of the good frames.
    durable: u64,
}

impl Scan {
    /// `keep` returns what `records` holds of a payload.
    fn run(bytes: &[u8], header: &Header, keep: fn(&[u8]) -> Bytes) -> Self {
        let mut scan = Self {
            records: Vec::new(),
            snapshot_records: 0,
            next_sequence: header.first_sequence,
            end: HEADER_LEN,
            durable: 0,
        };
        while let Some(frame) = Frame::decode(bytes, header.generation, scan.end) {
            let in_snapshot = scan.end < header.snapshot_end;
            match frame.kind {
                Kind::Snapshot if in_snapshot && frame.sequence == scan.snapshot_records => scan.snapshot_records += 1,
                Kind::Record if !in_snapshot && frame.sequence == scan.next_sequence => scan.next_sequence += 1,
                Kind::Mark if !in_snapshot && frame.sequence == scan.next_sequence => {}
                _ => break,
            }
            if frame.kind != Kind::Mark {
                scan.records.push(keep(frame.payload));
            }
            scan.end += padded_len(frame.payload.len());
            scan.durable = scan.durable.max(frame.durable);
        }
        scan
    }
}

/// The result of searching the rest of a journal file for valid frames, after the first invalid frame.
struct TailScan {
    /// The highest durable position recorded in a frame after the bad one; 0 if there is none.
    durable: u64,
    /// The end position of the last complete frame.
    end: Option<u64>,
}

impl TailScan {
    fn search(bytes: &[u8], generation: u64, from: u64) -> Self {
        let mut beyond = Self { durable: 0, end: None };
        for (position, frame) in Frame::search(bytes, generation, from) {
            beyond.durable = beyond.durable.max(frame.durable);
            beyond.end = Some(position + padded_len(frame.payload.len()));
        }
        beyond
    }

    /// A bad frame is corrupt if a later frame records its position as durable; otherwise it is a torn tail.
    #[mutation(TruncateCorruptJournal => false)]
    fn proves_corruption_at(&self, bad: u64) -> bool {
        self.durable > bad
    }
}

impl Frame<'_> {
    /// Whether a frame of the generation begins at `position`, complete or not.
    fn has_tag(bytes: &[u8], generation: u64, position: u64) -> bool {
        let start = usize::try_from(position).unwrap_or(usize::MAX).min(bytes.len());
        bytes[start..].starts_with(&tag(generation).to_le_bytes())
    }
}
