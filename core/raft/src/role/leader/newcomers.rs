//! The replicas that became members or voters in the leader's epoch, and may not know that yet (rule R15).

use std::collections::BTreeMap;

use millrace_mutation::mutation;

use crate::configuration::{Configuration, ConfigurationId};
use crate::identity::ReplicaKey;

/// For each new member or voter, the first configuration that gives it this role.
#[derive(Debug, Clone)]
pub(super) struct NewMembers {
    /// New members. Their acknowledgements count only when they know of their membership. Earlier acknowledgements may
    /// refer to the log of a previous membership, which the replica has discarded since.
    joined: BTreeMap<ReplicaKey, ConfigurationId>,
    /// New data voters. They join the in-sync set only once they know of their promotion: until then they would start
    /// no election, so they could not replace the leader.
    promoted: BTreeMap<ReplicaKey, ConfigurationId>,
}

impl NewMembers {
    pub(super) fn of_new_leader(members: &Configuration) -> Self {
        let joined = untrusted(members).into_iter().map(|key| (key, members.id)).collect();
        Self { joined, promoted: BTreeMap::new() }
    }

    /// Records a configuration change. Returns the newly added members.
    pub(super) fn changed(&mut self, before: &Configuration, next: &Configuration) -> Vec<ReplicaKey> {
        self.promoted.retain(|key, _| next.is_data_voter(*key));
        let promoted = next.data_voters().filter(|key| !before.is_data_voter(*key));
        self.promoted.extend(promoted.map(|key| (key, next.id)));
        let joined: Vec<ReplicaKey> = next.members().filter(|key| !before.is_member(*key)).collect();
        self.joined.retain(|key, _| next.is_member(*key));
        self.joined.extend(joined.iter().map(|key| (*key, next.id)));
        joined
    }

    /// Whether the leader counts the replica's acknowledgements. `known` is the configuration that the replica
    /// reported.
    #[mutation(CountBeforeJoining => true)]
    pub(super) fn counts(&self, key: ReplicaKey, known: ConfigurationId) -> bool {
        self.joined.get(&key).is_none_or(|joined| known >= *joined)
    }

    /// Whether the replica knows that it is a voter. `known` is the configuration that the replica reported.
    #[mutation(JoinUnaware => true)]
    pub(super) fn knows_its_vote(&self, key: ReplicaKey, known: ConfigurationId) -> bool {
        self.promoted.get(&key).is_none_or(|promoted| known >= *promoted)
    }
}

/// Returns the learners and the witness (a voter without records). A new leader ignores their acknowledgements until
/// they report the leader's configuration.
///
/// An earlier leader gave these replicas their roles, and they may not know of that yet. A replica listed as a learner
/// may still run as the witness, or may have discarded its log. A replica listed as the witness may still run as a data
/// replica. In each case its acknowledgements would not mean what the leader assumes.
#[mutation(TrustLearners => Vec::new())]
fn untrusted(members: &Configuration) -> Vec<ReplicaKey> {
    members.members().filter(|key| !members.is_data_voter(*key)).collect()
}
