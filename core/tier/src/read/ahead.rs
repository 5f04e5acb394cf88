//! Downloads blocks before a sequential consumer asks for them (rule B12).
//!
//! Read-ahead begins when a consumer has read two remote blocks in sequence. The amount that is downloaded ahead of the
//! consumer then keeps doubling, up to 64 MiB or a quarter of the cache. It never exceeds what the consumer reads in
//! 5 s. Each GET has up to 4 MiB, with up to 32 MiB in flight. Read-ahead stops while half of the cache is unread or in
//! flight.

use std::time::Duration;

use millrace_types::{Instant, Offset};

use super::RemoteLog;
use super::cache::{Cache, UNREAD};
use super::part::{Level, Part, PartId};

/// The most bytes ahead of one consumer.
const MAX_WINDOW: usize = 64 << 20;
/// The most bytes of a window that have not arrived. The window is larger, so that a slow call delays no later ones.
const MAX_PENDING: usize = 32 << 20;
/// Blocks are joined so that about this many calls are under way. A store charges time and money for each call.
const CALLS: usize = 8;
/// The most parts ahead of one consumer. It limits the calls for small objects.
const MAX_PARTS: usize = 32;

impl Cache {
    /// Queues the parts after the blocks `read`, which a consumer has just read from, perhaps to their end.
    pub(super) fn read_ahead(&mut self, now: Instant, log: &RemoteLog<'_>, read: &Part, is_finished: bool) {
        let id = read.id.log;
        let window = self.window(now, read, is_finished);
        if is_finished {
            self.slots.entry(read.id).and_modify(|slot| slot.finished = Some((now, window)));
        }
        let spare = if window > 0 { self.spare_bytes(now, log.consumer) } else { 0 };
        let mut from = read.id.end;
        let mut left = window;
        let mut spare = spare;
        let mut pending = 0;
        for _ in 0..MAX_PARTS {
            if from >= log.offsets.end || left == 0 {
                return;
            }
            let next = match self.lowest(id, from).map(|slot| (&slot.part, slot.loaded.clone())) {
                None => Some(Part::listing(id, log)),
                Some((part, Some(index))) if part.id.level != Level::Blocks => {
                    let cached = self.after(id, Level::Blocks, from).map_or(Offset::MAX, |slot| slot.part.base);
                    self.keep(now, index.part.id, Duration::ZERO);
                    index.child(from, window.min(MAX_PENDING) / CALLS, cached.min(log.offsets.end))
                }
                Some((part, loaded)) => {
                    pending += loaded.map_or_else(|| part.batch_bytes(), |_| 0);
                    from = part.id.end;
                    left = left.saturating_sub(part.batch_bytes());
                    continue;
                }
            };
            let most = left.min(MAX_PENDING.saturating_sub(pending));
            let fits =
                |next: &Part| next.size() <= spare && (next.id.level != Level::Blocks || next.batch_bytes() <= most);
            let Some(next) = next.filter(fits) else { return };
            from = next.id.end;
            left = left.saturating_sub(next.batch_bytes());
            spare -= next.size();
            pending += next.batch_bytes();
            if self.request(now, log.consumer, next).has_failed {
                return;
            }
        }
    }

    /// The window doubles with each part that is read in sequence. A slow consumer gets only as much as it reads in
    /// half the time for which unread blocks are kept.
    fn window(&self, now: Instant, read: &Part, is_finished: bool) -> usize {
        let previous = self.slots.get(&PartId { end: read.base, ..read.id }).and_then(|slot| slot.finished);
        let Some(((finished, window), slot)) = previous.zip(self.slots.get(&read.id)) else { return 0 };
        if !is_finished {
            return window;
        }
        let taken = now.since(finished.max(slot.since)).as_micros().max(1);
        let readable = read.batch_bytes() as u128 * (UNREAD / 2).as_micros() / taken;
        let limit = MAX_WINDOW.min(self.stats.capacity / 4).min(usize::try_from(readable).unwrap_or(usize::MAX));
        (2 * window.max(read.batch_bytes())).min(limit)
    }
}
