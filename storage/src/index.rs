//! The offset and time index of a segment: sparse entries in memory, and the segment's index file.

use std::ops::Range;

use millrace_types::field::{BigEndian, FieldError, Reader, Writer};
use millrace_types::{LeaderEpoch, Offset, Timestamp, fields};
use thiserror::Error;

use crate::aborted::{ABORTED_LEN, AbortedList};
use crate::checksum::Trailer;

/// The maximum timestamp of an empty set of batches. It is lower than any record's timestamp.
pub(crate) const NO_MAX: Timestamp = i64::MIN;

const MAGIC: [u8; 4] = *b"MRIX";
/// The latest format version. It adds the segment's aborted transactions.
const FORMAT_VERSION: u16 = 2;
/// The version that is written for a segment without aborted transactions, so that earlier releases can read it.
const WITHOUT_ABORTED: u16 = 1;
const HEAD_LEN: usize = 48;
/// The position of the aborted transactions in an index file that has some. Their count precedes them.
pub(crate) const ABORTED_START: usize = HEAD_LEN + size_of::<u32>();
const EPOCH_LEN: usize = 12;
const ENTRY_LEN: usize = 16;
/// The last entry of an index file, and the checksum behind it.
pub(crate) const END_LEN: usize = ENTRY_LEN + Trailer::LEN;
/// An index is thinned at this length, so it takes 256 KiB at most.
const MAX_ENTRIES: usize = 16_384;
/// A read ignores the walk between two entries that are at most so many bytes apart.
const SHORT_GAP: u64 = 16 << 10;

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
    /// The number of entries that thinning has removed. They count for `segment.index.bytes`.
    pub(crate) thinned: u32,
}

impl Index {
    /// Adds `entry`, unless it is less than `interval` bytes after the previous entry.
    pub(crate) fn add(&mut self, entry: Entry, interval: u32) {
        if self.needs_entry(entry.position, interval) {
            if self.entries.len() >= MAX_ENTRIES {
                self.thin(MAX_ENTRIES);
            }
            self.entries.push(entry);
        }
    }

    /// The entries before `entry`.
    pub(crate) fn below(&self, entry: Entry) -> Self {
        let kept = self.entries.partition_point(|own| own.position < entry.position);
        Self { entries: self.entries[..kept].to_vec(), thinned: self.thinned }
    }

    /// The bytes that the entries take.
    pub(crate) const fn memory(&self) -> usize {
        self.entries.capacity() * ENTRY_LEN
    }

    /// Gives half of the memory back.
    pub(crate) fn halve(&mut self) {
        let places = self.entries.capacity() / 2;
        self.thin(places);
        // An allocator may keep the whole block of a vector that shrinks.
        let old = std::mem::replace(&mut self.entries, Vec::with_capacity(places));
        self.entries.extend(old);
    }

