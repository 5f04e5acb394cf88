//! The brokers that may found the cluster, which are known before the metadata log is read.

use std::collections::BTreeMap;

use millrace_types::BrokerId;

use crate::acceptor_choice::acceptor_count;
use crate::membership::Founder;

/// A broker's address, as listed in the cluster file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Host name or address for connections from other brokers.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// The brokers listed in the cluster file. They determine the acceptors of the first entry only; later acceptors come
/// from the metadata image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    brokers: BTreeMap<BrokerId, Member>,
    founders: Option<Vec<Founder>>,
}

impl Members {
    /// A cluster of these brokers.
    #[must_use]
    pub const fn new(brokers: BTreeMap<BrokerId, Member>) -> Self {
        Self { brokers, founders: None }
    }

    /// A cluster of one broker.
    #[must_use]
    pub fn alone(broker: BrokerId) -> Self {
        Self::new(BTreeMap::from([(broker, Member { host: String::new(), port: 0 })]))
    }

    /// Creates an empty list, for a broker that has joined an existing cluster. Such a broker never founds a cluster,
    /// even if its journal is empty.
    #[must_use]
    pub const fn joined() -> Self {
        Self::new(BTreeMap::new())
    }

    /// Creates a list with only `broker`. A group of new brokers, the `founders`, has chosen `broker` to found their
    /// cluster.
    ///
    /// That broker writes the first entry alone. The cluster serves no clients until a majority of the founders has
    /// joined (membership J7, J8).
    #[must_use]
    pub fn named_by(broker: BrokerId, founders: Vec<Founder>) -> Self {
        Self { founders: Some(founders), ..Self::alone(broker) }
    }

    /// The new brokers that chose this broker to found their cluster; `None` if it was not chosen that way.
    pub(crate) fn founders(&self) -> Option<&[Founder]> {
        self.founders.as_deref()
    }

    /// The brokers with their addresses.
    #[must_use]
    pub const fn brokers(&self) -> &BTreeMap<BrokerId, Member> {
        &self.brokers
    }

    /// Whether there is only one broker.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.brokers.len() == 1
    }

    /// Returns the initial acceptors, which found the cluster: the one, three or five brokers with the lowest ids,
    /// depending on the cluster's size.
    #[must_use]
    pub fn acceptors(&self) -> Vec<BrokerId> {
        self.brokers.keys().copied().take(acceptor_count(self.brokers.len())).collect()
    }

    /// Returns the brokers that must report an empty log before the cluster is founded.
    ///
    /// Normally these are the acceptors. A two-broker cluster has one acceptor, but both brokers must report. If the
    /// acceptor's disk was wiped, only the other broker knows that the cluster already exists.
    #[must_use]
    pub(crate) fn must_agree_to_found(&self) -> Vec<BrokerId> {
        let acceptors = self.acceptors();
        if acceptors.len() == 1 { self.brokers.keys().copied().collect() } else { acceptors }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acceptors_are_an_odd_number_of_the_lowest_ids() {
        let acceptors = |brokers: i32| {
            let member = Member { host: "h".to_owned(), port: 1 };
            Members::new((1..=brokers).rev().map(|id| (BrokerId(id), member.clone())).collect()).acceptors()
        };
        let lowest = |count: i32| (1..=count).map(BrokerId).collect::<Vec<_>>();
        for (brokers, wanted) in [(1, 1), (2, 1), (3, 3), (4, 3), (6, 3), (7, 5), (20, 5)] {
            assert_eq!(acceptors(brokers), lowest(wanted), "of {brokers}");
        }
    }
}
