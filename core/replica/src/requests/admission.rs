//! Decides whether this replica may take a call now. The checks of the call's content come later, with its handler.

use millrace_types::ErrorCode;

use super::Requests;
use crate::call::PartitionOp;
use crate::lifecycle::Phase;
use crate::state::State;
use crate::tasks::adoption::Stage;

/// The reason why a replica does not take a call now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NotAdmitted {
    /// The replica is stopping, or has stopped.
    Stopping,
    /// The log has failed.
    LogFailed,
    /// The call needs the leader, and this replica will not lead soon.
    NotLeader,
    /// Too many ends of the log wait for their confirmation.
    TooManyMeasures,
    /// The partition is a mirror, which takes only the source's batches.
    ReadOnlyMirror,
    /// This replica may lead soon.
    AwaitsLeadership,
    /// A majority has yet to hold the configuration or the cut of an adopted topic, or its transactions are open.
    AwaitsAdoption,
    /// A queued read waits until the key index has reached the log end, so a copy must not move that end.
    AwaitsEarlierCalls,
    /// The key index is behind the log.
    AwaitsKeyIndex,
}

impl NotAdmitted {
    /// The error that answers the call, or `None` if the call waits in the queue of `early.rs`.
    pub(super) const fn error(self) -> Option<ErrorCode> {
        match self {
            Self::Stopping | Self::NotLeader | Self::TooManyMeasures => Some(ErrorCode::NotLeaderOrFollower),
            Self::LogFailed => Some(ErrorCode::KafkaStorageError),
            Self::ReadOnlyMirror => Some(ErrorCode::PolicyViolation),
            Self::AwaitsLeadership | Self::AwaitsAdoption | Self::AwaitsEarlierCalls | Self::AwaitsKeyIndex => None,
        }
    }
}

impl Requests {
    /// Checks the conditions of `op` in order, and returns the first that does not hold.
    pub(super) fn admit(&self, op: &PartitionOp, state: &State) -> Result<(), NotAdmitted> {
        match op {
            PartitionOp::Produce { .. } => {
                check_writable(state)?;
                self.check_key_index(state)
            }
            PartitionOp::WriteMarker { .. } | PartitionOp::DeleteRecords { .. } => check_writable(state),
            PartitionOp::Copy(_) => {
                check_leader(state)?;
                require(self.early.is_empty(), NotAdmitted::AwaitsEarlierCalls)
            }
            PartitionOp::ReadKeys { .. } => {
                check_leader(state)?;
                self.check_key_index(state)
            }
            PartitionOp::Measure | PartitionOp::Hold { .. } | PartitionOp::Cut(_) => {
                check_open(state)?;
                require(state.lifecycle.phase() == Phase::Running && state.leads(), NotAdmitted::NotLeader)?;
                let has_room = self.points.as_ref().is_none_or(|points| !points.measured.is_full());
                require(has_room, NotAdmitted::TooManyMeasures)
            }
            PartitionOp::Watch { .. } | PartitionOp::Anchor(_) | PartitionOp::DescribeProducers => check_open(state),
            PartitionOp::Describe => Ok(()),
        }
    }

    fn check_key_index(&self, state: &State) -> Result<(), NotAdmitted> {
        require(!self.awaits_keys(state), NotAdmitted::AwaitsKeyIndex)
    }
}

/// Checks that the replica has neither stopped nor failed.
fn check_open(state: &State) -> Result<(), NotAdmitted> {
    match state.lifecycle.phase() {
        Phase::Opened | Phase::Running => Ok(()),
        Phase::Failed => Err(NotAdmitted::LogFailed),
        Phase::Stopping | Phase::Closing | Phase::Stopped => Err(NotAdmitted::Stopping),
    }
}

/// Checks that the replica is open, leads, and is not between two stages of an adoption.
fn check_leader(state: &State) -> Result<(), NotAdmitted> {
    check_open(state)?;
    if !state.leads() {
        return Err(if state.may_lead_soon() { NotAdmitted::AwaitsLeadership } else { NotAdmitted::NotLeader });
    }
    require(matches!(state.adoption.stage(), Stage::Copying | Stage::Writing), NotAdmitted::AwaitsAdoption)
}

/// Checks that the replica is a leader that takes the writes of clients.
fn check_writable(state: &State) -> Result<(), NotAdmitted> {
    check_leader(state)?;
    require(state.adoption.stage() != Stage::Copying, NotAdmitted::ReadOnlyMirror)
}

const fn require(condition: bool, otherwise: NotAdmitted) -> Result<(), NotAdmitted> {
    if condition { Ok(()) } else { Err(otherwise) }
}
