//! The manifest, which says which objects form a partition's log in the store (rule B5).

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use millrace_types::{LeaderEpoch, Offset, Timestamp};

use crate::name::Name;
use crate::wire::{FormatError, open, put_list, seal, take_list};

const MANIFEST: &[u8; 4] = b"MRTM";
const PAGE: &[u8; 4] = b"MRTP";

/// An object with records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Entry {
    /// The name.
    pub name: Name,
    /// The first offset. The first batch begins below it if the log start offset lay inside that batch.
    pub base: Offset,
    /// The offset after the last valid record. The object has later batches if the manifest was cut (rule B7).
    pub end: Offset,
    /// The greatest timestamp of the records.
    pub max_timestamp: Timestamp,
    /// The time of the upload, from which records without a timestamp expire.
    pub stored_at: Timestamp,
    /// The size of the blocks.
    pub bytes: u32,
    /// The size of the footer.
    pub footer_len: u32,
    /// The size of the producer snapshot at `end`, or 0 if there is none.
    pub snapshot_len: u32,
}

impl Entry {
    /// The positions of the footer in the object.
    #[must_use]
    pub fn footer(&self) -> Range<u64> {
        u64::from(self.bytes)..u64::from(self.bytes) + u64::from(self.footer_len)
    }

    /// The positions of the producer snapshot in the object.
    #[must_use]
    pub fn snapshot(&self) -> Range<u64> {
        self.footer().end..self.footer().end + u64::from(self.snapshot_len)
    }

    /// The entry without the offsets from `end` on.
    #[must_use]
    pub const fn cut(self, end: Offset) -> Self {
        if end < self.end { Self { end, snapshot_len: 0, ..self } } else { self }
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_name(self.name, out);
        [self.base, self.end, self.max_timestamp, self.stored_at].into_iter().for_each(|field| out.put_i64(field));
        [self.bytes, self.footer_len, self.snapshot_len].into_iter().for_each(|field| out.put_u32(field));
    }

    fn take(fields: &mut &[u8]) -> Result<Self, FormatError> {
        Ok(Self {
            name: take_name(fields)?,
            base: fields.try_get_i64()?,
            end: fields.try_get_i64()?,
            max_timestamp: fields.try_get_i64()?,
            stored_at: fields.try_get_i64()?,
            bytes: fields.try_get_u32()?,
            footer_len: fields.try_get_u32()?,
            snapshot_len: fields.try_get_u32()?,
        })
    }
}

/// An immutable object with older entries. Only those between `base` and `end` still count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Page {
    /// The name. It is above those of the page's entries, and below those of all later entries.
    pub name: Name,
    /// The first offset.
    pub base: Offset,
    /// The offset after the last record.
    pub end: Offset,
    /// The greatest timestamp of the entries that count.
    pub max_timestamp: Timestamp,
    /// The size of their blocks.
    pub bytes: u64,
    /// Their number.
    pub objects: u32,
}

impl Page {
    /// Describes the page `name` of which `entries` count. Returns `None` if there are none.
    #[must_use]
    pub fn of(name: Name, entries: &[Entry]) -> Option<Self> {
        Some(Self {
            name,
            base: entries.first()?.base,
            end: entries.last()?.end,
            max_timestamp: entries.iter().map(|entry| entry.max_timestamp).max()?,
            bytes: entries.iter().map(|entry| u64::from(entry.bytes)).sum(),
            objects: u32::try_from(entries.len()).ok()?,
        })
    }

    /// The bytes of a page with `entries`.
    #[must_use]
    pub fn encode(entries: &[Entry]) -> Bytes {
        seal(PAGE, |out| put_list(out, entries, Entry::put))
    }

    /// Reads the page, and returns the entries that count.
    ///
    /// # Errors
    /// See [`FormatError`].
    pub fn decode(&self, bytes: &[u8]) -> Result<Vec<Entry>, FormatError> {
        let entries = self.counting(&take_list(&mut open(PAGE, bytes)?, Entry::take)?);
        let spans = Self::of(self.name, &entries).is_some_and(|own| (own.base, own.end) == (self.base, self.end));
        let is_whole = spans && is_gapless(entries.iter().map(|entry| entry.base..entry.end));
        is_whole.then_some(entries).ok_or(FormatError::Malformed)
    }

    /// Those of the page's `entries` that count.
    #[must_use]
    pub fn counting(&self, entries: &[Entry]) -> Vec<Entry> {
        let inside = entries.iter().filter(|entry| entry.end > self.base && entry.base < self.end);
        inside.map(|entry| entry.cut(self.end)).collect()
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_name(self.name, out);
        [self.base, self.end, self.max_timestamp].into_iter().for_each(|field| out.put_i64(field));
        out.put_u64(self.bytes);
        out.put_u32(self.objects);
    }

    fn take(fields: &mut &[u8]) -> Result<Self, FormatError> {
        Ok(Self {
            name: take_name(fields)?,
            base: fields.try_get_i64()?,
            end: fields.try_get_i64()?,
            max_timestamp: fields.try_get_i64()?,
            bytes: fields.try_get_u64()?,
            objects: fields.try_get_u32()?,
        })
    }
}

/// The start of a leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochMark {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// Its first offset.
    pub start: Offset,
    /// The random number of its leader, or 0 if that is unknown (rule R24).
    pub nonce: u32,
}

