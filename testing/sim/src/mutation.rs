//! Lists the mutations (deliberately injected bugs) and the test that must detect each one.

#[cfg(feature = "mutations")]
mod adoption;
#[cfg(feature = "mutations")]
mod corruption;
#[cfg(feature = "mutations")]
mod degraded;
#[cfg(feature = "mutations")]
mod exactly_once;
#[cfg(feature = "mutations")]
mod full_disk;
#[cfg(feature = "mutations")]
mod journals;
#[cfg(feature = "mutations")]
mod keys;
#[cfg(feature = "mutations")]
mod membership;
#[cfg(feature = "mutations")]
mod noise;
#[cfg(feature = "mutations")]
mod restore;
#[cfg(feature = "mutations")]
mod security;
#[cfg(feature = "mutations")]
mod services;
#[cfg(feature = "mutations")]
mod share;
#[cfg(feature = "mutations")]
mod streams;
#[cfg(feature = "mutations")]
mod table;
#[cfg(feature = "mutations")]
mod tiered;

use std::fmt;

use crate::options::Profile;

/// The test that detects a mutation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Catcher {
    /// The simulator's invariant checkers detect the mutation within a few seeds.
    Simulator,
    /// A dedicated test detects the mutation, because the simulator rarely or never reaches the necessary state.
    Test(&'static str),
}

impl fmt::Display for Catcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Simulator => f.write_str("the simulator"),
            Self::Test(name) => f.write_str(name),
        }
    }
}

/// A correctness rule that a mutation breaks on purpose, and the tests that must detect the resulting bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The name of the mutation that breaks the rule.
    pub name: String,
    /// The test that detects the mutation with one broker. `None` if the rule does not apply to a single broker.
    pub single: Option<Catcher>,
    /// The test that detects the mutation in a cluster. `None` if a single broker is enough to detect it.
    pub cluster: Option<Catcher>,
    /// The only kind of run that exercises the rule, if single brokers and ordinary clusters do not.
    pub only_in: Option<Profile>,
}

impl Rule {
    /// Whether `--all-mutations` breaks the rule in runs of the kind `profile`.
    #[must_use]
    pub fn belongs_to(&self, profile: Profile) -> bool {
        let has_own_rules =
            !matches!(profile, Profile::Single | Profile::Drawn | Profile::Brokers(_) | Profile::Moving(_));
        self.only_in == has_own_rules.then_some(profile)
    }

    /// Returns the test that must detect the mutation, for runs of the kind `profile`. If such runs do not exercise the
    /// rule, the result names the test or the other profile that does.
    #[must_use]
    pub fn catcher(&self, profile: Profile) -> Catcher {
        let (this, other) = if !self.belongs_to(profile) {
            (None, self.cluster.or(self.single))
        } else if profile == Profile::Single {
            (self.single, self.cluster)
        } else {
            (self.cluster, self.single)
        };
        let elsewhere = match other {
            Some(Catcher::Simulator) => Catcher::Test("the other profile"),
            Some(test) => test,
            None => Catcher::Test("no test"),
        };
        this.unwrap_or(elsewhere)
    }
}

/// Returns the rules that mutations can break. The list is empty without the feature `mutations`.
#[must_use]
pub fn all() -> Vec<Rule> {
    #[cfg(feature = "mutations")]
    {
        table::all()
    }
    #[cfg(not(feature = "mutations"))]
    Vec::new()
}

