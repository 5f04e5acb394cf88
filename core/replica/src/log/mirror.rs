//! The appends of a mirror's leader (rules E2, E3, E11).

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_storage::AppendError;
use millrace_types::{LeaderEpoch, Now, Offset, ProducerId};

use super::LogWriter;
use crate::call::SourceBatches;

impl LogWriter {
    /// Appends a range of the source's log.
    pub(crate) fn append_copied(
        &mut self,
        copy: &SourceBatches,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<(), AppendError> {
        let aborted = match self.lost_markers_end(copy) {
            Some(end) => self.log.abort_open(copy.at, end, &[], epoch, now),
            None => Ok(()),
        };
        let appended = aborted.and_then(|()| self.log.append_copied(&copy.batches, copy.upto, epoch, now));
        self.note_append(appended, now)
    }

    /// Appends a filler of `count` offsets.
    pub(crate) fn append_filler(&mut self, count: Offset, epoch: LeaderEpoch, now: Now) -> Result<(), AppendError> {
        let appended = self.log.append_copied(&[], self.log.log_end() + count, epoch, now);
        self.note_append(appended, now)
    }

    /// If transactions are open, and the source has deleted the offsets after our end: returns the end of these
    /// offsets. They may have had the markers, so abort markers take their place.
    pub(crate) fn lost_markers_end(&self, copy: &SourceBatches) -> Option<Offset> {
        let first = BatchHeader::parse(&copy.batches).map_or(copy.upto, |header| header.base_offset);
        Some(first.min(copy.source_start)).filter(|end| *end > copy.at && self.view.log.has_open_transactions())
    }

    /// Prepares the log for writes at or above `cut`. If a recovery has given up records below the cut, fillers take
    /// their offsets, which the source and its consumers have used. The call must be repeated until they are all there.
    pub(crate) fn close_mirror(&mut self, cut: Offset, epoch: LeaderEpoch, now: Now) -> Result<(), AppendError> {
        let mut closed = self.log.append_copied(&[], cut, epoch, now);
        if closed.is_ok() && self.log.log_end() >= cut {
            closed = self.abort_below(cut, epoch, now);
        }
        self.note_append(closed, now)
    }

    #[mutation(PromoteOpenTransaction => Ok(()))]
    fn abort_below(&mut self, cut: Offset, epoch: LeaderEpoch, now: Now) -> Result<(), AppendError> {
        let carried = self.carried();
        self.log.abort_open(cut, Offset::MAX, &carried, epoch, now)
    }

    #[mutation(AbortCarriedTransaction => Arc::default())]
    fn carried(&self) -> Arc<[ProducerId]> {
        self.log.config().carried.clone().unwrap_or_default()
    }

    /// Whether transactions are open at `cut`, and this broker's metadata have yet to say which are carried (rule E17).
    pub(crate) fn awaits_order(&self, cut: Offset) -> bool {
        self.log.config().carried.is_none()
            && self.view.log.open_transactions().iter().any(|open| open.first_offset < cut)
    }
}
