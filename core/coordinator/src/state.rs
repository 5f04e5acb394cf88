//! The states of a group, and the transitions between them.

use std::fmt;

use millrace_types::Offset;

/// The state of a classic group.
///
/// | from | to | when |
/// | --- | --- | --- |
/// | Empty | PreparingRebalance | the first member joins; the initial delay begins (KIP-134) |
/// | Empty | Dead | the group is deleted, or its last offset expires |
/// | PreparingRebalance | CompletingRebalance | all members have joined again, or the others were removed after the rebalance timeout |
/// | PreparingRebalance | Empty | the last member has left or its session has expired |
/// | CompletingRebalance | Stable | the leader has sent the assignments |
/// | CompletingRebalance | PreparingRebalance | a member joins, changes, leaves, expires or does not sync in time |
/// | Stable | PreparingRebalance | a member joins, changes, leaves or expires, or the leader joins again |
///
/// A group must become Empty before it is deleted. `Dead` only describes a group that does not exist: a group in memory
/// is never in this state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupState {
    /// The group has no members, but may have committed offsets.
    Empty,
    /// The group is waiting for its members to join.
    PreparingRebalance,
    /// The group is waiting for the leader's assignments.
    CompletingRebalance,
    /// The group's members have their assignments.
    Stable,
    /// The group does not exist.
    Dead,
}

impl GroupState {
    /// The name on the wire.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }

    /// Whether the transition from this state to `next` is allowed; see the table above.
    pub(crate) const fn may_become(self, next: Self) -> bool {
        matches!(
            (self, next),
            (Self::Empty, Self::PreparingRebalance | Self::Dead)
                | (Self::PreparingRebalance, Self::CompletingRebalance | Self::Empty)
                | (Self::CompletingRebalance, Self::Stable | Self::PreparingRebalance)
                | (Self::Stable, Self::PreparingRebalance)
        )
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The state of a group that uses the consumer protocol (KIP-848). It is derived from the group's epochs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsumerState {
    /// The group has no members, but may have committed offsets.
    Empty,
    /// The members or their topics have changed, and the new target assignment is not computed yet.
    Assigning,
    /// Some members do not have their target assignment yet.
    Reconciling,
    /// All members have their target assignment.
    Stable,
}

impl ConsumerState {
    /// The name on the wire.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// The protocol by which a group rebalances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupType {
    /// `JoinGroup` and `SyncGroup`, with a member that computes the assignment.
    Classic,
    /// `ConsumerGroupHeartbeat`, with the coordinator computing the assignment (KIP-848).
    Consumer,
    /// `ShareGroupHeartbeat`, with members that share partitions (KIP-932).
    Share,
    /// `StreamsGroupHeartbeat`, with the coordinator assigning the tasks of Kafka Streams (KIP-1071).
    Streams,
}

impl GroupType {
    /// The name on the wire.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }
}

/// Where a share group's next delivery from a partition begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SharePosition {
    /// The group has never read the partition, and needs an initial offset from its leader.
    Unset,
    /// The next delivery begins at this offset.
    At(Offset),
    /// Nothing can be delivered now, usually because too many records are in flight.
    Blocked,
    /// The caller is a new leader, whose log may lack records that the group has read. It must send its leader epochs.
    Unverified,
    /// The group has heard from a newer leader than the caller.
    Fenced,
    /// The member gets the next record only after it has acknowledged others.
    Withheld,
}

/// How much memory for delayed jobs an owner has left, or has left for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum DelayCapacity {
    /// Enough.
    #[default]
    Ample,
    /// Little: leaders refuse new delayed jobs, so that those on their way still fit.
    Scarce,
    /// Nothing: a group stops in front of the next delayed job. Leaders refuse all jobs, which would wait behind it.
    Full,
}
