//! Finds the blocks of an offset, beginning at the lowest part that the cache has.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::{Instant, Offset};

use super::cache::{Cache, Slot};
use super::part::{Level, Loaded, LogId, Part, PartId, ResponseShare};
use super::{Miss, RemoteLog};

/// How often a waiting request tries again. No event reports that a response has released its room.
const POLL: Duration = Duration::from_millis(100);
/// The shortest time between two readings of a manifest that does not fit the log.
const RELOAD: Duration = Duration::from_secs(1);

impl Cache {
    /// Returns the lowest slot that covers `offset`.
    pub(super) fn lowest(&self, log: LogId, offset: Offset) -> Option<&Slot> {
        let levels = [Level::Blocks, Level::Footer, Level::Page, Level::Manifest, Level::Listing];
        levels.into_iter().find_map(|level| self.after(log, level, offset).filter(|slot| slot.part.base <= offset))
    }

    /// Returns the blocks that cover `from`, or queues the next download on the way to them. `from` moves past each
    /// part that `skips` accepts. Returns `None` once it has reached the local start.
    pub(super) fn find(
        &mut self,
        now: Instant,
        log: &RemoteLog<'_>,
        from: &mut Offset,
        mut skips: impl FnMut(&Part) -> bool,
    ) -> Result<Option<Arc<Loaded>>, Miss> {
        let id = LogId::of(log);
        let consumer = log.consumer;
        self.shares.note_read(consumer, log.owner, now);
        'parts: while *from < log.offsets.end {
            let Some(slot) = self.lowest(id, *from) else {
                return Err(self.request(now, consumer, Part::listing(id, log)));
            };
            let part = Arc::clone(&slot.part);
            let since = slot.since;
            if skips(&part) {
                *from = part.id.end;
                continue;
            }
            let Some(loaded) = slot.loaded.clone() else {
                self.slots.entry(part.id).and_modify(|slot| {
                    slot.since = now;
                    slot.consumer = consumer;
                });
                self.release_skipped(now, consumer, part.id);
                return Err(miss(now, Some(part.id), self.next_attempt(&part).is_some()));
            };
            if part.id.level == Level::Blocks {
                return Ok(Some(loaded));
            }
            self.keep(now, part.id, Duration::ZERO);
            let first = *from;
            while *from < log.offsets.end
                && let Some(child) = loaded.child(*from, 0, 0)
            {
                match (skips(&child), *from == first) {
                    (true, _) => *from = child.id.end,
                    (false, true) => {
                        self.release_skipped(now, consumer, child.id);
                        return Err(self.request(now, consumer, child));
                    }
                    // The cache may have a lower part at the new offset.
                    (false, false) => continue 'parts,
                }
            }
            if *from == first && now.since(since) >= RELOAD {
                self.forget(id, Level::Footer);
            } else if *from == first {
                self.report(now, &part, &format!("it lists no records at offset {from}"));
                return Err(Miss { awaited: None, retry: since.after(RELOAD), has_failed: true });
            }
        }
        Ok(None)
    }

    /// Counts the blocks `part` for a response to `consumer`. It must wait if its owner's responses hold too much.
    pub(super) fn hold(&mut self, now: Instant, consumer: u64, part: &Part) -> Result<ResponseShare, Miss> {
        let later = miss(now, None, false);
        let (slot, account) = self.slots.get_mut(&part.id).zip(self.shares.account(consumer)).ok_or(later)?;
        let charge = match slot.charge.upgrade() {
            Some(charge) => charge,
            None if self.shares.has_room(consumer, part.size()) => Arc::new(account.charge(part.size())),
            None => {
                drop(account.refuse());
                return Err(later);
            }
        };
        slot.charge = Arc::downgrade(&charge);
        Ok(ResponseShare { _consumer: self.shares.hold(consumer, part.size()).ok_or(later)?, _owner: charge })
    }

    /// Queues the download of `part`, unless it pauses after a failure.
    pub(super) fn request(&mut self, now: Instant, consumer: u64, part: Part) -> Miss {
        let next_attempt = self.next_attempt(&part);
        if let Some(retry) = next_attempt.filter(|at| *at > now) {
            return Miss { awaited: None, retry, has_failed: true };
        }
        if part.size() > self.stats.capacity {
            self.pause(now, &part);
            self.report(now, &part, &format!("the read needs {} bytes; raise remote.cache.bytes", part.size()));
            return miss(now, None, true);
        }
        miss(now, self.enqueue(now, consumer, part), next_attempt.is_some())
    }

    /// Drops all parts of a log because the blocks of `part` are not the log's (rule B7).
    pub(super) fn reject(&mut self, now: Instant, part: &Part, offset: Offset) -> Miss {
        self.forget(part.id.log, Level::Blocks);
        self.pause(now.after(RELOAD), part);
        self.report(now, part, &format!("its batch at offset {offset} is missing or has another epoch than the log"));
        miss(now, None, false)
    }
}

fn miss(now: Instant, awaited: Option<PartId>, has_failed: bool) -> Miss {
    Miss { awaited, retry: now.after(POLL), has_failed }
}
