//! A file whose newest bytes may be in memory. Only a crash of the process shows the difference.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_types::{Offset, TopicPartition};
use parking_lot::{RwLock, RwLockUpgradableReadGuard as Writing};
use smallvec::SmallVec;

use super::buffers::{Memory, WriteBuffers};
use crate::disk::{CacheStamp, DiskError, File, FileRef, WriteGuarantee};

type Parts<'a> = SmallVec<[&'a [u8]; 3]>;

/// The open file of a segment.
#[derive(Debug)]
pub(crate) struct BufferedFile {
    file: FileRef,
    /// A writer upgrades its lock only after the system call, so no reader waits for the disk.
    buffer: RwLock<Option<Buffer>>,
    is_appended: AtomicBool,
}

/// The bytes from `start` on, which the file lacks. They end before the next multiple of the memory's size.
#[derive(Debug)]
struct Buffer {
    start: u64,
    /// The size of the memory.
    size: usize,
    memory: Arc<RwLock<Memory>>,
    _guarantee: WriteGuarantee,
}

/// Bytes of a buffer, for an entry of the journal. They never change, and count against the budget until this is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Buffered {
    memory: Arc<RwLock<Memory>>,
    range: Range<usize>,
}

impl Buffered {
    /// Adds `next` and returns true, if it follows these bytes in their buffer.
    pub(crate) fn join(&mut self, next: &Self) -> bool {
        let follows = Arc::ptr_eq(&self.memory, &next.memory) && self.range.end == next.range.start;
        if follows {
            self.range.end = next.range.end;
        }
        follows
    }

    pub(crate) fn copy_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.memory.read().bytes[self.range.clone()]);
    }
}

impl Buffer {
    fn new(start: u64, mut memory: Memory, parts: &[&[u8]], guarantee: WriteGuarantee) -> Self {
        for part in parts {
            memory.bytes.extend_from_slice(part);
        }
        Self { start, size: memory.size, memory: Arc::new(RwLock::new(memory)), _guarantee: guarantee }
    }

    fn end(&self) -> u64 {
        self.start + self.memory.read().bytes.len() as u64
    }

    /// Takes the `size` bytes of `parts`, if they have room and the buffer ends at `pos`.
    fn push(&self, pos: u64, parts: &[&[u8]], size: usize) -> Option<Buffered> {
        let mut memory = self.memory.write();
        let len = memory.bytes.len();
        let fits = self.start + len as u64 == pos && (self.start % self.size as u64) as usize + len + size < self.size;
        let pushed = fits.then(|| Buffered { memory: Arc::clone(&self.memory), range: len..len + size })?;
        for part in parts {
            memory.bytes.extend_from_slice(part);
        }
        Some(pushed)
    }
}

/// Splits `parts` after `len` bytes.
fn split<'a>(parts: impl Iterator<Item = &'a [u8]>, mut len: usize) -> (Parts<'a>, Parts<'a>) {
    let halves = |part: &'a [u8]| {
        let halves = part.split_at(len.min(part.len()));
        len -= halves.0.len();
        halves
    };
    parts.map(halves).unzip()
}

impl BufferedFile {
    pub(crate) fn new(file: FileRef) -> Arc<Self> {
        Arc::new(Self { file, buffer: RwLock::default(), is_appended: AtomicBool::new(false) })
    }

    /// As [`File::write_at`], for bytes that follow all earlier ones. They may stay in one of `buffers`. After an error
    /// the buffer is as before. Returns the bytes if the present buffer has taken them all.
    pub(crate) fn append(
        self: &Arc<Self>,
        pos: u64,
        parts: &[&[u8]],
        buffers: &WriteBuffers,
        key: (TopicPartition, Offset),
    ) -> Result<Option<Buffered>, DiskError> {
        let size = parts.iter().map(|part| part.len()).sum::<usize>();
        let held = self.buffer.upgradable_read();
        let end = pos + size as u64;
        self.is_appended.store(true, Ordering::Relaxed);
        if let Some(buffer) = held.as_ref()
            && end <= self.len()
            && let Some(pushed) = buffer.push(pos, parts, size)
        {
            return Ok(Some(pushed));
        }
        if end > self.len() || held.as_ref().is_some_and(|buffer| buffer.end() != pos) {
            drop(held);
            return self.write_at(pos, parts).map(|()| None);
        }
        // Each piece gets new memory, whose size follows the number of buffers.
        let lent = self.file.guarantee_writes().and_then(|guarantee| Some((buffers.lend(key, self, size)?, guarantee)));
        let next = {
            let old = held.as_ref().map(|buffer| (buffer.start, buffer.memory.read()));
            let (from, earlier) = old.as_ref().map_or((pos, &[][..]), |(start, memory)| (*start, &memory.bytes[..]));
            let start = lent.as_ref().map_or(end, |(memory, _)| end - end % memory.size as u64).max(from);
            let (written, kept) = split([earlier].into_iter().chain(parts.iter().copied()), (start - from) as usize);
            if start > from {
                self.file.write_at(from, &written)?;
            }
            lent.map(|(memory, guarantee)| Buffer::new(start, memory, &kept, guarantee))
        };
        *Writing::upgrade(held) = next;
        Ok(None)
    }

