//! A model of brokers without a clock, for the state search and the scripted races. Unformatted brokers (those without
//! a cluster) run the real rules.
//!
//! A broker that has a cluster admits every broker that asks to join. A cluster is *open* once a majority of its
//! founding brokers has joined it, as in the real metadata log (membership J8). A broker keeps an answer until the next
//! one from the same address, so answers can be arbitrarily old.

use millrace_types::{BrokerId, DirectoryId};

use super::super::unformatted::{Decision, Unformatted};
use super::super::{Answer, BoundAnswer, DiscoveryRequest, JoinDecision, JoinOptions, Purpose};
use super::{address, directory};

#[derive(Debug, Clone)]
pub(super) enum Node {
    Unformatted {
        rules: Box<Unformatted>,
        /// The options of the next start, which hold the durable state.
        stored: Box<JoinOptions>,
    },
    Bound {
        directory: DirectoryId,
        founder: DirectoryId,
    },
}

impl Node {
    /// A broker without a cluster, with the directory id `id`. Addresses are plain numbers here: `place` is this
    /// broker's address, and `seeds` are those of its seeds.
    pub(super) fn new(place: usize, id: u128, seeds: impl IntoIterator<Item = usize>) -> Self {
        let directory = directory(id);
        let seeds = seeds.into_iter().map(address).collect();
        let address = address(place);
        let new_cluster_id = directory.to_string();
        let stored = JoinOptions { directory, names: None, address, id: None, seeds, new_cluster_id };
        Self::Unformatted { rules: Box::new(Unformatted::new(stored.clone())), stored: Box::new(stored) }
    }

    /// The founder of the broker's cluster; `None` if it has no cluster.
    pub(super) const fn founder(&self) -> Option<DirectoryId> {
        match self {
            Self::Unformatted { .. } => None,
            Self::Bound { founder, .. } => Some(*founder),
        }
    }

    /// The number that serves as the broker's address; `None` once the broker has a cluster.
    pub(super) fn place(&self) -> Option<usize> {
        match self {
            Self::Unformatted { stored, .. } => Some(stored.address.port.into()),
            Self::Bound { .. } => None,
        }
    }

    pub(super) fn rules(&mut self) -> Option<&mut Unformatted> {
        match self {
            Self::Unformatted { rules, .. } => Some(rules),
            Self::Bound { .. } => None,
        }
    }

    pub(super) fn answer(&mut self, discovery: &DiscoveryRequest) -> Answer {
        match self {
            Self::Unformatted { rules, .. } => rules.answer(discovery),
            &mut Self::Bound { directory, founder } => {
                let cluster_id = founder.to_string();
                let admits = discovery.purpose == Purpose::Join { cluster_id: cluster_id.clone(), id: None };
                let verdict = if admits { JoinDecision::Admitted(BrokerId(2)) } else { JoinDecision::Noted };
                let contacts = Vec::new();
                Answer::Bound(BoundAnswer {
                    cluster_id,
                    founder,
                    directory,
                    may_yield: false,
                    verdict,
                    contacts,
                    replaced_in: 0,
                })
            }
        }
    }

    /// Lets an unformatted broker take its next step. A broker that has a cluster takes none, so no directory joins
    /// twice (I25).
    pub(super) fn decide(&mut self) -> Option<Decision> {
        let Self::Unformatted { rules, stored } = self else { return None };
        let decision = rules.decide();
        match &decision {
            Decision::Name(founder) => stored.names = Some(*founder),
            Decision::Bind(binding) => {
                assert_eq!(Some(binding.founder), stored.names, "a broker joins only the founder that it has named");
                assert_eq!(binding.cluster_id, binding.founder.to_string());
                *self = Self::Bound { directory: stored.directory, founder: binding.founder };
            }
            Decision::Wait(_) => {}
            Decision::GiveUp(why) => panic!("nobody refuses: {why}"),
        }
        Some(decision)
    }

    pub(super) fn crash(&mut self) {
        if let Self::Unformatted { rules, stored } = self {
            **rules = Unformatted::new((**stored).clone());
        }
    }
}

/// The number of clusters that more than half of `size` founding brokers have joined. `founders` holds, for each
/// broker, the founder of its cluster, or `None` if it has no cluster.
pub(super) fn open_clusters(founders: &[Option<DirectoryId>], size: usize) -> usize {
    let mut open: Vec<DirectoryId> = founders.iter().flatten().copied().collect();
    open.retain(|one| founders.iter().filter(|other| **other == Some(*one)).count() > size / 2);
    open.sort();
    open.dedup();
    open.len()
}
