//! Decides whether this replica may take a call now. Its tasks are asked next. The checks of the call's content come
//! later, with its handler.

use millrace_types::ErrorCode;

use super::Requests;
use crate::call::{Needs, PartitionOp};
use crate::lifecycle::Phase;
use crate::state::State;

/// The reason why a replica does not take a call now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotAdmitted {
    /// The replica is stopping, or has stopped.
    Stopping,
    /// The log has failed.
    LogFailed,
    /// The call needs the leader, and this replica will not lead soon.
    NotLeader,
    /// Too many ends of the log wait for their confirmation.
    TooManyMeasures,
    /// A task is the only writer of the partition.
    ReadOnly,
    /// This replica may lead soon.
    AwaitsLeadership,
    /// A queued call may wait until a task has reached the log end, so this call must not move that end.
    AwaitsEarlierCalls,
    /// A task is not ready for the call.
    AwaitsTask,
}

impl NotAdmitted {
    /// The error that answers the call, or `None` if the call waits in the queue of `early.rs`.
    pub(crate) const fn error(self) -> Option<ErrorCode> {
        match self {
            Self::Stopping | Self::NotLeader | Self::TooManyMeasures => Some(ErrorCode::NotLeaderOrFollower),
            Self::LogFailed => Some(ErrorCode::KafkaStorageError),
            Self::ReadOnly => Some(ErrorCode::PolicyViolation),
            Self::AwaitsLeadership | Self::AwaitsEarlierCalls | Self::AwaitsTask => None,
        }
    }
}

impl Requests {
    /// Checks the conditions of `op` in order, and returns the first that does not hold.
    pub(crate) fn admit(&self, op: &PartitionOp, state: &State) -> Result<(), NotAdmitted> {
        match op.needs() {
            Needs::Nothing => Ok(()),
            Needs::OpenReplica => check_open(state),
            Needs::Leader | Needs::Writer => check_leader(state),
            Needs::LeaderInOrder => {
                check_leader(state)?;
                require(self.early.is_empty(), NotAdmitted::AwaitsEarlierCalls)
            }
            Needs::Measurement => {
                check_open(state)?;
                require(state.lifecycle.phase() == Phase::Running && state.leads(), NotAdmitted::NotLeader)?;
                require(!self.measures.is_full(), NotAdmitted::TooManyMeasures)
            }
        }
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

/// Checks that the replica is open, and leads.
fn check_leader(state: &State) -> Result<(), NotAdmitted> {
    check_open(state)?;
    if state.leads() {
        Ok(())
    } else if state.may_lead_soon() {
        Err(NotAdmitted::AwaitsLeadership)
    } else {
        Err(NotAdmitted::NotLeader)
    }
}

const fn require(condition: bool, otherwise: NotAdmitted) -> Result<(), NotAdmitted> {
    if condition { Ok(()) } else { Err(otherwise) }
}
