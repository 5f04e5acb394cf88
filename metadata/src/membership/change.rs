//! The changes of membership in an entry of the metadata log.

use millrace_types::BrokerId;
use serde::{Deserialize, Serialize};

use super::{Admission, Ended, Founder, Membership, Operation};

/// One change of [`Membership`]. The first release cannot read these, so they follow `SetFeature` (membership U5).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MembershipChange {
    /// Finalizes an upgrade to this feature level.
    SetFeature(u16),
    /// Keeps a new cluster closed until a majority of these brokers has joined.
    Found(Vec<Founder>),
    /// Opens a new cluster.
    Open,
    /// Gives a broker id to a data directory.
    AdmitBroker(BrokerId, Admission),
    /// Forgets an admitted broker that has not registered.
    ForgetAdmission(BrokerId),
    /// Removes a registered broker that no assignment and no acceptor names.
    RemoveBroker(BrokerId),
    /// Begins an operation, or replaces the limits of the one with the same number.
    BeginOperation(Operation),
    /// Ends an operation.
    EndOperation(u64, Ended),
    /// Replaces the whole state. Only snapshots have this change.
    Restore(Box<Membership>),
}