/// Runs `body` with the rule `name` broken.
///
/// # Errors
/// There is no such rule, or this build cannot break any.
pub fn with_broken<T>(name: Option<&str>, body: impl FnOnce() -> T) -> Result<T, String> {
    let Some(name) = name else { return Ok(body()) };
    #[cfg(feature = "mutations")]
    {
        if !all().iter().any(|rule| rule.name == name) {
            return Err(format!("no rule {name}; --list shows them"));
        }
        let storage = named(name, table::STORAGE.iter().chain(exactly_once::STORAGE).chain(tiered::STORAGE).copied());
        let storage = storage.or_else(|| named(name, corruption::STORAGE.iter().chain(journals::STORAGE).copied()));
        let storage = storage.or_else(|| named(name, full_disk::STORAGE.iter().copied()));
        let node = named(name, table::node().chain(exactly_once::NODE.iter().chain(share::QUEUE_NODE).copied()));
        let node =
            node.or_else(|| named(name, journals::NODE.iter().chain(degraded::NODE).chain(noise::NODE).copied()));
        let replica = named(name, table::replica().chain(exactly_once::REPLICA.iter().chain(share::REPLICA).copied()));
        let replica = replica.or_else(|| named(name, membership::REPLICA.iter().chain(keys::REPLICA).copied()));
        let peer = named(name, table::PEER.iter().chain(membership::CLUSTER).chain(exactly_once::CLUSTER).copied());
        let peer = peer.or_else(|| named(name, degraded::CLUSTER.iter().chain(noise::CLUSTER).copied()));
        let raft = named(name, table::raft().chain(exactly_once::RAFT.iter().chain(degraded::RAFT).copied()));
        let raft = raft.or_else(|| named(name, noise::RAFT.iter().copied()));
        let metadata =
            named(name, table::METADATA.iter().chain(membership::METADATA).chain(security::METADATA).copied());
        let metadata = metadata.or_else(|| named(name, tiered::METADATA.iter().chain(restore::METADATA).copied()));
        let metadata = metadata.or_else(|| named(name, share::METADATA.iter().copied()));
        let coordinator = named(name, exactly_once::COORDINATOR.iter().chain(share::coordinator()).copied());
        let coordinator =
            coordinator.or_else(|| named(name, adoption::COORDINATOR.iter().chain(streams::COORDINATOR).copied()));
        let run = || millrace_storage::mutation::with_broken(storage, body);
        let run = || {
            millrace_tier::mutation::with_broken(named(name, tiered::TIER.iter().chain(restore::TIER).copied()), run)
        };
        let run = || millrace_backup::mutation::with_broken(named(name, restore::BACKUP.iter().copied()), run);
        let run = || millrace_mirror::mutation::with_broken(named(name, adoption::MIRROR.iter().copied()), run);
        let registry = named(name, services::REGISTRY.iter().copied());
        let run = || millrace_app_registry::mutation::with_broken(registry, run);
        let run = || millrace_cluster::mutation::with_broken(peer, run);
        let run = || millrace_coordinator::mutation::with_broken(coordinator, run);
        let run = || millrace_raft::mutation::with_broken(raft, run);
        let run = || millrace_metadata::mutation::with_broken(metadata, run);
        let run = || millrace_replica::mutation::with_broken(replica, run);
        Ok(millrace_node::mutation::with_broken(node, run))
    }
    #[cfg(not(feature = "mutations"))]
    Err(format!("to break {name}, build with --features mutations"))
}

/// Returns the mutation among `rows` that has the name `name`.
#[cfg(feature = "mutations")]
fn named<M: fmt::Debug>(name: &str, rows: impl Iterator<Item = (M, Catcher)>) -> Option<M> {
    rows.map(|(mutation, _)| mutation).find(|mutation| format!("{mutation:?}") == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The source files that define `Mutation` enums. Every variant must have a row in `table`. The crates `metadata` and
    /// `coordinator` are left out, because the simulator breaks only some of their rules.
    const LISTS: [&str; 9] = [
        include_str!("../../../apps/registry/src/mutation.rs"),
        include_str!("../../../apps/backup/core/src/mutation.rs"),
        include_str!("../../../apps/adoption/core/src/mutation.rs"),
        include_str!("../../../core/tier/src/mutation.rs"),
        include_str!("../../../storage/src/mutation.rs"),
        include_str!("../../../core/replica/src/mutation.rs"),
        include_str!("../../../core/node/src/mutation.rs"),
        include_str!("../../../core/cluster/src/mutation.rs"),
        include_str!("../../../core/raft/src/mutation.rs"),
    ];

    /// Extracts the variant names of the `Mutation` enum from the source `text`.
    fn listed(text: &str) -> Vec<&str> {
        let variants =
            text.split_once("pub enum Mutation {").and_then(|(_, rest)| rest.split_once("\n}")).map(|(list, _)| list);
        variants
            .unwrap_or_default()
            .lines()
            .filter_map(|line| line.trim().strip_suffix(','))
            .filter(|name| !name.contains(' '))
            .collect()
    }

    #[test]
    fn every_rule_has_one_row() {
        let mut listed: Vec<&str> = LISTS.iter().flat_map(|text| listed(text)).collect();
        let all = all();
        let metadata = table::METADATA
            .iter()
            .chain(membership::METADATA)
            .chain(security::METADATA)
            .chain(share::METADATA)
            .chain(tiered::METADATA)
            .chain(restore::METADATA);
        let mut unlisted: Vec<String> = metadata.map(|(mutation, _)| format!("{mutation:?}")).collect();
        let coordinator = exactly_once::COORDINATOR.iter().chain(share::coordinator()).chain(adoption::COORDINATOR);
        unlisted.extend(coordinator.chain(streams::COORDINATOR).map(|(mutation, _)| format!("{mutation:?}")));
        let mut rows: Vec<&str> =
            all.iter().filter(|rule| !unlisted.contains(&rule.name)).map(|rule| rule.name.as_str()).collect();
        listed.sort_unstable();
        rows.sort_unstable();
        assert!(listed.len() > 100, "the lists are read");
        assert_eq!(rows, listed);
    }
}
