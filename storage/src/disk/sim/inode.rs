//! One simulated file: its contents in the page cache and on the disk, and the difference between the two.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::random::Random;

pub(super) const PAGE: u64 = 4096;
const SECTOR: usize = 512;
type Page = Box<[u8; PAGE as usize]>;
/// Contents by page number. A missing page is all zeros.
type Pages = BTreeMap<u64, Page>;

/// Invariant: a clean page differs between `cache` and `disk` only if a failed flush did not write it, or if a length
/// change in `lengths` has not reached the disk yet.
#[derive(Debug, Clone, Default)]
pub(super) struct Inode {
    len: u64,
    cache: Pages,
    disk_len: u64,
    disk: Pages,
    dirty: BTreeSet<u64>,
    /// The file's length changes since the last successful flush, oldest first. As on a journalling filesystem, a power
    /// loss keeps only a prefix of this list.
    lengths: Vec<u64>,
    /// Whether the kernel failed to write back this file. The next flush of the file reports that error, once.
    unreported: bool,
    /// Link count: the number of directory entries for this file that processes can see.
    pub(super) links: u32,
    /// Number of open handles.
    pub(super) open: u32,
}

/// Truncates `pages` to `len` and zeroes the rest of the last page. Returns whether that page has changed.
fn truncate(pages: &mut Pages, len: u64) -> bool {
    pages.split_off(&len.div_ceil(PAGE));
    let within = (len % PAGE) as usize;
    match pages.get_mut(&(len / PAGE)) {
        Some(page) if within > 0 && page[within..].iter().any(|byte| *byte != 0) => {
            page[within..].fill(0);
            true
        }
        _ => false,
    }
}

fn blank() -> Page {
    Box::new([0; PAGE as usize])
}

impl Inode {
    /// Creates an inode of `len` zero bytes, with one link and one open handle.
    pub(super) fn new(len: u64) -> Self {
        Self { len, lengths: vec![len], links: 1, open: 1, ..Self::default() }
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Disk space used by the file, in bytes: its length rounded up to whole pages.
    pub(super) fn allocated(&self) -> u64 {
        self.len.next_multiple_of(PAGE)
    }

    pub(super) fn has_dirty(&self) -> bool {
        !self.dirty.is_empty() || !self.lengths.is_empty()
    }

    pub(super) fn set_len(&mut self, len: u64) {
        if len < self.len {
            if truncate(&mut self.cache, len) {
                self.dirty.insert(len / PAGE);
            }
            self.dirty.split_off(&len.div_ceil(PAGE));
        }
        self.len = len;
        self.lengths.push(len);
    }

    /// Writes `bytes` to the page cache at `pos`. The range must lie within the file.
    pub(super) fn write(&mut self, mut pos: u64, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let within = (pos % PAGE) as usize;
            let len = bytes.len().min(PAGE as usize - within);
            let page = self.cache.entry(pos / PAGE).or_insert_with(blank);
            page[within..within + len].copy_from_slice(&bytes[..len]);
            self.dirty.insert(pos / PAGE);
            pos += len as u64;
            bytes = &bytes[len..];
        }
    }

    /// Zeroes `range`. Pages that are absent from both the cache and the disk are already zero and are not marked
    /// dirty.
    pub(super) fn zero(&mut self, range: Range<u64>) {
        let pages = range.start / PAGE..range.end.div_ceil(PAGE);
        let mut touched: BTreeSet<u64> = self.disk.range(pages.clone()).map(|(number, _)| *number).collect();
        touched.extend(self.cache.range(pages).map(|(number, _)| *number));
        for number in touched {
            let start = range.start.max(number * PAGE) - number * PAGE;
            let end = range.end.min((number + 1) * PAGE) - number * PAGE;
            if start == 0 && end == PAGE {
                self.cache.remove(&number);
            } else if let Some(page) = self.cache.get_mut(&number) {
                page[start as usize..end as usize].fill(0);
            }
            self.dirty.insert(number);
        }
    }

    pub(super) fn read(&self, mut pos: u64, len: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(len);
        while bytes.len() < len {
            let within = (pos % PAGE) as usize;
            let part = (len - bytes.len()).min(PAGE as usize - within);
            match self.cache.get(&(pos / PAGE)) {
                Some(page) => bytes.extend_from_slice(&page[within..within + part]),
                None => bytes.resize(bytes.len() + part, 0),
            }
            pos += part as u64;
        }
        bytes
    }

