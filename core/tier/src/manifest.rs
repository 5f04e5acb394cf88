//! The manifest, which says which objects form a partition's log in the store (rule B5).
//!
//! To keep a manifest small, each run of 1,024 entries moves into a *page*, an immutable object to which the manifest
//! refers.
//!
//! The manifest also records the range of *unexplained* objects, which may be the last copy of lost records (rule B7).
//! If a new leader finds no manifest at all, it records all objects of earlier leaders as unexplained.
//!
//! If a log starts at offset 0 but has none of the records that its manifest lists, the whole log was lost. The leader
//! marks this case by letting the range of unexplained objects begin at the name (epoch 0, counter 1). No leader ever
//! has epoch 0, so no real object has that name (B2), and no ordinary range begins with it. Each later leader sees that
//! mark, and reports the loss in the health report for as long as its sweeps of the store (B14) find objects in the
//! range.

use std::ops::Range;

use bytes::Bytes;
use millrace_types::generation_of;
use millrace_types::{BrokerId, LeaderEpoch, Offset, Timestamp, fields};

use crate::name::Name;
use crate::wire::{FormatError, Stored, open, seal};

const MANIFEST: &[u8; 4] = b"MRTM";
const PAGE: &[u8; 4] = b"MRTP";

/// The most ranges of unexplained names. Beyond that, the oldest two become one.
const MAX_UNEXPLAINED: usize = 16;

/// Begins the unexplained range of a log that has lost all uploaded records. No leader has epoch 0, so no object has it.
pub(crate) const ALL_LOST: Name = Name { epoch: 0, counter: 1 };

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

    /// The time from which the object expires.
    pub(crate) const fn newest(&self) -> Timestamp {
        if self.max_timestamp < 0 { self.stored_at } else { self.max_timestamp }
    }

    /// The entry without the offsets from `end` on.
    #[must_use]
    pub const fn cut(self, end: Offset) -> Self {
        if end < self.end { Self { end, snapshot_len: 0, ..self } } else { self }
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
        seal(PAGE, |out| _ = out.list(entries))
    }

    /// Reads the page, and returns the entries that count.
    ///
    /// # Errors
    /// See [`FormatError`].
    pub fn decode(&self, bytes: &[u8]) -> Result<Vec<Entry>, FormatError> {
        let entries = self.counting(&open(PAGE, bytes)?.get::<Vec<Entry>>("entries")?);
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

/// A manifest that a restore point names. Sweeps spare it and its objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Anchor {
    /// The name of that manifest.
    pub name: Name,
    /// The objects from this name up to the manifest's stay, even if their records have expired.
    pub first: Option<Name>,
    /// The offset in the object `first`. It is 0, unless an earlier release has taken the point.
    pub needed: Offset,
    /// The log start offset of that manifest.
    pub log_start: Offset,
    /// Its end.
    pub end: Offset,
    /// Its [`Manifest::copied_at`].
    pub copied_at: Timestamp,
    /// The broker that has asked for it.
    pub taker: BrokerId,
}

impl Anchor {
    fn spares(&self, object: Name) -> bool {
        self.first.is_some_and(|first| (first..self.name).contains(&object))
    }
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
    /// Earlier releases spare all names up to that of a manifest which they have cut, until this time.
    pub spared: Option<(Name, Timestamp)>,
    /// The ranges of names, with both ends, in which an unlisted object may have records that the log lacks (rule B7).
    pub unexplained: Vec<(Name, Name)>,
    /// The manifests of restore points, oldest first (rule B20).
    pub anchors: Vec<Anchor>,
    /// Only in the pinned manifest of a restore point: the transactions that are open at the end begin here or later.
    /// They are aborted, so the footers from here on may be wrong.
    pub undecided: Option<Offset>,
}

impl Manifest {
    /// A manifest without records, which spares the same names as this one.
    pub(crate) fn emptied(&self) -> Self {
        let unexplained = self.unexplained.clone();
        let anchors = self.anchors.clone();
        Self { spared: self.spared, unexplained, anchors, ..Self::default() }
    }

    /// Lets the unlisted objects from `first` to `last` stay until an operator deletes them.
    pub(crate) fn leave_unexplained(&mut self, first: Name, last: Name) {
        self.unexplained.push((first, last));
        if self.unexplained.len() > MAX_UNEXPLAINED {
            let (first, last) = self.unexplained.remove(0);
            self.unexplained[0] = (first.min(self.unexplained[0].0), last.max(self.unexplained[0].1));
        }
    }

    /// Whether an unlisted object of this name may have records that the log lacks.
    #[must_use]
    pub fn is_unexplained(&self, name: Name) -> bool {
        !name.is_claim() && self.unexplained.iter().any(|(first, last)| (*first..=*last).contains(&name))
    }

    /// Whether an unlisted object of this name is from before the loss of all uploaded records.
    pub(crate) fn is_of_lost_log(&self, name: Name) -> bool {
        self.unexplained.iter().any(|(first, last)| *first == ALL_LOST && name <= *last)
    }