/// A partition's log in the store. Invariant: `pages` and then `entries` cover their offsets without a gap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The log start offset.
    pub log_start: Offset,
    /// The epochs that begin below the end.
    pub epochs: Vec<EpochMark>,
    /// The older objects.
    pub pages: Vec<Page>,
    /// The newer objects.
    pub entries: Vec<Entry>,
    /// The time at which the objects were last replaced by a compacted copy, or at which the first was added.
    pub copied_at: Timestamp,
    /// The compared offset of the log from which that copy was made. The records above it are not compacted.
    pub compared: Offset,
    /// The purged offset of that log.
    pub purged: Offset,
    /// The name of a manifest that was cut, and the time until which no name up to that one is deleted (rule B7).
    pub spared: Option<(Name, Timestamp)>,
}

impl Manifest {
    /// The offset after the last record, or the log start offset if there is none.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.spans().next_back().map_or(self.log_start, |last| last.end)
    }

    /// The size of all batches.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let entries = self.entries.iter().map(|entry| u64::from(entry.bytes));
        self.pages.iter().map(|page| page.bytes).chain(entries).fold(0, u64::saturating_add)
    }

    /// The number of objects with records.
    #[must_use]
    pub fn objects(&self) -> u64 {
        self.pages.iter().map(|page| u64::from(page.objects)).sum::<u64>() + self.entries.len() as u64
    }

    fn spans(&self) -> impl DoubleEndedIterator<Item = Range<Offset>> {
        let pages = self.pages.iter().map(|page| page.base..page.end);
        pages.chain(self.entries.iter().map(|entry| entry.base..entry.end))
    }

    /// The bytes in the store.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        seal(MANIFEST, |out| {
            [self.log_start, self.copied_at, self.compared, self.purged].into_iter().for_each(|one| out.put_i64(one));
            put_list(out, &self.epochs, |mark, out| {
                out.put_i32(mark.epoch);
                out.put_i64(mark.start);
                out.put_u32(mark.nonce);
            });
            put_list(out, &self.pages, Page::put);
            put_list(out, &self.entries, Entry::put);
            if let Some((name, until)) = self.spared {
                put_name(name, out);
                out.put_i64(until);
            }
        })
    }

    /// Reads a manifest.
    ///
    /// # Errors
    /// See [`FormatError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let fields = &mut open(MANIFEST, bytes)?;
        let manifest = Self {
            log_start: fields.try_get_i64()?,
            copied_at: fields.try_get_i64()?,
            compared: fields.try_get_i64()?,
            purged: fields.try_get_i64()?,
            epochs: take_list(fields, |fields| {
                Ok(EpochMark {
                    epoch: fields.try_get_i32()?,
                    start: fields.try_get_i64()?,
                    nonce: fields.try_get_u32()?,
                })
            })?,
            pages: take_list(fields, Page::take)?,
            entries: take_list(fields, Entry::take)?,
            spared: if fields.is_empty() { None } else { Some((take_name(fields)?, fields.try_get_i64()?)) },
        };
        let has_order = manifest.epochs.is_sorted_by(|a, b| a.epoch < b.epoch && a.start <= b.start);
        let is_valid = has_order && manifest.log_start >= 0 && is_gapless(manifest.spans());
        is_valid.then_some(manifest).ok_or(FormatError::Malformed)
    }
}

fn is_gapless(mut spans: impl Iterator<Item = Range<Offset>>) -> bool {
    let mut next = None;
    spans.all(|span| span.start >= 0 && !span.is_empty() && next.replace(span.end).is_none_or(|end| end == span.start))
}

fn put_name(name: Name, out: &mut Vec<u8>) {
    out.put_i32(name.epoch);
    out.put_u32(name.counter);
}

fn take_name(fields: &mut &[u8]) -> Result<Name, FormatError> {
    Ok(Name { epoch: fields.try_get_i32()?, counter: fields.try_get_u32()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::Footer;

    fn entry(counter: u32, base: Offset, end: Offset) -> Entry {
        Entry { name: Name { epoch: 1, counter }, base, end, bytes: 70, snapshot_len: 24, ..Entry::default() }
    }

    #[test]
    fn a_manifest_reads_back_unless_a_bit_has_flipped_or_offsets_are_missing() {
        let pages = Page::of(Name { epoch: 1, counter: 2 }, &[entry(1, 3, 5)]).into_iter().collect();
        let epochs = vec![EpochMark { epoch: 1, start: 0, nonce: 9 }];
        let manifest = Manifest { log_start: 4, epochs, pages, entries: vec![entry(3, 5, 9)], ..Manifest::default() };
        let bytes = manifest.encode();
        assert_eq!((bytes.len(), Manifest::decode(&bytes).as_ref()), (166, Ok(&manifest)));
        for at in 0..bytes.len() {
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 4;
            assert_eq!(Manifest::decode(&flipped), Err(FormatError::Checksum));
        }
        let gapped = Manifest { entries: vec![entry(3, 6, 9)], ..manifest };
        assert_eq!(Manifest::decode(&gapped.encode()), Err(FormatError::Malformed));
    }

    #[test]
    fn a_page_shows_only_the_entries_that_count() {
        let entries = [entry(1, 0, 5), entry(2, 5, 9), entry(3, 9, 20), entry(4, 20, 30)];
        let page = Page { base: 5, end: 12, ..Page::of(Name::default(), &entries).unwrap() };
        let cut = Entry { snapshot_len: 0, ..entry(3, 9, 12) };
        assert_eq!(page.decode(&Page::encode(&entries)), Ok(vec![entries[1], cut]));
    }

    #[test]
    fn any_fields_are_refused_or_read_back() {
        bolero::check!().for_each(|fields: &[u8]| {
            if let Ok(manifest) = Manifest::decode(&seal(MANIFEST, |out| out.extend(fields))) {
                assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
            }
            if let Ok(footer) = Footer::decode(&seal(b"MRTF", |out| out.extend(fields))) {
                assert_eq!(Footer::decode(&footer.encode()), Ok(footer));
            }
        });
    }
}