    /// Spreads half of `places` evenly. Another eighth keeps the latest entries, because small reads are near the end.
    fn thin(&mut self, places: usize) {
        let spread = u32::try_from(places / 2).unwrap_or(u32::MAX).max(1);
        let stride = self.floor(self.entries.len()).position.div_ceil(spread);
        let dense_from = self.floor(self.entries.len().saturating_sub(places / 8)).position;
        let mut due = 0;
        self.entries.retain(|entry| {
            let stays = entry.position >= dense_from.min(due);
            if stays {
                due = entry.position.saturating_add(stride);
            } else {
                self.thinned += 1;
            }
            stays
        });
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

    /// The most bytes that a read passes on its way from `floor` to the offset `relative`, or 0 if they are few.
    pub(crate) fn long_walk(&self, floor: Entry, relative: u32) -> u64 {
        if floor.relative == relative {
            return 0;
        }
        let gap = self.above_offset(relative).map_or(0, |next| u64::from(next.position - floor.position));
        if gap > SHORT_GAP { gap } else { 0 }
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

/// The summary of a sealed segment, stored at the beginning of its index file.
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

/// Why an index file is not used. The segment is scanned instead.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum IndexFileError {
    /// The file is too short for the entry counts that it declares.
    #[error("the index file is truncated")]
    Short,
    /// The file does not start with the index file's magic bytes.
    #[error("the index file has a wrong magic number")]
    Magic,
    /// The format is unknown to this version.
    #[error("the index file has format version {0}, but this release reads versions up to {FORMAT_VERSION}")]
    Version(u16),
    /// A checksum does not match.
    #[error("a checksum of the index file does not match")]
    Crc,
    /// The entries are out of order.
    #[error("the entries of the index file are out of order")]
    Order,
}

impl From<FieldError> for IndexFileError {
    fn from(_: FieldError) -> Self {
        Self::Short
    }
}

fields!(BigEndian, Entry { relative, position, max_before });

/// Encodes an index file. All integers are big-endian; the layout is in `docs/file_format.md`.
pub(crate) fn encode_index_file(summary: &Summary, index: &Index) -> Vec<u8> {
    let Summary { base, next, used, max_timestamp, estimated, epochs, aborted } = summary;
    let mut bytes = Vec::with_capacity(HEAD_LEN + epochs.len() * EPOCH_LEN + index.entries.len() * ENTRY_LEN + 8);
    let out = &mut Writer::<BigEndian>(&mut bytes);
    let version = if aborted.is_empty() { WITHOUT_ABORTED } else { FORMAT_VERSION };
    out.put(&MAGIC).put(&version).put(&u16::from(*estimated)).put(base).put(next).put(used).put(max_timestamp);
    out.count(epochs.len()).count(index.entries.len());
    if !aborted.is_empty() {
        out.count(aborted.len()).raw(aborted.bytes());
    }
    out.all(epochs);
    Trailer::BigEndian.append(&mut bytes, 0);
    let entries_start = bytes.len();
    Writer::<BigEndian>(&mut bytes).all(&index.entries);
    Trailer::BigEndian.append(&mut bytes, entries_start);
    bytes
}

/// The parts of an index file that recovery reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct IndexFileHead {
    /// The summary. Its checksum matches.
    pub(crate) summary: Summary,
    /// The last index entry. The checksum of the entries has not been verified.
    pub(crate) last: Option<Entry>,
}

/// Decodes only the summary and the last index entry of an index file of `len` bytes. `front` has at least its first
/// [`summary_len`] bytes, and `end` at least its last [`END_LEN`].
pub(crate) fn decode_head(front: &[u8], end: &[u8], len: usize) -> Result<IndexFileHead, IndexFileError> {
    let (summary, count, rest) = split_summary(front)?;
    if len.checked_sub(front.len() - rest.len()) != Some(count.saturating_mul(ENTRY_LEN).saturating_add(Trailer::LEN)) {
        return Err(IndexFileError::Short);
    }
    let mut from = Reader::<BigEndian>::new(&end[end.len().saturating_sub(END_LEN)..]);
    Ok(IndexFileHead { summary, last: from.when(count > 0, "entry")? })
}

/// The length of the summary and its checksum in the index file that begins with `front`; `None` if `front` is too
/// short to tell.
pub(crate) fn summary_len(front: &[u8]) -> Option<usize> {
    const EPOCH_COUNT: usize = HEAD_LEN - 2 * size_of::<u32>();
    let epochs = Reader::<BigEndian>::new(front.get(EPOCH_COUNT..)?).get::<u32>("epochs").ok()? as usize;
    Some(aborted_range(front)?.end.saturating_add(epochs.saturating_mul(EPOCH_LEN)).saturating_add(Trailer::LEN))
}

/// Checks the first `length` bytes by the checksum that follows them. Returns them, and the bytes after the checksum.
fn split_checked(bytes: &[u8], length: usize) -> Result<(Reader<'_, BigEndian>, &[u8]), IndexFileError> {
    let (part, rest) = bytes.split_at_checked(length.saturating_add(Trailer::LEN)).ok_or(IndexFileError::Short)?;
    let covered = Trailer::BigEndian.strip(part).ok_or(IndexFileError::Crc)?;
    Ok((Reader::new(covered), rest))
}

/// Reads a whole index file.
pub(crate) fn decode_index_file(bytes: &[u8]) -> Result<(Summary, Index), IndexFileError> {
    let (summary, count, rest) = split_summary(bytes)?;
    let (mut from, _) = split_checked(rest, count.saturating_mul(ENTRY_LEN))?;
    let mut entries: Vec<Entry> = Vec::with_capacity(count);
    for _ in 0..count {
        let entry: Entry = from.get("entry")?;
        let grows = entries.last().is_none_or(|last| {
            last.relative < entry.relative && last.position < entry.position && last.max_before <= entry.max_before
        });
        if !grows || u64::from(entry.position) >= summary.used {
            return Err(IndexFileError::Order);
        }
        entries.push(entry);
    }
    Ok((summary, Index { entries, thinned: 0 }))
}

/// Decodes the summary. Returns it with the declared number of index entries, and the remaining bytes.
fn split_summary(bytes: &[u8]) -> Result<(Summary, usize, &[u8]), IndexFileError> {
    let head = bytes.get(..HEAD_LEN).ok_or(IndexFileError::Short)?;
    let mut head = Reader::<BigEndian>::new(head.strip_prefix(&MAGIC).ok_or(IndexFileError::Magic)?);
    let version = head.get::<u16>("version")?;
    if !(WITHOUT_ABORTED..=FORMAT_VERSION).contains(&version) {
        return Err(IndexFileError::Version(version));
    }
    let estimated = head.get::<u16>("estimated")? == 1;
    let base = head.get("base")?;
    let next = head.get("next")?;
    let used = head.get("used")?;
    let max_timestamp = head.get("timestamp")?;
    let epochs = head.get::<u32>("epochs")? as usize;
    let entries = head.get::<u32>("entries")? as usize;
    let aborted = aborted_range(bytes).ok_or(IndexFileError::Short)?;
    let (mut from, rest) = split_checked(bytes, aborted.end.saturating_add(epochs.saturating_mul(EPOCH_LEN)))?;
    from.take(aborted.start, "head")?;
    let aborted = AbortedList::decode(from.take(aborted.len(), "aborted")?).ok_or(IndexFileError::Order)?;
    let epochs: Vec<(LeaderEpoch, Offset)> = from.repeat(epochs, "epoch")?;
    if !epochs.is_sorted_by(|a, b| a.0 < b.0 && a.1 < b.1) {
        return Err(IndexFileError::Order);
    }
    Ok((Summary { base, next, used, max_timestamp, estimated, epochs, aborted }, entries, rest))
}

/// The positions of the aborted transactions in the index file that begins with `front`; `None` if `front` is too short
/// to tell.
fn aborted_range(front: &[u8]) -> Option<Range<usize>> {
    if Reader::<BigEndian>::new(front.get(MAGIC.len()..)?).get::<u16>("version").ok()? == WITHOUT_ABORTED {
        return Some(HEAD_LEN..HEAD_LEN);
    }
    let count = Reader::<BigEndian>::new(front.get(HEAD_LEN..)?).get::<u32>("aborted").ok()? as usize;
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
    fn the_index_of_a_large_segment_is_small_and_dense_at_its_end() {
        let mut index = Index::default();
        for at in 0..1 << 18 {
            index.add(Entry { relative: at, position: at * 4_096, max_before: NO_MAX }, 4_096);
        }
        assert!(index.entries.capacity() <= MAX_ENTRIES);
        assert_eq!(index.len() + index.thinned as usize, 1 << 18);
        assert!(index.entries.windows(2).all(|pair| pair[1].position - pair[0].position <= 384 << 10));
        assert_eq!(index.floor_offset(261_001).relative, 261_001);
        let floor = index.floor_offset(9);
        assert!(u64::from(floor.position) + index.long_walk(floor, 9) > 9 * 4_096, "a read loads its own batch");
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
    fn an_index_file_is_read_back() {
        let bytes = encode_index_file(&summary(), &index());
        assert_eq!(decode_index_file(&bytes), Ok((summary(), index())));
        let last = index().entries().last().copied();
        assert_eq!(decode_head(&bytes, &bytes, bytes.len()), Ok(IndexFileHead { summary: summary(), last }));
        let empty = encode_index_file(&summary(), &Index::default());
        assert_eq!(decode_index_file(&empty), Ok((summary(), Index::default())));
    }

    #[test]
    fn a_segment_without_aborted_transactions_gets_the_first_format() {
        let plain = Summary { aborted: AbortedList::default(), ..summary() };
        let bytes = encode_index_file(&plain, &index());
        assert_eq!((bytes[5], bytes.len()), (1, HEAD_LEN + 2 * EPOCH_LEN + 50 * ENTRY_LEN + 2 * Trailer::LEN));
        assert_eq!(decode_index_file(&bytes), Ok((plain, index())));
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let bytes = encode_index_file(&summary(), &index());
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 0x10;
            assert!(decode_index_file(&bad).is_err(), "byte {at}");
        }
        for len in 0..bytes.len() {
            assert!(decode_index_file(&bytes[..len]).is_err(), "shortened to {len}");
        }
    }

    #[test]
    fn an_unknown_version_is_refused_by_its_number() {
        let mut bytes = encode_index_file(&summary(), &index());
        bytes[5] = 9;
        assert_eq!(decode_index_file(&bytes), Err(IndexFileError::Version(9)));
    }

    #[test]
    fn any_bytes_decode_or_are_refused() {
        let sealed = encode_index_file(&summary(), &index());
        bolero::check!().with_iterations(2000).for_each(|bytes: &[u8]| {
            let _ = (decode_index_file(bytes), decode_head(bytes, bytes, bytes.len()));
            let mut behind_a_good_head = sealed[..HEAD_LEN].to_vec();
            behind_a_good_head.extend_from_slice(bytes);
            let _ = decode_index_file(&behind_a_good_head);
        });
    }

    #[test]
    fn the_format_is_that_of_earlier_releases() {
        let index = Index { entries: index().entries[..3].to_vec(), thinned: 0 };
        let samples = [summary(), Summary { aborted: AbortedList::default(), ..summary() }]
            .map(|summary| encode_index_file(&summary, &index));
        let recode = |bytes: &[u8]| {
            let whole = decode_index_file(bytes).map(|(summary, index)| encode_index_file(&summary, &index));
            Some(whole.unwrap_or_else(|error| {
                format!("{error:?} {:?}", decode_head(bytes, bytes, bytes.len()).map(|head| head.last)).into_bytes()
            }))
        };
        assert_eq!(millrace_types::field::fingerprint(samples, recode), 0x7d8d_9624_ce23_93e4);
    }
}
