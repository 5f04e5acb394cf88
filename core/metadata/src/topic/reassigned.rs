//! The brokers of a partition before, during and after a reassignment.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use millrace_types::{BrokerId, DirectoryId};

use super::Assignment;
use crate::reassignment::{PartitionTarget, Reassignment};

impl Assignment {
    /// The target replicas of the reassignment in progress, or the current replicas if there is none.
    #[must_use]
    pub fn target_replicas(&self) -> &[BrokerId] {
        self.reassignment.as_ref().map_or(&self.replicas, |in_progress| &in_progress.replicas)
    }

    /// The target witness of the reassignment in progress, or the current witness if there is none.
    #[must_use]
    pub fn target_witness(&self) -> Option<BrokerId> {
        self.reassignment.as_ref().map_or(self.witness, |in_progress| in_progress.witness)
    }

    /// The target voters of the reassignment in progress, or the current voters if there is none. The replicas come
    /// first, then the witness.
    pub fn target_hosts(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.target_replicas().iter().copied().chain(self.target_witness())
    }

    /// Returns the replica list as Kafka reports it: the target replicas, followed by the replicas that a reassignment
    /// is removing, sorted by id.
    #[must_use]
    pub fn present_replicas(&self) -> Cow<'_, [BrokerId]> {
        let target = self.target_replicas();
        let removing = self.removing();
        if removing.is_empty() { Cow::Borrowed(target) } else { Cow::Owned([target, &removing].concat()) }
    }

    /// Returns the brokers to which the reassignment adds a replica, sorted by id.
    #[must_use]
    pub fn adding(&self) -> Vec<BrokerId> {
        let added = self.target_replicas().iter().filter(|id| !self.replicas.contains(id));
        added.copied().collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the brokers from which the reassignment removes a replica, sorted by id.
    #[must_use]
    pub fn removing(&self) -> Vec<BrokerId> {
        let Some(in_progress) = &self.reassignment else { return Vec::new() };
        let before = self.replicas.iter().chain(&in_progress.leaving);
        let removed = before.filter(|id| !in_progress.replicas.contains(id));
        removed.copied().collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Whether `broker` hosts a replica, including one that a reassignment is adding or removing.
    #[must_use]
    pub fn has_replica(&self, broker: BrokerId) -> bool {
        let moving = self.reassignment.as_ref();
        self.replicas.contains(&broker)
            || moving.is_some_and(|one| one.replicas.contains(&broker) || one.leaving.contains(&broker))
    }

    /// Whether `broker` hosts a witness, including one that a reassignment is adding or removing. Always `false` if the
    /// broker also has, or is getting, a replica.
    #[must_use]
    pub fn has_witness(&self, broker: BrokerId) -> bool {
        let moving = self.reassignment.as_ref();
        let named = self.witness == Some(broker)
            || moving.is_some_and(|one| one.witness == Some(broker) || one.leaving_witnesses.contains(&broker));
        named && !self.has_replica(broker)
    }

    /// Returns all brokers with a replica or a witness, including brokers that a reassignment is adding or removing. A
    /// broker may appear twice.
    pub fn involved(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let moving = self.reassignment.iter().flat_map(|one| {
            one.replicas.iter().chain(&one.witness).chain(&one.leaving).chain(&one.leaving_witnesses).copied()
        });
        self.hosts().chain(moving)
    }

    /// Returns the assignment with a new reassignment target, set at `epoch`. `registered` holds the directory ids with
    /// which the current brokers are registered.
    ///
    /// `registered` is used only if the assignment stores no directory ids, which is the case for a single replica.
    pub(crate) fn retargeted(&self, target: &PartitionTarget, epoch: u64, registered: Vec<DirectoryId>) -> Self {
        let PartitionTarget { replicas, witness, .. } = target;
        let named = |id: &BrokerId| replicas.contains(id);
        let mut leaving = BTreeSet::new();
        let mut leaving_witnesses = BTreeSet::new();
        if let Some(in_progress) = &self.reassignment {
            leaving.extend(in_progress.replicas.iter().chain(&in_progress.leaving).copied());
            leaving_witnesses.extend(in_progress.witness.iter().chain(&in_progress.leaving_witnesses).copied());
        }
        leaving.retain(|id| !named(id) && !self.replicas.contains(id));
        let holds = |id: &BrokerId| named(id) || self.replicas.contains(id) || leaving.contains(id);
        leaving_witnesses.retain(|id| !holds(id) && *witness != Some(*id) && self.witness != Some(*id));
        let reassignment = Reassignment {
            epoch,
            replicas: replicas.clone(),
            witness: *witness,
            leaving: leaving.into_iter().collect(),
            leaving_witnesses: leaving_witnesses.into_iter().collect(),
            operation: target.operation,
        };
        let directories = if self.directories.is_empty() { registered } else { self.directories.clone() };
        let moved = Self { directories, reassignment: Some(reassignment), ..self.clone() };
        if moved.is_only_ordered() { moved.reordered() } else { moved }
    }

    /// Whether a reassignment is in progress that changes more than the witness.
    #[must_use]
    pub fn moves_replicas(&self) -> bool {
        self.reassignment.as_ref().is_some_and(|target| target.replicas != self.replicas || !target.leaving.is_empty())
    }

    /// Whether the reassignment only reorders the replicas: the target has the same brokers in the same roles.
    fn is_only_ordered(&self) -> bool {
        let set = |ids: &[BrokerId]| ids.iter().copied().collect::<BTreeSet<_>>();
        self.reassignment.as_ref().is_some_and(|target| {
            set(&target.replicas) == set(&self.replicas)
                && target.witness == self.witness
                && target.leaving.is_empty()
                && target.leaving_witnesses.is_empty()
        })
    }

    /// The assignment with the replicas in the order of the target, and without the reassignment.
    fn reordered(&self) -> Self {
        let of_host: BTreeMap<BrokerId, DirectoryId> = self.hosts().zip(self.directories.iter().copied()).collect();
        let ordered = Self { replicas: self.target_replicas().to_vec(), reassignment: None, ..self.clone() };
        let directories = ordered.hosts().filter_map(|id| of_host.get(&id).copied()).collect();
        ordered.with_directories(directories)
    }

    /// The assignment after the reassignment is completed.
    pub(crate) fn completed(&self, directories: Vec<DirectoryId>) -> Self {
        let replicas = self.target_replicas().to_vec();
        let witness = self.target_witness();
        Self { replicas, witness, directories: Vec::new(), reassignment: None }.with_directories(directories)
    }

    fn with_directories(self, directories: Vec<DirectoryId>) -> Self {
        let alone = self.hosts().count() == 1;
        Self { directories: if alone { Vec::new() } else { directories }, ..self }
    }
}
