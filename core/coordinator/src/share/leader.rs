//! Follows a partition from one leader's log to the next.
//!
//! A new leader's log can lack records that the group has read: after a forced configuration, an unclean recovery, a
//! power loss without flushes, or the loss of the only replica's disk. New records then get offsets that the group has
//! finished with. The length of the log does not show this, because it may have grown again. The leader epochs do, as
//! for other consumers (KIP-320).

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, LeaderEpoch, Offset};

use super::delivery::Delivery;
use crate::request::share::PartitionExchange;
use crate::state::SharePosition;

/// The most leader epochs that are stored for a partition.
const MAX_EPOCHS: usize = 8;

/// How long a leader with an older epoch is refused while the newer one is silent. A deposed leader resigns much
/// sooner. So a caller that persists has a log that began again, and the group must not wait for the old one for ever.
const FENCE: Duration = Duration::from_secs(30);

/// The leader that has called last.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Leader {
    /// 0 if no leader is known.
    pub(super) epoch: LeaderEpoch,
    /// The leader's process. Only one process leads in an epoch, unless a lost log has used that epoch before.
    pub(super) process: Option<u64>,
    /// The last epochs of the leader's log, with their first offsets.
    pub(super) epochs: Vec<(LeaderEpoch, Offset)>,
    /// The time of the first call with an older epoch since this leader's last call. It is not stored.
    pub(super) fences_since: Option<Instant>,
    /// The metadata epoch of the import that has set the start offset. It ends with the first fetch here (rule E10).
    pub(super) imported_in: Option<u64>,
}

/// The first offset of the oldest epoch above `epoch`.
fn start_above(epochs: &[(LeaderEpoch, Offset)], epoch: LeaderEpoch) -> Offset {
    epochs.iter().find(|(other, _)| *other > epoch).map_or(Offset::MAX, |(_, start)| *start)
}

impl Leader {
    pub(super) fn of_epoch(epoch: LeaderEpoch) -> Self {
        Self { epoch, ..Self::default() }
    }

    /// Whether a caller with this `epoch` has been replaced (share groups D9). Its log may have other records at the
    /// same offsets.
    #[mutation(ServeDeposedLeader => false)]
    pub(super) fn has_replaced(&self, epoch: LeaderEpoch) -> bool {
        epoch < self.epoch
    }

    /// Whether another process with this `epoch` shows that the partition uses epochs for a second time.
    fn is_reused_by(&self, epoch: LeaderEpoch) -> bool {
        epoch < self.epoch || (epoch == self.epoch && self.process.is_some())
    }

    /// Returns the offset up to which the log of another leader has the same records (share groups D8). Two logs are
    /// equal up to the earlier end of their last common epoch.
    #[mutation(KeepPositionAfterLoss => Offset::MAX)]
    fn common_end(&self, epoch: LeaderEpoch, theirs: &[(LeaderEpoch, Offset)]) -> Offset {
        if self.epoch == 0 {
            return Offset::MAX;
        }
        let is_forgotten = |other| self.epochs.first().is_none_or(|(oldest, _)| other < *oldest);
        let is_own = |other: &LeaderEpoch| {
            *other <= self.epoch && (is_forgotten(*other) || self.epochs.iter().any(|(own, _)| own == other))
        };
        let end = match theirs.iter().rev().map(|(other, _)| *other).find(is_own) {
            Some(common) => start_above(theirs, common).min(start_above(&self.epochs, common)),
            None => start_above(theirs, self.epoch),
        };
        if self.is_reused_by(epoch) { end.min(start_above(theirs, epoch.saturating_sub(1))) } else { end }
    }
}

impl Delivery {
    /// Adapts the state to the log of the calling leader, which runs in `process`. Returns the position that the caller
    /// is told if it may deliver nothing yet.
    pub(super) fn follow(
        &mut self,
        request: &PartitionExchange,
        process: Option<u64>,
        now: Instant,
    ) -> Result<(), SharePosition> {
        let (epoch, known) = (request.leader_epoch, &mut self.leader);
        if !known.has_replaced(epoch) {
            known.fences_since = None;
        } else if process.is_some() && now < known.fences_since.get_or_insert(now).after(FENCE) {
            return Err(SharePosition::Fenced);
        }
        if process.is_none() {
            // Such a caller cannot send its epochs.
            if epoch > known.epoch {
                self.replace_leader(Leader::of_epoch(epoch));
            }
        } else if (epoch, process) != (known.epoch, known.process) {
            if request.epochs.is_empty() {
                return Err(SharePosition::Unverified);
            }
            let end = known.common_end(epoch, &request.epochs).max(request.log_start).max(0);
            if end < self.next {
                let (partition, from) = (request.partition, self.next);
                tracing::warn!(?partition, from, to = end, "a share group goes back, because the log has lost records");
                self.edit(&[end..=Offset::MAX], |_, _| None);
                self.next = end;
            }
            let epochs = request.epochs.iter().skip(request.epochs.len().saturating_sub(MAX_EPOCHS)).copied().collect();
            self.replace_leader(Leader { epoch, process, epochs, ..Leader::default() });
        }
        if request.log_start > self.start() {
            self.edit(&[0..=request.log_start - 1], |_, _| None);
            self.pass(request.log_start);
        }
        Ok(())
    }

    /// Clients do not acknowledge records of a previous leader, and that leader may have died before it sent them. So
    /// its locks end, and their deliveries do not count.
    fn replace_leader(&mut self, leader: Leader) {
        if leader.epoch != self.leader.epoch || self.leader.process.is_some() {
            self.take_back(|_| true);
        }
        (self.leader, self.has_changed) = (leader, true);
    }
}