    /// Writes the buffer, and frees it. After an error it stays, so a later call can succeed.
    pub(crate) fn write_out(&self) -> Result<(), DiskError> {
        self.write_out_and(|| ())
    }

    /// As [`Self::write_out`], and calls `then` before the next append.
    pub(super) fn write_out_and(&self, then: impl FnOnce()) -> Result<(), DiskError> {
        let held = self.buffer.upgradable_read();
        if let Some(buffer) = &*held {
            self.file.write_at(buffer.start, &[&buffer.memory.read().bytes])?;
        }
        then();
        *Writing::upgrade(held) = None;
        Ok(())
    }

    /// Whether there was an append since the last call.
    pub(super) fn take_appended(&self) -> bool {
        self.is_appended.swap(false, Ordering::Relaxed)
    }

    fn write_out_from(&self, pos: u64) -> Result<(), DiskError> {
        let is_hit = self.buffer.read().as_ref().is_some_and(|buffer| pos < buffer.end());
        if is_hit { self.write_out() } else { Ok(()) }
    }

    /// Copies `range`, although its last bytes are in a buffer that cannot be written.
    fn read_unwritable(&self, range: Range<u64>) -> Result<Bytes, DiskError> {
        let held = self.buffer.read();
        let mut bytes = Vec::from(self.file.copy(range.clone())?);
        if let Some(buffer) = &*held {
            let memory = buffer.memory.read();
            let own = memory.bytes.iter().skip(range.start.saturating_sub(buffer.start) as usize);
            let places = bytes.iter_mut().skip(buffer.start.saturating_sub(range.start) as usize);
            for (place, byte) in places.zip(own) {
                *place = *byte;
            }
        }
        Ok(bytes.into())
    }

    /// The part of `range` before the buffer.
    fn written(&self, range: Range<u64>) -> Range<u64> {
        let end = self.buffer.read().as_ref().map_or(range.end, |buffer| buffer.start.min(range.end));
        range.start.min(end)..end
    }
}

impl File for BufferedFile {
    fn path(&self) -> &Path {
        self.file.path()
    }

    fn len(&self) -> u64 {
        self.file.len()
    }

    fn is_sparse(&self) -> bool {
        self.file.is_sparse()
    }

    fn allocate(&self, len: u64) -> Result<(), DiskError> {
        self.file.allocate(len)
    }

    fn write_at(&self, pos: u64, parts: &[&[u8]]) -> Result<(), DiskError> {
        self.write_out()?;
        self.file.write_at(pos, parts)
    }

    /// A short read that reaches the buffer gets a copy. For a long one, a write is cheaper.
    fn read(&self, pos: u64, len: usize) -> Result<Bytes, DiskError> {
        let end = pos.saturating_add(len as u64);
        let held = self.buffer.read();
        let Some(buffer) = held.as_ref().filter(|buffer| end > buffer.start) else {
            drop(held);
            return self.file.read(pos, len);
        };
        let is_short = end <= buffer.end() && len <= buffer.size;
        let Some(mut copy) = is_short.then(|| buffer.memory.read().another(len)).flatten() else {
            drop(held);
            return self.write_out().map_or_else(|_| self.read_unwritable(pos..end), |()| self.file.read(pos, len));
        };
        let before = buffer.start.saturating_sub(pos) as usize;
        let skipped = pos.saturating_sub(buffer.start) as usize;
        copy.bytes.resize(before, 0);
        copy.bytes.extend_from_slice(&buffer.memory.read().bytes[skipped..skipped + len - before]);
        drop(held);
        if before > 0 {
            copy.bytes[..before].copy_from_slice(&self.file.read(pos, before)?);
        }
        Ok(Bytes::from_owner(copy))
    }

    fn copy(&self, range: Range<u64>) -> Result<Bytes, DiskError> {
        self.write_out_from(range.start)?;
        self.file.copy(range)
    }

    fn zero(&self, range: Range<u64>) -> Result<(), DiskError> {
        self.write_out_from(range.start)?;
        self.file.zero(range)
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        self.write_out_from(len)?;
        self.file.truncate(len)
    }

    #[mutation(FlushWithoutBuffer => self.file.flush())]
    fn flush(&self) -> Result<(), DiskError> {
        self.write_out()?;
        self.file.flush()
    }

    fn allow_closing(&self) {
        self.file.allow_closing();
    }

    fn write_back(&self, range: Range<u64>) {
        let _reported_by_the_flush = self.write_out();
        self.file.write_back(range);
    }

    fn warm(&self, range: Range<u64>) -> Result<(), DiskError> {
        self.file.warm(self.written(range))
    }

    fn is_resident(&self, range: Range<u64>) -> bool {
        self.file.is_resident(self.written(range))
    }

    fn cache_stamp(&self) -> Option<CacheStamp> {
        self.file.cache_stamp()
    }
}
