//! The offset and time index of a segment: sparse entries in memory, and the sidecar file of a sealed segment.

use std::ops::Range;

use bytes::{Buf, BufMut};
use millrace_protocol::crc32c;
use millrace_types::{LeaderEpoch, Offset, Timestamp};
use thiserror::Error;

use crate::aborted::{ABORTED_LEN, AbortedList};

/// The maximum timestamp of an empty set of batches. It is lower than any record's timestamp.
pub(crate) const NO_MAX: Timestamp = i64::MIN;

const MAGIC: [u8; 4] = *b"MRIX";
/// The latest format version. It adds the segment's aborted transactions.
const FORMAT_VERSION: u16 = 2;
/// The version that is written for a segment without aborted transactions, so that earlier releases can read it.
const WITHOUT_ABORTED: u16 = 1;
const HEAD_LEN: usize = 48;
/// The position of the aborted transactions in a sidecar that has some. Their count precedes them.
pub(crate) const ABORTED_START: usize = HEAD_LEN + size_of::<u32>();
const EPOCH_LEN: usize = 12;
const ENTRY_LEN: usize = 16;
const CRC_LEN: usize = 4;

/// The position of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The batch's base offset, relative to the segment's.
    pub(crate) relative: u32,
    /// The batch's position in the file.
    pub(crate) position: u32,
    /// The greatest timestamp of all batches before this batch, [`NO_MAX`] if there is none.
    pub(crate) max_before: Timestamp,
}

/// Sparse entries, one per `index.interval.bytes` of log. Offsets and positions grow, `max_before` never decreases.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Index {
    entries: Vec<Entry>,
}

impl Index {
    /// Adds `entry`, unless it is less than `interval` bytes after the previous entry.
    pub(crate) fn add(&mut self, entry: Entry, interval: u32) {
        if self.needs_entry(entry.position, interval) {
            self.entries.push(entry);
        }
    }

    /// Updates the index after the batches in the byte range `positions` were replaced by one batch.
    ///
    /// `relative` is the relative base offset of the batch that follows, and `newest` is the segment's greatest
    /// timestamp. Returns an upper bound for the timestamps of all batches before `positions.end`.
    pub(crate) fn join(&mut self, positions: &Range<u64>, relative: u32, newest: Timestamp) -> Timestamp {
        let at = |entry: &Entry| u64::from(entry.position);
        self.entries.retain(|entry| at(entry) <= positions.start || at(entry) >= positions.end);
        let behind = self.entries.partition_point(|entry| at(entry) < positions.end);
        let next = self.entries.get(behind).copied();
        let max_before = next.map_or(newest, |next| next.max_before);
        if next.is_none_or(|next| at(&next) != positions.end) {
            let position = u32::try_from(positions.end).unwrap_or(u32::MAX);
            self.entries.insert(behind, Entry { relative, position, max_before });
        }
        max_before
    }

    /// Whether a batch at `position` gets an entry.
    pub(crate) fn needs_entry(&self, position: u32, interval: u32) -> bool {
        self.entries.last().is_none_or(|last| position.saturating_sub(last.position) >= interval)
    }

    /// The last entry at or below `relative`; the segment's start if there is none.
    pub(crate) fn floor_offset(&self, relative: u32) -> Entry {
        self.floor(self.entries.partition_point(|entry| entry.relative <= relative))
    }

    /// The last entry at or below `position`.
    pub(crate) fn floor_position(&self, position: u64) -> Entry {
        self.floor(self.entries.partition_point(|entry| u64::from(entry.position) <= position))
    }

    /// Finds the last entry before which all batches have timestamps below `timestamp`. Returns the entry that lies
    /// `back` entries before that one, or the segment's start.
    pub(crate) fn before_timestamp(&self, timestamp: Timestamp, back: usize) -> Entry {
        self.floor(self.entries.partition_point(|entry| entry.max_before < timestamp).saturating_sub(back))
    }

    /// The first entry above `relative`.
    pub(crate) fn above_offset(&self, relative: u32) -> Option<Entry> {
        self.entries.get(self.entries.partition_point(|entry| entry.relative <= relative)).copied()
    }

