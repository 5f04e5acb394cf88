//! One member's epoch and assignment, and the rules by which they advance (groups A3 to A5).
//!
//! An *item* is a partition or a task. A member first gives up the items that are not in its target, and stays in its
//! epoch meanwhile. Then it enters the epoch of the target assignment. It receives each new item as soon as the
//! previous owner has given it up.

use std::collections::{BTreeMap, BTreeSet};

use millrace_mutation::mutation;

/// The member epoch with which a static member leaves while it keeps its assignment.
pub(crate) const STATIC_LEAVE_EPOCH: i32 = -2;

/// How far a member has come on the way to its target assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Progress {
    /// The member owns exactly the target assignment of its epoch.
    #[default]
    Stable = 0,
    /// The member must give up items before it enters the next epoch.
    Revoking = 1,
    /// The member waits for items that other members still own.
    Waiting = 2,
}

/// The epoch of a member and its items, each with the member epoch in which the member received it (KIP-1251).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Current<T> {
    pub(crate) epoch: i32,
    /// The epoch that the member still uses if it has missed the response with `epoch`.
    pub(crate) previous_epoch: i32,
    pub(crate) progress: Progress,
    pub(crate) assigned: BTreeMap<T, i32>,
    /// The items that the member was told to give up, and has not yet reported as given up.
    pub(crate) revoking: BTreeMap<T, i32>,
}

impl<T> Default for Current<T> {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: 0,
            progress: Progress::Stable,
            assigned: BTreeMap::new(),
            revoking: BTreeMap::new(),
        }
    }
}

impl<T: Ord + Clone> Current<T> {
    /// The items on which the member may be working.
    pub(crate) fn owned(&self) -> impl Iterator<Item = &T> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// The epoch in which the member received `item`; `None` if it does not own the item.
    pub(crate) fn owned_since(&self, item: &T) -> Option<i32> {
        self.assigned.get(item).or_else(|| self.revoking.get(item)).copied()
    }

    /// Whether the member has owned `item` without a break since `epoch` (groups A5). A commit with that epoch cannot
    /// overwrite the progress of another owner, even if the member's epoch has risen since.
    #[mutation(CommitByFormerOwner => true)]
    pub(crate) fn has_owned_since(&self, item: &T, epoch: i32) -> bool {
        self.owned_since(item).is_some_and(|since| since <= epoch)
    }

    /// Whether the member has the target assignment of `target_epoch`.
    pub(crate) fn is_settled(&self, target_epoch: i32) -> bool {
        self.progress == Progress::Stable && self.epoch == target_epoch
    }

    /// Whether a heartbeat with `epoch` and the items `owned` is accepted (groups A4). `heard` is the epoch in the
    /// member's last accepted heartbeat.
    pub(crate) fn accepts(&self, epoch: i32, owned: Option<&BTreeSet<T>>, heard: Option<&i32>) -> bool {
        epoch == self.epoch || (!is_overtaken(epoch, heard) && self.has_missed_response(epoch, owned))
    }

    /// Whether a request with an outdated epoch is explained by a lost response. The member must use its previous
    /// epoch, and must not claim an item that it has lost.
    #[mutation(FenceAfterLostResponse => false)]
    fn has_missed_response(&self, epoch: i32, owned: Option<&BTreeSet<T>>) -> bool {
        let is_its_own = |owned: &BTreeSet<T>| owned.iter().all(|item| self.owned_since(item).is_some());
        epoch == self.previous_epoch && owned.is_some_and(is_its_own)
    }

    /// The state of a static member that has left (groups A7). It keeps its assigned items for its next process.
    pub(crate) fn away(&self) -> Self {
        let assigned = self.assigned.keys().map(|item| (item.clone(), 0)).collect();
        Self { epoch: STATIC_LEAVE_EPOCH, assigned, ..Self::default() }
    }

    /// The state of a static member's next process. That process has no epoch yet, and has never had the items that the
    /// previous one had to give up.
    pub(crate) fn inherited(&self) -> Self {
        Self { assigned: self.assigned.clone(), ..Self::default() }
    }

    /// Whether `target` has items that the member does not own yet, and that it could receive now.
    pub(crate) fn can_receive(&self, target: &BTreeSet<T>, is_free: impl Fn(&T) -> bool) -> bool {
        target.iter().any(|item| self.owned_since(item).is_none() && is_free(item))
    }

    /// Returns the member's next state on its way to `target`, or `None` if it cannot advance now.
    ///
    /// `known_epoch` is the epoch in the member's request. `owned` is the set of items that the member reports to own,
    /// or `None` if the request does not say. `is_free` tells whether the other members let it have an item.
    pub(crate) fn advance(
        &self,
        target_epoch: i32,
        target: &BTreeSet<T>,
        known_epoch: i32,
        owned: Option<&BTreeSet<T>>,
        is_free: impl Fn(&T) -> bool,
    ) -> Option<Self> {
        let is_blocked = match self.progress {
            Progress::Stable => self.epoch == target_epoch,
            Progress::Revoking => may_own_any(owned, &self.revoking),
            Progress::Waiting => self.epoch == target_epoch && !self.can_receive(target, &is_free),
        };
        if is_blocked {
            return None;
        }
        let held = self.assigned.iter().map(|(item, since)| (item.clone(), *since));
        let (mut assigned, revoking): (BTreeMap<T, i32>, BTreeMap<T, i32>) =
            held.partition(|(item, _)| target.contains(item));
        if !revoking.is_empty() && may_own_any(owned, &revoking) {
            let progress = Progress::Revoking;
            return Some(Self { epoch: self.epoch, previous_epoch: self.previous_epoch, progress, assigned, revoking });
        }
        for item in target {
            if is_free(item) {
                assigned.entry(item.clone()).or_insert(target_epoch);
            }
        }
        // The request's epoch is the last one that the member is known to have received. It can be older than
        // `self.epoch`, if several responses in a row were lost.
        let previous_epoch = if target_epoch == self.epoch { self.previous_epoch } else { known_epoch };
        let progress = if assigned.len() == target.len() { Progress::Stable } else { Progress::Waiting };
        Some(Self { epoch: target_epoch, previous_epoch, progress, assigned, revoking: BTreeMap::new() })
    }
}

/// Whether a member that reports `owned` may still work on one of `items`. A member that reports nothing may.
#[mutation(SilenceReleasesPartitions => owned.is_some_and(|owned| items.keys().any(|item| owned.contains(item))))]
fn may_own_any<T: Ord>(owned: Option<&BTreeSet<T>>, items: &BTreeMap<T, i32>) -> bool {
    owned.is_none_or(|owned| items.keys().any(|item| owned.contains(item)))
}

/// Whether the member has used a later epoch since it sent this request. Such a request comes over a connection that
/// the member has given up, and would release the items that it has got meanwhile.
#[mutation(AcceptLateHeartbeat => false)]
fn is_overtaken(epoch: i32, heard: Option<&i32>) -> bool {
    heard.is_some_and(|heard| epoch < *heard)
}