    /// Whether a restore point needs the manifest `name`, or else the object `name`.
    #[must_use]
    pub fn is_anchored(&self, name: Name, is_manifest: bool) -> bool {
        self.anchors.iter().any(|anchor| if is_manifest { anchor.name == name } else { anchor.spares(name) })
    }

    /// Whether a restore point may list the object `name`, which the listed object `successor` has replaced. The later
    /// points of the same cluster list the successor instead.
    pub(crate) fn is_anchored_before(&self, name: Name, successor: Name) -> bool {
        let is_later = |anchor: &Anchor| {
            successor < anchor.name && generation_of(successor.epoch) == generation_of(anchor.name.epoch)
        };
        self.anchors.iter().any(|anchor| anchor.spares(name) && !is_later(anchor))
    }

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
            out.put(&self.log_start).put(&self.copied_at).put(&self.compared).put(&self.purged);
            out.put(&self.epochs).put(&self.pages).put(&self.entries);
            if self.unexplained.is_empty() && self.anchors.is_empty() && self.undecided.is_none() {
                out.all(&self.spared);
            } else {
                // Earlier releases stop reading after the first of these.
                out.put(&self.spared.unwrap_or_default()).put(&self.unexplained).put(&self.anchors);
                out.put(&self.undecided);
            }
        })
    }

    /// Reads a manifest.
    ///
    /// # Errors
    /// See [`FormatError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let from = &mut open(MANIFEST, bytes)?;
        let mut manifest = Self {
            log_start: from.get("log_start")?,
            copied_at: from.get("copied_at")?,
            compared: from.get("compared")?,
            purged: from.get("purged")?,
            epochs: from.get("epochs")?,
            pages: from.get("pages")?,
            entries: from.get("entries")?,
            spared: from.when(!from.rest().is_empty(), "spared")?.filter(|spared| *spared != Default::default()),
            ..Self::default()
        };
        if !from.rest().is_empty() {
            (manifest.unexplained, (manifest.anchors, manifest.undecided)) = from.get("spared names")?;
        }
        let has_order = manifest.epochs.is_sorted_by(|a, b| a.epoch < b.epoch && a.start <= b.start);
        let is_valid = has_order && manifest.log_start >= 0 && is_gapless(manifest.spans());
        is_valid.then_some(manifest).ok_or(FormatError::Malformed)
    }
}

fn is_gapless(mut spans: impl Iterator<Item = Range<Offset>>) -> bool {
    let mut next = None;
    spans.all(|span| span.start >= 0 && !span.is_empty() && next.replace(span.end).is_none_or(|end| end == span.start))
}

fields!(Stored, Name { epoch, counter }, EpochMark { epoch, start, nonce });
fields!(Stored, Entry { name, base, end, max_timestamp, stored_at, bytes, footer_len, snapshot_len });
fields!(Stored, Anchor { name, first, needed, log_start, end, copied_at, taker });
fields!(Stored, Page { name, base, end, max_timestamp, bytes, objects });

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
            if let Ok(manifest) = Manifest::decode(&seal(MANIFEST, |out| out.0.extend(fields))) {
                assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
            }
            if let Ok(footer) = Footer::decode(&seal(b"MRTF", |out| out.0.extend(fields))) {
                assert_eq!(Footer::decode(&footer.encode()), Ok(footer));
            }
        });
    }

    #[test]
    fn the_format_is_that_of_earlier_releases() {
        let name = Name { epoch: 1, counter: 2 };
        let old = Entry { max_timestamp: 6, stored_at: 7, ..entry(4, 3, 5) };
        let page = Page::of(name, &[old]).unwrap();
        let epochs = vec![EpochMark { epoch: 1, start: 2, nonce: 9 }];
        let pages = vec![page];
        let entries = vec![entry(3, 5, 9)];
        let spared = Some((name, 8));
        let first = Manifest { log_start: 4, copied_at: 5, compared: 6, purged: 7, ..Manifest::default() };
        let manifest = Manifest { epochs, pages, entries, spared, ..first };
        let blocks = vec![crate::object::Block { base: 1, position: 2, len: 3, max_timestamp: 4, checksum: 5 }];
        let aborted = vec![millrace_storage::AbortedTransaction { producer_id: 6, first_offset: 7, marker_offset: 8 }];
        let unsealed = |bytes: Bytes| bytes.slice(..bytes.len() - 4);
        let samples = [manifest.encode(), Page::encode(&[old]), Footer { blocks, aborted }.encode()].map(unsealed);
        let recode = |bytes: &[u8]| {
            let bytes = &[bytes, &millrace_protocol::crc32c(bytes).to_be_bytes()].concat();
            let read = Manifest::decode(bytes).map(|manifest| manifest.encode());
            let read = read.or_else(|_| page.decode(bytes).map(|entries| Page::encode(&entries)));
            read.or_else(|_| Footer::decode(bytes).map(|footer| footer.encode())).ok().map(unsealed)
        };
        assert_eq!(millrace_types::field::fingerprint(samples, recode), 0xe969_cfa6_0fab_4b8f);
    }
}