    /// The first entry after `position`.
    pub(crate) fn above_position(&self, position: u64) -> Option<Entry> {
        self.entries.get(self.entries.partition_point(|entry| u64::from(entry.position) <= position)).copied()
    }

    /// The entries in their order.
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Number of entries.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    fn floor(&self, after: usize) -> Entry {
        let start = Entry { relative: 0, position: 0, max_before: NO_MAX };
        after.checked_sub(1).and_then(|at| self.entries.get(at)).copied().unwrap_or(start)
    }
}

/// The summary of a sealed segment, stored at the beginning of its index file (the sidecar).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The segment's base offset.
    pub(crate) base: Offset,
    /// The offset after the segment's last record.
    pub(crate) next: Offset,
    /// Total size of the segment's batches, in bytes.
    pub(crate) used: u64,
    /// The greatest timestamp, [`NO_MAX`] if there is none.
    pub(crate) max_timestamp: Timestamp,
    /// Whether any batch header lacks a max timestamp. For such a batch, the timestamp of its first record is used.
    pub(crate) estimated: bool,
    /// The leader epochs of the segment's batches, each with its first offset in this segment.
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
    /// The transactions whose abort markers are in this segment.
    pub(crate) aborted: AbortedList,
}

/// Why a sidecar is not used. The segment is scanned instead.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum SidecarError {
    /// The file is too short for the entry counts that it declares.
    #[error("the index sidecar is truncated")]
    Short,
    /// The file does not start with the sidecar's magic bytes.
    #[error("the index sidecar has a wrong magic number")]
    Magic,
    /// The format is unknown to this version.
    #[error("the index sidecar has format version {0}, but this release reads versions up to {FORMAT_VERSION}")]
    Version(u16),
    /// A checksum does not match.
    #[error("a checksum of the index sidecar does not match")]
    Crc,
    /// The entries are out of order.
    #[error("the entries of the index sidecar are out of order")]
    Order,
}

/// Encodes a sidecar file. All integers are big-endian; the layout is in `docs/file_format.md`.
pub(crate) fn encode_sidecar(summary: &Summary, index: &Index) -> Vec<u8> {
    let count = |len: usize| u32::try_from(len).unwrap_or(u32::MAX);
    let mut out = Vec::with_capacity(HEAD_LEN + summary.epochs.len() * EPOCH_LEN + index.entries.len() * ENTRY_LEN + 8);
    out.put_slice(&MAGIC);
    out.put_u16(if summary.aborted.is_empty() { WITHOUT_ABORTED } else { FORMAT_VERSION });
    out.put_u16(u16::from(summary.estimated));
    out.put_i64(summary.base);
    out.put_i64(summary.next);
    out.put_u64(summary.used);
    out.put_i64(summary.max_timestamp);
    out.put_u32(count(summary.epochs.len()));
    out.put_u32(count(index.entries.len()));
    if !summary.aborted.is_empty() {
        out.put_u32(count(summary.aborted.len()));
        out.put_slice(summary.aborted.bytes());
    }
    for (epoch, start) in &summary.epochs {
        out.put_i32(*epoch);
        out.put_i64(*start);
    }
    let head = crc32c(&out);
    out.put_u32(head);
    let entries_start = out.len();
    for entry in &index.entries {
        out.put_u32(entry.relative);
        out.put_u32(entry.position);
        out.put_i64(entry.max_before);
    }
    let entries = crc32c(out.get(entries_start..).unwrap_or_default());
    out.put_u32(entries);
    out
}

/// The parts of a sidecar that recovery reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SidecarHead {
    /// The summary. Its checksum matches.
    pub(crate) summary: Summary,
    /// The last index entry. The checksum of the entries has not been verified.
    pub(crate) last: Option<Entry>,
}

