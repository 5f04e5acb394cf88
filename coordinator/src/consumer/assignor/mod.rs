//! The assignors, which compute the target assignment of all members of a group.

mod range;
#[cfg(test)]
mod tests;
mod uniform;

use std::collections::BTreeMap;

use millrace_types::TopicId;

use crate::config::Assignor;
use crate::record::Partitions;

/// The input of an assignor. Members and subscriptions are identified by their positions.
#[derive(Debug, Default)]
pub(super) struct Problem<'a> {
    /// The members, in the order in which the range assignor serves them.
    pub(super) members: Vec<Candidate<'a>>,
    /// The number of distinct subscriptions. Usually all members have the same one.
    pub(super) subscriptions: usize,
    pub(super) topics: BTreeMap<TopicId, Subscribed>,
}

/// A member, as an assignor sees it.
#[derive(Debug)]
pub(super) struct Candidate<'a> {
    pub(super) subscription: usize,
    /// The member's previous target assignment.
    pub(super) previous: Option<&'a Partitions>,
}

/// A topic to which at least one member subscribes.
#[derive(Debug, Default)]
pub(super) struct Subscribed {
    pub(super) partitions: i32,
    /// The subscriptions that include the topic, ascending.
    pub(super) subscriptions: Vec<usize>,
}

/// Topics with the same subscribers. Any of these members can take any partition of these topics.
#[derive(Debug)]
struct Pool {
    /// The positions of the members, ascending.
    members: Vec<usize>,
    /// The topics, each with its number of partitions.
    topics: Vec<(TopicId, i32)>,
}

impl Problem<'_> {
    /// Returns the partitions of each member. Every partition goes to exactly one subscriber of its topic.
    pub(super) fn solve(&self, assignor: Assignor) -> Vec<Partitions> {
        match assignor {
            Assignor::Uniform => uniform::assign(self),
            Assignor::Range => range::assign(self),
        }
    }

    /// Groups the topics by their subscribers, so that the work does not grow with topics times members.
    fn pools(&self) -> Vec<Pool> {
        let mut subscribers = vec![Vec::new(); self.subscriptions];
        for (at, member) in self.members.iter().enumerate() {
            subscribers[member.subscription].push(at);
        }
        let mut topics = BTreeMap::<&[usize], Vec<(TopicId, i32)>>::new();
        for (id, topic) in &self.topics {
            topics.entry(&topic.subscriptions).or_default().push((*id, topic.partitions));
        }
        let pool = |(subscriptions, topics): (&[usize], _)| {
            let mut members: Vec<usize> = subscriptions.iter().flat_map(|at| &subscribers[*at]).copied().collect();
            members.sort_unstable();
            Pool { members, topics }
        };
        topics.into_iter().map(pool).filter(|pool| !pool.members.is_empty()).collect()
    }
}
