//! Adapts the delivery state of a partition to the log of the leader that calls.

use std::time::Duration;

use super::delivery::{Delivery, RecordRun, RecordState};
use super::leader::Leader;
use super::parked::Awaits;
use super::queue::Rules;
use crate::request::share::PartitionExchange;
use crate::state::SharePosition;

/// The most leader epochs that are stored for a partition.
const MAX_EPOCHS: usize = 8;

/// How long a leader with an older epoch is refused while the newer one is silent. A deposed leader resigns much
/// sooner. So a caller that persists has a log that began again, and the group must not wait for the old one for ever.
const FENCE_PERIOD: Duration = Duration::from_secs(30);

fn newest<T: Copy>(all: &[T]) -> Vec<T> {
    all.iter().skip(all.len().saturating_sub(MAX_EPOCHS)).copied().collect()
}

impl RecordRun {
    /// Finishes records that the log no longer has, unless they await their dead letters or may still run (queues Q7).
    pub(super) fn removed(self, rules: &Rules) -> Option<Self> {
        // No worker runs longer than its lock, and no retry follows this back-off.
        let latest = rules.now.instant.after(rules.settings.lock_duration);
        let hold = match self.hold {
            Some(RecordState::Backoff(until, _)) if until > latest => Some(rules.hold_until(latest)),
            other => other,
        };
        (self.awaits_dead_letter() || (rules.awaits_lost_workers() && self.may_run())).then_some(Self { hold, ..self })
    }
}

impl Delivery {
    /// Adapts the state to the log of the calling leader, which runs in `process`. Returns the position that the caller
    /// is told if it may deliver nothing yet.
    pub(super) fn follow(
        &mut self,
        request: &PartitionExchange,
        process: Option<u64>,
        rules: &Rules,
    ) -> Result<(), SharePosition> {
        let epoch = request.leader_epoch;
        let known = &mut self.leader;
        let now = rules.now.instant;
        if !known.has_replaced(epoch) {
            known.fences_since = None;
        } else if process.is_some() && now < known.fences_since.get_or_insert(now).after(FENCE_PERIOD) {
            return Err(SharePosition::Fenced);
        }
        if process.is_none() {
            // Such a caller cannot send its epochs.
            if epoch > known.epoch {
                self.replace_leader(Leader::of_epoch(epoch), rules);
            }
        } else if (epoch, process) != (known.epoch, known.process) {
            if request.epochs.is_empty() {
                return Err(SharePosition::Unverified);
            }
            let end = known.common_end(epoch, &request.epochs, &request.nonces).max(request.log_start).max(0);
            if end < self.next {
                let partition = request.partition;
                let from = self.next;
                tracing::warn!(?partition, from, to = end, "a share group goes back, because the log has lost records");
                self.truncate(end);
            }
            let epochs = newest(&request.epochs);
            let nonces = newest(&request.nonces);
            self.replace_leader(Leader { epoch, process, epochs, nonces, ..Leader::default() }, rules);
        }
        if request.log_start > self.start() {
            let finished = self.finished();
            if request.log_start > self.queue.log_start {
                let from = std::mem::replace(&mut self.queue.log_start, request.log_start);
                self.finish_parked(&[from..=request.log_start - 1], |job| job.awaits != Awaits::DeadLetter);
                self.queue.parked.remove_surplus(&(0..=request.log_start - 1));
            }
            self.edit(&[0..=request.log_start - 1], |run, _| run.removed(rules));
            self.queue.delayed.remove_below(request.log_start);
            self.pass(request.log_start);
            if self.finished() > finished {
                // The time may be that of a removed job.
                self.queue.lacks_memory = None;
            }
            self.count_lost(finished, rules);
        }
        if let Some(lost) = self.queue.keys.as_ref().and_then(|keys| keys.lost.filter(|at| *at == keys.known_to)) {
            self.edit(&[lost..=lost], |run, _| run.removed(rules));
        }
        self.learn_keys(None, request.log_start);
        Ok(())
    }

    /// Counts the offsets as lost that were finished since their number was `finished`.
    pub(super) fn count_lost(&mut self, finished: i64, rules: &Rules) {
        if rules.settings.is_queue {
            self.queue.lost = self.queue.lost.saturating_add(self.finished() - finished);
        }
    }

    /// Clients do not acknowledge records of a previous leader, and that leader may have died before it sent them. So
    /// its locks end, and their deliveries do not count. In a queue they stay until their workers call the new leader.
    pub(super) fn replace_leader(&mut self, leader: Leader, rules: &Rules) {
        let is_other = leader.epoch != self.leader.epoch || self.leader.process.is_some();
        if is_other && rules.settings.is_queue && (self.leader.epoch != 0 || rules.awaits_lost_workers()) {
            self.locks_mut().filter(|lock| !lock.is_confirmed()).for_each(|lock| lock.response = None);
        } else if is_other {
            self.take_back(|_| true, |lock| rules.awaits_lost_workers().then(|| rules.hold_until(lock.until)));
        }
        self.leader = leader;
        self.has_changed = true;
    }
}