/// Decodes only the summary and the last index entry, so it touches just the first and last pages of a long sidecar.
pub(crate) fn decode_head(bytes: &[u8]) -> Result<SidecarHead, SidecarError> {
    let (summary, count, rest) = split_summary(bytes)?;
    if rest.len() != count.saturating_mul(ENTRY_LEN).saturating_add(CRC_LEN) {
        return Err(SidecarError::Short);
    }
    let last = count.checked_sub(1).and_then(|last| rest.get(last * ENTRY_LEN..)).and_then(read_entry);
    Ok(SidecarHead { summary, last })
}

fn read_entry(mut bytes: &[u8]) -> Option<Entry> {
    (bytes.len() >= ENTRY_LEN).then(|| Entry {
        relative: bytes.get_u32(),
        position: bytes.get_u32(),
        max_before: bytes.get_i64(),
    })
}

/// Reads a whole sidecar.
pub(crate) fn decode_sidecar(bytes: &[u8]) -> Result<(Summary, Index), SidecarError> {
    let (summary, count, rest) = split_summary(bytes)?;
    let (mut body, mut crc) = rest.split_at_checked(count * ENTRY_LEN).ok_or(SidecarError::Short)?;
    if crc.len() < CRC_LEN {
        return Err(SidecarError::Short);
    }
    if crc.get_u32() != crc32c(body) {
        return Err(SidecarError::Crc);
    }
    let mut entries: Vec<Entry> = Vec::with_capacity(count);
    while body.len() >= ENTRY_LEN {
        let entry = Entry { relative: body.get_u32(), position: body.get_u32(), max_before: body.get_i64() };
        let grows = entries.last().is_none_or(|last| {
            last.relative < entry.relative && last.position < entry.position && last.max_before <= entry.max_before
        });
        if !grows || u64::from(entry.position) >= summary.used {
            return Err(SidecarError::Order);
        }
        entries.push(entry);
    }
    Ok((summary, Index { entries }))
}

/// Decodes the summary. Returns it with the number of index entries and the remaining bytes. If the declared entries do
/// not fit, the count is replaced by the number of remaining bytes, which callers reject as too large.
fn split_summary(bytes: &[u8]) -> Result<(Summary, usize, &[u8]), SidecarError> {
    let mut head = bytes.get(..HEAD_LEN).ok_or(SidecarError::Short)?;
    if !head.starts_with(&MAGIC) {
        return Err(SidecarError::Magic);
    }
    head.advance(MAGIC.len());
    let version = head.get_u16();
    if !(WITHOUT_ABORTED..=FORMAT_VERSION).contains(&version) {
        return Err(SidecarError::Version(version));
    }
    let estimated = head.get_u16() == 1;
    let mut summary = Summary {
        base: head.get_i64(),
        next: head.get_i64(),
        used: head.get_u64(),
        max_timestamp: head.get_i64(),
        estimated,
        epochs: Vec::new(),
        aborted: AbortedList::default(),
    };
    let (epochs, entries) = (head.get_u32() as usize, head.get_u32() as usize);
    let aborted = aborted_range(bytes).ok_or(SidecarError::Short)?;
    let covered = aborted.end.saturating_add(epochs.saturating_mul(EPOCH_LEN));
    let (sum, rest) = bytes.split_at_checked(covered).ok_or(SidecarError::Short)?;
    let (crc, rest) = rest.split_first_chunk::<CRC_LEN>().ok_or(SidecarError::Short)?;
    if u32::from_be_bytes(*crc) != crc32c(sum) {
        return Err(SidecarError::Crc);
    }
    let mut body = sum.get(aborted.end..).unwrap_or_default();
    summary.aborted = AbortedList::decode(sum.get(aborted).unwrap_or_default()).ok_or(SidecarError::Order)?;
    while body.len() >= EPOCH_LEN {
        summary.epochs.push((body.get_i32(), body.get_i64()));
    }
    if summary.epochs.windows(2).any(|pair| matches!(pair, [a, b] if a.0 >= b.0 || a.1 >= b.1)) {
        return Err(SidecarError::Order);
    }
    if entries > rest.len() / ENTRY_LEN {
        return Ok((summary, rest.len(), rest));
    }
    Ok((summary, entries, rest))
}

