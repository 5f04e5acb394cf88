//! One pass of compaction over a log, as a series of short steps for a storage thread.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::{Offset, Timestamp};

use super::filter::Filter;
use super::group::Group;
use super::mapping::{Mapping, Work};
use super::plan::{Backlog, Plan};
use super::reader::Stop;
use crate::cleaner::Ticket;
use crate::producer_state::{list_snapshots, rebuild, replay_start};
use crate::segment::Segment;
use crate::segment_lock::Permit;
use crate::wal::CompactionState;

/// A pass under way. It holds the broker's turn for compaction until it is dropped.
#[derive(Debug)]
pub struct Pass {
    plan: Plan,
    phase: Phase,
    /// The records below this offset are compacted, in files that are durable.
    cleaned: Offset,
    /// Declared last, so that the next pass begins only after this one's memory is freed.
    ticket: Ticket,
}

#[derive(Debug)]
enum Phase {
    Planned,
    Mapping(Box<Mapping>),
    Rewriting(Box<Rewriting>),
}

#[derive(Debug)]
struct Rewriting {
    filter: Filter,
    groups: VecDeque<Vec<Arc<Segment>>>,
    current: Option<Group>,
    /// Whether the files of `current` are complete, so that the next step swaps them.
    is_staged: bool,
}

/// The result of a step, which tells the log's owner how to go on.
#[derive(Debug)]
pub enum PassResult {
    /// Run the next step this long after the start of the previous one, to stay within the byte rate.
    Paused(Box<Pass>, Duration),
    /// New segments are ready. Call [`Log::approve_swap`](crate::Log::approve_swap) before the next step.
    Staged(Box<Pass>),
    /// The pass is over. Call [`Log::end_pass`](crate::Log::end_pass).
    Ended(Box<PassEnd>),
}

/// The outcome of a pass.
#[derive(Debug)]
pub struct PassEnd {
    /// The offset of a batch that failed its verification, and should be checked and repaired.
    pub corrupt_at: Option<Offset>,
    pub(crate) permit: Permit,
    pub(crate) cleaned: Offset,
    /// The work that is left; `None` if the pass did not get through all its segments.
    pub(crate) backlog: Option<Backlog>,
    /// The earliest delete horizon that the pass has seen or set.
    pub(crate) horizon: Option<Timestamp>,
}

enum Progress {
    Working,
    Staged,
    Finished,
}

impl Pass {
    pub(crate) fn new(plan: Plan, ticket: Ticket) -> Box<Self> {
        Box::new(Self { cleaned: plan.dirty.start, plan, phase: Phase::Planned, ticket })
    }

    /// Follows [`crate::Log::set_clock_doubt`], since the clock can jump between two steps.
    pub const fn set_clock_doubt(&mut self, doubt: i64) {
        self.plan.clock_doubt = doubt;
    }

    /// Reads up to about 1 MiB, or swaps the files that are ready. `now` is the wall-clock time. This may block on
    /// disk I/O.
    #[must_use]
    pub fn step(mut self: Box<Self>, now: Timestamp) -> PassResult {
        let mut work = Work::default();
        let progress = if self.plan.permit.is_revoked() { Err(Stop::Late) } else { self.work(now, &mut work) };
        self.ticket.count(|stats| {
            stats.read_bytes += work.read;
            stats.written_bytes += work.written;
        });
        match progress {
            Ok(Progress::Working) => {
                let micros = (work.read + work.written) * 1_000_000 / self.plan.config.bytes_per_second.max(1);
                PassResult::Paused(self, Duration::from_micros(micros))
            }
            Ok(Progress::Staged) => PassResult::Staged(self),
            Ok(Progress::Finished) => PassResult::Ended(Box::new(self.end(None))),
            Err(stop) => PassResult::Ended(Box::new(self.end(Some(stop)))),
        }
    }

    /// Gives the pass up and removes its unfinished files. This may block on disk I/O.
    pub fn abandon(self: Box<Self>) {
        drop(self.end(Some(Stop::Late)));
    }

    /// The state that must be durable before the staged files are swapped. Its purged offset is 0 if they lack no
    /// tombstone or marker. Returns `None` if the log has changed, so that they cannot be swapped.
    pub(crate) fn staged_state(&self) -> Option<CompactionState> {
        let Phase::Rewriting(rewriting) = &self.phase else { return None };
        let Filter { mapped, purged, backlog, .. } = &rewriting.filter;
        let cleaned = self.cleaned;
        let horizon = backlog.horizon;
        let state = CompactionState { cleaned, compared: mapped.end, purged: *purged, horizon, copied: None };
        (!self.plan.permit.is_revoked()).then_some(state)
    }

    /// The offset after the last segment of the pass.
    pub(crate) const fn end_offset(&self) -> Offset {
        self.plan.dirty.end
    }

