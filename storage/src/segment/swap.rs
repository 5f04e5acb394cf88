//! Replacing the file of a sealed segment by a repaired one.

use std::path::Path;
use std::sync::Arc;

use millrace_types::Offset;

use super::{Content, FileKind, Segment, file_name, write_whole};
use crate::disk::DiskError;
use crate::index::encode_index_file;

impl Segment {
    /// How often the file was truncated or removed. A repair may replace the file only if this count has not changed
    /// since the repair began.
    pub(crate) fn life(&self) -> u64 {
        *self.life.lock()
    }

    /// Invalidates all repairs begun before this call, and waits for one that is replacing the file right now. Called
    /// when the segment is truncated or removed, so that a repair cannot bring its old records back.
    pub(crate) fn end_life(&self) {
        *self.life.lock() += 1;
    }

    /// Durably replaces this segment's file with the already flushed file at `by`.
    ///
    /// `life` is the result of `Segment::life` from when the repair began. Returns `false` if the segment was truncated
    /// or removed since then. Bytes already read from the old file stay valid; later reads open the new file.
    ///
    /// `content` is the new file's summary and index, if they differ from the old file's. They are written durably to
    /// the index file before the rename. A crash in between is safe: the new index file is also correct for
    /// the readable parts of the old file.
    ///
    /// # Errors
    /// An outer error means that writing the index file or renaming failed, and the old file is still in place. An
    /// inner error means that a directory sync failed: a crash may then leave either file, and other entries in the
    /// directory may not be durable.
    pub(crate) fn replace_file(
        &self,
        by: &Path,
        life: u64,
        content: Option<Content>,
    ) -> Result<Result<bool, DiskError>, DiskError> {
        let _indexing = self.indexing.lock();
        let current = self.life.lock();
        if *current != life {
            return Ok(Ok(false));
        }
        let index_file =
            content.as_ref().and_then(|content| Some(encode_index_file(&content.summary(), content.index()?)));
        if let Some(index) = index_file {
            write_whole(&self.disk, &self.dir, &file_name(self.base, FileKind::Index), &index)?;
            if let Err(error) = self.disk.sync_dir(&self.dir) {
                return Ok(Err(error));
            }
        }
        self.disk.rename(by, &self.path)?;
        self.slot.lock().take();
        let synced = self.disk.sync_dir(&self.dir);
        drop(current);
        if let Some(new) = content {
            let mut content = self.content().write();
            if self.life() == life {
                *content = new;
            }
        }
        Ok(synced.map(|()| true))
    }

    /// Position and base offset of the first indexed batch after `position`; `end` if there is none.
    pub(crate) fn resume_behind(&self, position: u64, end: (u64, Offset)) -> (u64, Offset) {
        let content = self.content().read();
        let entry = content.index().and_then(|index| index.above_position(position));
        entry.map_or(end, |entry| (u64::from(entry.position), self.base() + i64::from(entry.relative)))
    }

    /// Position and base offset of the last indexed batch that begins at or below `offset`.
    pub(crate) fn floor_of(self: &Arc<Self>, offset: Offset) -> (u64, Offset) {
        let content = self.content().read();
        let entry = content.index().map(|index| index.floor_offset(self.relative(offset)));
        entry.map_or_else(
            || (0, self.base()),
            |entry| (u64::from(entry.position), self.base() + i64::from(entry.relative)),
        )
    }
}
