//! Reads batches by offset (rule B10).

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use millrace_storage::{AbortedTransaction, Slice, Walk, leading_empty};
use millrace_types::{Instant, LeaderEpoch, Offset};

use super::{Miss, Reader, RemoteLog};

/// The most runs of batches without records that one read skips.
const MAX_SKIPS: usize = 256;
/// How long blocks are kept for the next fetch of a consumer that has read only some of their batches.
const PARTLY_READ: Duration = Duration::from_millis(500);

impl Reader {
    /// As [`millrace_storage::LogView::read_committed`], for an offset below the local start. The batches come from
    /// one download. If no remote batch from `from` on has records, the slice is empty and ends at the local start.
    ///
    /// # Errors
    /// The records are not in the cache yet.
    pub fn read(
        &self,
        now: Instant,
        log: &RemoteLog<'_>,
        mut from: Offset,
        upto: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<(Slice, Vec<AbortedTransaction>), Miss> {
        for skips in 0..=MAX_SKIPS {
            let Some(blocks) = self.0.lock().find(now, log, &mut from, |_| false)? else { break };
            let share = self.0.lock().hold(now, log.consumer, &blocks.part)?;
            let part = &blocks.part;
            let mut rest = blocks.batches(from, Some(share));
            let first = Walk::new(&rest).find(|one| one.header.last_offset() >= from);
            let Some(first) = first.filter(|one| one.header.base_offset <= from) else {
                return Err(self.0.lock().reject(now, part, from));
            };
            rest = rest.slice(first.position..);
            let offsets = first.header.base_offset..upto.min(part.id.end).min(log.offsets.end);
            let max_bytes = if at_least_one { max_bytes.max(first.header.size()) } else { max_bytes };
            let Some((slice, epoch)) = take(&rest, &offsets, max_bytes) else { break };
            // Two logs with the same epoch at an offset also agree below it.
            if !log.has_epoch(slice.next - 1, epoch) {
                return Err(self.0.lock().reject(now, part, slice.next - 1));
            }
            // A run of empty batches may be longer than the consumer's limit.
            let skipped = leading_empty(&slice.bytes, from).map(|(_, next)| {
                leading_empty(&rest, from).map_or(next, |(_, further)| further.max(next)).min(offsets.end)
            });
            let skipped = skipped.filter(|next| *next < upto && skips < MAX_SKIPS);
            from = skipped.unwrap_or(slice.next);
            let mut cache = self.0.lock();
            let is_finished = from >= part.id.end.min(log.offsets.end);
            cache.keep(now, part.id, if is_finished { Duration::ZERO } else { PARTLY_READ });
            cache.read_ahead(now, log, part, is_finished);
            if skipped.is_none() {
                cache.stats.hits += 1;
                drop(cache);
                let aborted = blocks.aborted(&(slice.first..slice.next));
                return Ok((slice, aborted));
            }
        }
        Ok((Slice { first: from, next: from, ..Slice::default() }, Vec::new()))
    }
}

impl RemoteLog<'_> {
    /// Whether a batch of `epoch` at `offset` belongs to this log, and not to a history that was given up (rule B7).
    pub(super) fn has_epoch(&self, offset: Offset, epoch: LeaderEpoch) -> bool {
        (self.epoch_at)(offset).is_none_or(|own| own == epoch)
    }
}

/// Returns the first of `batches` that fit into `offsets` and `max_bytes`, and the epoch of the last of them.
fn take(batches: &Bytes, offsets: &Range<Offset>, max_bytes: usize) -> Option<(Slice, LeaderEpoch)> {
    let last =
        Walk::new(batches).take_while(|one| one.end() <= max_bytes && one.header.last_offset() < offsets.end).last()?;
    let bytes = batches.slice(..last.end());
    let next = last.header.last_offset() + 1;
    Some((Slice { bytes, first: offsets.start, next, is_older: true, ..Slice::default() }, last.header.leader_epoch))
}
