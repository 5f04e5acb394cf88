//! The changes of membership in an entry of the metadata log.

use std::collections::BTreeMap;

use millrace_types::{BrokerId, SchemaIdRanges};
use serde::{Deserialize, Serialize};

use super::{Admission, Ended, Founder, Membership, Operation};

/// One change of [`Membership`]. Release 0.1.0 cannot read these changes, so none is written before `SetFeature` has
/// finalized the upgrade (membership U5).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MembershipChange {
    /// Finalizes an upgrade to this feature level.
    SetFeature(u16),
    /// Lets unset replication factors follow the size of the cluster. It is part of a finalization.
    FollowSize,
    /// Keeps a new cluster closed to clients until a majority of these brokers has joined.
    Found(Vec<Founder>),
    /// Opens a new cluster to clients.
    Open,
    /// Gives a broker id to a data directory.
    AdmitBroker(BrokerId, Admission),
    /// Forgets a broker that was given an id but has not registered.
    ForgetAdmission(BrokerId),
    /// Removes a registered broker that is neither assigned to a partition nor an acceptor.
    RemoveBroker(BrokerId),
    /// Begins an operation such as a decommission. If an operation with this number is in progress, updates its options
    /// instead.
    BeginOperation(Operation),
    /// Ends an operation.
    EndOperation(u64, Ended),
    /// Counts one more additional range of producer ids.
    ReserveProducerIds,
    /// Replaces the cluster's values of the safety switches.
    SetSwitches(BTreeMap<String, String>),
    /// Adds ranges of schema ids.
    AddSchemaIds(SchemaIdRanges),
    /// Replaces the whole state. Only snapshots have this change.
    Restore(Box<Membership>),
}
