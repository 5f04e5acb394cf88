//! A leader appends batches that keep their own offsets, and fillers for the gaps between them.

use millrace_protocol::{BatchError, BatchHeader, HEADER_LEN};
use millrace_types::{LeaderEpoch, Now, Offset};

use super::Log;
use crate::error::AppendError;
use crate::segment::Walk;

/// The most offsets of a filler, and of a segment.
const MAX_SPAN: Offset = i32::MAX as Offset;
/// The most offsets by which one call fills gaps. Each [`MAX_SPAN`] of them takes a file.
const MAX_FILLED: Offset = 64 * MAX_SPAN;

/// A batch as its new header and its unchanged records.
type Piece<'a> = (BatchHeader, &'a [u8]);

impl Log {
    /// Appends `batches` as the leader of `epoch`, and fillers for all other offsets below `upto`. The caller has
    /// verified the checksums. The log ends below `upto` afterwards if a gap is too large for one call.
    ///
    /// # Errors
    /// See [`AppendError`]. The batches before a failed write stay in the log.
    pub fn append_copied(
        &mut self,
        batches: &[u8],
        upto: Offset,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<(), AppendError> {
        self.check_leads(epoch)?;
        let pieces = pieces(batches, self.log_end(), upto, epoch)?;
        let room = self.ahead.room.clone();
        let _held = room.lock();
        let mut rest = &pieces[..];
        while let Some((first, _)) = rest.first() {
            let (run, later) = rest.split_at(self.count_fitting(rest).max(1));
            let size = run.iter().map(|(header, _)| header.size() as u64).sum();
            self.make_room(first, size, now)?;
            let headers: Vec<_> = run.iter().map(|(header, _)| header.to_bytes()).collect();
            let parts = headers.iter().zip(run).flat_map(|(header, (_, payload))| [&header[..], *payload]);
            self.write(&parts.collect::<Vec<_>>(), size, now)?;
            for (header, payload) in run {
                self.publish_appended(header, payload, now);
            }
            rest = later;
        }
        Ok(())
    }

    /// Tells readers that the batches below `end` are copied, so that any of them may be without records.
    pub fn set_copied_end(&self, end: Offset) {
        self.published.set_copied_end(end);
    }

    /// The number of `pieces` that fit into the active segment.
    fn count_fitting(&self, pieces: &[Piece<'_>]) -> usize {
        let base = self.active.base();
        let mut used = self.active.used();
        let limit = self.config.segment_limit();
        let fits = |(header, _): &&Piece<'_>| {
            used += header.size() as u64;
            used <= limit && header.last_offset() - base <= MAX_SPAN
        };
        pieces.iter().take_while(fits).count()
    }
}

/// Returns the batches and fillers for the offsets `due..upto`.
fn pieces(batches: &[u8], mut due: Offset, upto: Offset, epoch: LeaderEpoch) -> Result<Vec<Piece<'_>>, AppendError> {
    let mut pieces = Vec::new();
    let mut walk = Walk::new(batches).peekable();
    let mut size = 0;
    let reach = due.saturating_add(MAX_FILLED);
    while due < upto.min(reach) {
        let piece = if let Some(one) = walk.next_if(|one| one.header.base_offset <= due) {
            if one.header.base_offset < due || !(0..upto - due).contains(&one.header.last_offset_delta.into()) {
                return Err(AppendError::NotContiguous { offset: one.header.base_offset, log_end: due });
            }
            size = one.end();
            (BatchHeader { leader_epoch: epoch, ..one.header }, &batches[one.position + HEADER_LEN..size])
        } else {
            let end = walk.peek().map_or(upto, |next| next.header.base_offset.min(upto));
            let filler = BatchHeader::filler(&(due..end.min(due.saturating_add(MAX_SPAN))), epoch);
            (BatchHeader::parse(&filler).map_err(BatchError::from)?, &[][..])
        };
        due = piece.0.last_offset() + 1;
        pieces.push(piece);
    }
    // Fillers must not take the place of a batch that is cut off.
    if (due >= upto || walk.peek().is_none()) && size < batches.len() {
        return Err(BatchError::Truncated { size: batches.len(), available: size }.into());
    }
    Ok(pieces)
}
