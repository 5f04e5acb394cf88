//! The last step of a swap: the new segments take the place of the old ones, on disk and for readers.
//!
//! One storage job writes the swap note, renames the files, and shows the readers the new segments. It holds a lock
//! that truncations and deletions take too. A truncation or deletion cancels any swap that began before it. The note is
//! a file in the partition's directory, and not a record of the write-ahead log. So that job can remove the note before
//! it releases the lock. If the disk fails from the writing of the note on, the log is *poisoned*: it acknowledges
//! nothing until it is reopened (R28), which finishes the swap.

use std::sync::Arc;

use millrace_mutation::mutation;

use super::Swap;
use super::note::{Note, staged_path};
use crate::disk::DiskError;
use crate::failure::Activity;
use crate::segment::{Content, FileKind, Segment, SegmentDirectory};

impl Swap {
    pub(crate) const fn home(&self) -> &SegmentDirectory {
        self.permit.home()
    }

    /// Whether the log has changed or was closed, so that this swap can no longer be committed.
    pub(crate) fn is_late(&self) -> bool {
        self.permit.is_revoked()
    }

    /// Durably replaces the old segments by the new ones, and shows the new ones to readers in one step. Bytes that
    /// were read from the old segments stay valid.
    ///
    /// Returns `false` and changes nothing if the log was truncated, closed or changed by another swap since this
    /// one began, or if one of the old segments has been deleted.
    ///
    /// # Errors
    /// The disk fails, or the new batches do not cover all offsets. If files may have been renamed already, the log is
    /// poisoned, and the next recovery finishes the swap. Otherwise the log is unchanged.
    pub fn commit(mut self) -> Result<bool, DiskError> {
        let committed = self.stage().and_then(|()| self.release()).and_then(|()| self.try_commit());
        // After a failure that has poisoned the log, the next recovery may need the new files.
        if !matches!(committed, Ok(true)) && !self.permit.poison.is_set() {
            self.discard();
        }
        committed
    }

    /// Gives the swap up and removes its temporary files.
    pub fn discard(self) {
        let home = self.permit.home();
        for content in self.staged.iter().chain(self.writer.as_ref().map(|writer| writer.content())) {
            for kind in [FileKind::Log, FileKind::Index] {
                if let Err(error) = home.disk.remove_if_there(&staged_path(home, self.id, content.base(), kind)) {
                    tracing::warn!(%error, "cannot remove an unfinished segment; the next start removes it");
                }
            }
        }
    }

    /// A replay of the shared journal would write old batches into the new files (rule F3).
    #[mutation(SwapWithEntries => Ok(()))]
    fn release(&self) -> Result<(), DiskError> {
        self.permit.home().release(self.offsets().end)
    }

    fn try_commit(&self) -> Result<bool, DiskError> {
        let permit = &self.permit;
        let home = self.permit.home();
        if self.written_end() != self.offsets().end {
            return Err(self.invalid(format!("the new segments end at offset {}", self.written_end())));
        }
        let _changing = permit.hold();
        if permit.is_revoked() || !permit.published.holds(&self.replaced) {
            return Ok(false);
        }
        let note =
            Note { id: self.id, offsets: self.offsets(), bases: self.staged.iter().map(Content::base).collect() };
        for base in &note.bases {
            // Recovery takes a missing temporary file for one that was renamed already.
            home.disk.open(&staged_path(home, self.id, *base, FileKind::Log), 0)?;
        }
        let mapped = self.replaced.iter().map(Segment::map_whole).collect::<Result<Vec<_>, _>>()?;
        note.prepare(home)?;
        permit.spend();
        for segment in &self.replaced {
            segment.retire();
        }
        drop(mapped);
        // A pass has a swap for each segment, so a listing here would cost the square of their number. The next start
        // removes a snapshot that is at no segment's base.
        let old_files = self.replaced.iter().flat_map(|segment| FileKind::ALL.map(|kind| (segment.base(), kind)));
        Note::commit(home)
            .and_then(|()| note.carry_out(home, old_files))
            .inspect_err(|error| permit.poison.fail(Activity::Swap, error))?;
        let new: Vec<Arc<Segment>> =
            self.staged.iter().map(|content| Segment::succeeding(home, content.clone(), &self.replaced)).collect();
        permit.published.replace_segments(&self.replaced, &new);
        Ok(true)
    }
}