    /// Flips a bit on the disk and in the page cache.
    pub(super) fn flip(&mut self, pos: u64, bit: u8) {
        for pages in [&mut self.cache, &mut self.disk] {
            pages.entry(pos / PAGE).or_insert_with(blank)[(pos % PAGE) as usize] ^= 1 << (bit % 8);
        }
    }

    fn apply_length(&mut self, len: u64) {
        if len < self.disk_len {
            truncate(&mut self.disk, len);
        }
        self.disk_len = len;
    }

    fn write_back(&mut self, number: u64) {
        match self.cache.get(&number) {
            Some(page) => self.disk.insert(number, page.clone()),
            None => self.disk.remove(&number),
        };
    }

    /// Simulates the kernel's write-back of one random dirty page. Pending length changes are persisted first, since
    /// they decide whether the page lies inside the file on the disk.
    pub(super) fn write_back_one(&mut self, random: &mut Random) {
        for len in std::mem::take(&mut self.lengths) {
            self.apply_length(len);
        }
        let chosen = random.below(self.dirty.len());
        if let Some(number) = self.dirty.iter().copied().nth(chosen) {
            self.dirty.remove(&number);
            self.write_back(number);
        }
    }

    /// Drops the clean pages from the cache, so that reads show what the disk has. Pending length changes are persisted
    /// first, as for a write-back.
    pub(super) fn evict(&mut self) {
        for len in std::mem::take(&mut self.lengths) {
            self.apply_length(len);
        }
        self.cache.retain(|number, _| self.dirty.contains(number));
        let clean = self.disk.iter().filter(|(number, _)| !self.dirty.contains(number));
        self.cache.extend(clean.map(|(number, page)| (*number, page.clone())));
    }

    /// Records a write-back error, which the next flush of the file reports.
    pub(super) fn keep_error(&mut self) {
        self.unreported = true;
    }

    /// Clears the pending write-back error and returns whether there was one.
    pub(super) fn take_error(&mut self) -> bool {
        std::mem::take(&mut self.unreported)
    }

    pub(super) fn flush(&mut self) {
        for len in std::mem::take(&mut self.lengths) {
            self.apply_length(len);
        }
        for number in std::mem::take(&mut self.dirty) {
            self.write_back(number);
        }
    }

    /// Simulates a failed flush: only some length changes and pages reach the disk. The other pages are never retried.
    /// The other length changes stay in the filesystem's journal until a later flush.
    pub(super) fn fail_flush(&mut self, random: &mut Random) {
        let mut lengths = std::mem::take(&mut self.lengths);
        self.lengths = lengths.split_off(random.below(lengths.len() + 1));
        for len in lengths {
            self.apply_length(len);
        }
        for number in std::mem::take(&mut self.dirty) {
            if random.chance(50) {
                self.write_back(number);
            }
        }
    }

    /// Simulates a power loss. A prefix of the pending length changes survives. Each dirty page, or each sector of a
    /// torn page, survives with a probability of `keep` percent.
    pub(super) fn lose_power(&mut self, keep: u8, random: &mut Random) {
        let lengths = std::mem::take(&mut self.lengths);
        let kept = if keep == 100 { lengths.len() } else { random.below(lengths.len() + 1) };
        for len in lengths.into_iter().take(kept) {
            self.apply_length(len);
        }
        for number in std::mem::take(&mut self.dirty) {
            if random.chance(25) {
                self.tear(number, keep, random);
            } else if random.chance(keep) {
                self.write_back(number);
            }
        }
        truncate(&mut self.disk, self.disk_len);
        self.cache = self.disk.clone();
        self.len = self.disk_len;
        // A pending write-back error does not survive a reboot.
        self.take_error();
    }

    fn tear(&mut self, number: u64, keep: u8, random: &mut Random) {
        let cached = self.cache.get(&number).cloned().unwrap_or_else(blank);
        let page = self.disk.entry(number).or_insert_with(blank);
        for at in (0..PAGE as usize).step_by(SECTOR) {
            if random.chance(keep) {
                page[at..at + SECTOR].copy_from_slice(&cached[at..at + SECTOR]);
            }
        }
    }
}