/// The positions of the aborted transactions in the sidecar that begins with `front`; `None` if `front` is too short to
/// tell.
pub(crate) fn aborted_range(front: &[u8]) -> Option<Range<usize>> {
    if front.get(MAGIC.len()..)?.try_get_u16().ok()? == WITHOUT_ABORTED {
        return Some(HEAD_LEN..HEAD_LEN);
    }
    let count = front.get(HEAD_LEN..)?.try_get_u32().ok()? as usize;
    Some(ABORTED_START..ABORTED_START.saturating_add(count.saturating_mul(ABORTED_LEN)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aborted::AbortedTransaction;

    fn index() -> Index {
        let mut index = Index::default();
        for at in 0..100_u32 {
            let max_before = if at == 0 { NO_MAX } else { i64::from(at / 10) * 100 };
            index.add(Entry { relative: at * 2, position: at * 50, max_before }, 100);
        }
        index
    }

    fn summary() -> Summary {
        let aborted = [(4, 30, 31), (5, 2, 90)].into_iter();
        let aborted = aborted
            .map(|(producer_id, first_offset, marker_offset)| AbortedTransaction {
                producer_id,
                first_offset,
                marker_offset,
            })
            .collect();
        let epochs = vec![(1, 7), (3, 20)];
        Summary { base: 7, next: 207, used: 5000, max_timestamp: 900, estimated: true, epochs, aborted }
    }

    #[test]
    fn entries_are_an_interval_apart() {
        let index = index();
        assert_eq!(index.len(), 50);
        assert_eq!(index.floor_offset(7).position, 100);
        assert_eq!(index.floor_offset(8).position, 200);
        assert_eq!(index.floor_position(4999).relative, 196);
        assert_eq!(index.above_offset(8).expect("there is one").position, 300);
        assert_eq!(index.before_timestamp(100, 0).position, 400, "the last with everything in front below 100");
        assert_eq!((index.before_timestamp(100, 3).position, index.before_timestamp(100, 9).position), (100, 0));
        assert_eq!(Index::default().floor_offset(9).position, 0);
    }

    #[test]
    fn a_sidecar_is_read_back() {
        let bytes = encode_sidecar(&summary(), &index());
        assert_eq!(decode_sidecar(&bytes), Ok((summary(), index())));
        let last = index().entries().last().copied();
        assert_eq!(decode_head(&bytes), Ok(SidecarHead { summary: summary(), last }));
        let empty = encode_sidecar(&summary(), &Index::default());
        assert_eq!(decode_sidecar(&empty), Ok((summary(), Index::default())));
    }

    #[test]
    fn a_segment_without_aborted_transactions_gets_the_first_format() {
        let plain = Summary { aborted: AbortedList::default(), ..summary() };
        let bytes = encode_sidecar(&plain, &index());
        assert_eq!((bytes[5], bytes.len()), (1, HEAD_LEN + 2 * EPOCH_LEN + 50 * ENTRY_LEN + 2 * CRC_LEN));
        assert_eq!(decode_sidecar(&bytes), Ok((plain, index())));
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let bytes = encode_sidecar(&summary(), &index());
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 0x10;
            assert!(decode_sidecar(&bad).is_err(), "byte {at}");
        }
        for len in 0..bytes.len() {
            assert!(decode_sidecar(&bytes[..len]).is_err(), "shortened to {len}");
        }
    }

    #[test]
    fn an_unknown_version_is_refused_by_its_number() {
        let mut bytes = encode_sidecar(&summary(), &index());
        bytes[5] = 9;
        assert_eq!(decode_sidecar(&bytes), Err(SidecarError::Version(9)));
    }

    #[test]
    fn any_bytes_decode_or_are_refused() {
        let sealed = encode_sidecar(&summary(), &index());
        bolero::check!().with_iterations(2000).for_each(|bytes: &[u8]| {
            let _ = (decode_sidecar(bytes), decode_head(bytes));
            let mut behind_a_good_head = sealed[..HEAD_LEN].to_vec();
            behind_a_good_head.extend_from_slice(bytes);
            let _ = decode_sidecar(&behind_a_good_head);
        });
    }
}
