//! Adapts the delivery state of a partition to the log of the leader that calls.

use std::time::Duration;

use millrace_types::Offset;

use super::delivery::{Delivery, RecordRun, RecordState};
use super::leader::Leader;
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
        let (epoch, known, now) = (request.leader_epoch, &mut self.leader, rules.now.instant);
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
                let (partition, from) = (request.partition, self.next);
                tracing::warn!(?partition, from, to = end, "a share group goes back, because the log has lost records");
                self.edit(&[end..=Offset::MAX], |_, _| None);
                self.queue.delayed.truncate(end);
                self.next = end;
            }
            let (epochs, nonces) = (newest(&request.epochs), newest(&request.nonces));
            self.replace_leader(Leader { epoch, process, epochs, nonces, ..Leader::default() }, rules);
        }
        if request.log_start > self.start() {
            self.edit(&[0..=request.log_start - 1], |run, _| run.removed(rules));
            self.queue.delayed.remove_below(request.log_start);
            self.pass(request.log_start);
        }
        if let Some(lost) = self.queue.keys.as_ref().and_then(|keys| keys.lost.filter(|at| *at == keys.known_to)) {
            self.edit(&[lost..=lost], |run, _| run.removed(rules));
        }
        self.learn_keys(None, request.log_start);
        Ok(())
    }

    /// Clients do not acknowledge records of a previous leader, and that leader may have died before it sent them. So
    /// its locks end, and their deliveries do not count.
    fn replace_leader(&mut self, leader: Leader, rules: &Rules) {
        if leader.epoch != self.leader.epoch || self.leader.process.is_some() {
            self.take_back(|_| true, |lock| rules.awaits_lost_workers().then(|| rules.hold_until(lock.until)));
        }
        (self.leader, self.has_changed) = (leader, true);
    }
}