    fn work(&mut self, now: Timestamp, work: &mut Work) -> Result<Progress, Stop> {
        match &mut self.phase {
            Phase::Planned => {
                let mapping = Box::new(Mapping::new(&self.plan));
                self.ticket.count(|stats| stats.map_bytes = mapping.map.bytes());
                self.phase = Phase::Mapping(mapping);
            }
            Phase::Mapping(mapping) => {
                if mapping.step(&self.plan, work)?
                    && let Phase::Mapping(mapping) = std::mem::replace(&mut self.phase, Phase::Planned)
                {
                    self.phase = Phase::Rewriting(Box::new(Rewriting::new(*mapping, &mut self.plan, now)?));
                }
            }
            Phase::Rewriting(rewriting) => {
                rewriting.filter.now = now;
                return rewriting.step(&mut self.plan, &mut self.cleaned, &self.ticket, work);
            }
        }
        Ok(Progress::Working)
    }

    fn end(mut self: Box<Self>, stop: Option<Stop>) -> PassEnd {
        let partition = self.plan.partition;
        let permit = self.plan.permit.clone();
        let mut end = PassEnd { corrupt_at: None, permit, cleaned: self.cleaned, backlog: None, horizon: None };
        if let Phase::Rewriting(rewriting) = std::mem::replace(&mut self.phase, Phase::Planned) {
            let Rewriting { filter, current, .. } = *rewriting;
            if let Some(group) = current {
                group.swap.discard();
            }
            let has_more = filter.mapped.end < self.plan.dirty.end;
            end.horizon = filter.backlog.horizon;
            end.backlog = (stop.is_none() && !filter.has_skipped).then(|| filter.backlog.with_more(has_more));
        }
        match stop {
            None => tracing::debug!(%partition, cleaned = self.cleaned, "compaction has finished a pass"),
            Some(Stop::Late) => return end,
            // A file can vanish under the pass when the log is truncated or old segments are deleted.
            Some(Stop::Corrupt(offset, _)) if end.permit.is_revoked() || offset < self.plan.view.first_kept() => {
                return end;
            }
            Some(Stop::Corrupt(offset, reason)) => {
                tracing::warn!(%partition, offset, reason, "compaction stops at a batch that it cannot verify");
                end.corrupt_at = Some(offset);
            }
            Some(Stop::Disk(error)) => tracing::warn!(%partition, %error, "compaction has failed; it will be retried"),
        }
        self.ticket.count(|stats| if end.backlog.is_some() { stats.passes += 1 } else { stats.failures += 1 });
        end
    }
}

impl Rewriting {
    fn new(mapping: Mapping, plan: &mut Plan, now: Timestamp) -> Result<Self, Stop> {
        let Mapping { map, mapped, keyless, unreadable, .. } = mapping;
        let partition = plan.partition;
        if keyless > 0 {
            tracing::warn!(%partition, records = keyless, "compaction removes records that have no key");
        }
        if unreadable > 0 {
            tracing::warn!(%partition, batches = unreadable, "compaction keeps batches whose records it cannot parse");
        }
        // The producers are taken as of the end of the pass. The log's own state includes later batches, which an
        // election may still truncate.
        let home = plan.permit.home();
        let end = plan.dirty.end;
        let snapshots = list_snapshots(home)?;
        // Without a snapshot, the replay takes the headers of batches that the mapping has not verified.
        let from = replay_start(home, &plan.segments, end, &snapshots, plan.markers_from)?.1;
        if let Some(offset) = plan.view.first_unreadable(from.max(plan.view.local_start())..end) {
            return Err(Stop::Corrupt(offset, "the producers cannot be replayed".to_owned()));
        }
        let mut producers = rebuild(home, &plan.segments, end, plan.producer_limits, &snapshots, plan.markers_from)?;
        producers.expire(now.saturating_sub(plan.clock_doubt), plan.producer_expiration_ms);
        let groups = plan.take_groups(mapped.end);
        Ok(Self {
            filter: Filter::new(map, mapped, producers.recent_offsets()),
            groups,
            current: None,
            is_staged: false,
        })
    }

    fn step(
        &mut self,
        plan: &mut Plan,
        cleaned: &mut Offset,
        ticket: &Ticket,
        work: &mut Work,
    ) -> Result<Progress, Stop> {
        if self.current.is_none() {
            self.current = Group::new(self.groups.pop_front().unwrap_or_default(), plan)?;
        }
        let Some(mut group) = self.current.take() else { return Ok(Progress::Finished) };
        let end = group.end();
        if std::mem::take(&mut self.is_staged) {
            if !group.swap.commit()? {
                return Err(Stop::Late);
            }
            plan.permit.renew();
            ticket.count(|stats| stats.removed_records += self.filter.removed);
        } else {
            match group.step(&mut self.filter, plan, work) {
                Ok(true) if !group.is_writing => {}
                // Later segments may shrink more, and so free the space that this group needs (compaction K12).
                Err(Stop::Disk(error)) if error.is_full() => {
                    tracing::warn!(partition = %plan.partition, %error, "no space to compact a segment; skipping it");
                    group.swap.discard();
                    self.filter.has_skipped = true;
                }
                result => {
                    self.current = Some(group);
                    self.is_staged = result?;
                    return Ok(if self.is_staged { Progress::Staged } else { Progress::Working });
                }
            }
        }
        self.filter.purged = 0;
        self.filter.removed = 0;
        if !self.filter.has_skipped {
            *cleaned = end.min(self.filter.mapped.end).max(*cleaned);
        }
        Ok(Progress::Working)
    }
}
