//! The cooperative-sticky assignor. It spreads partitions evenly and moves as few as possible. A move takes two
//! rebalances: the first revokes the partition from its old owner, and the second assigns it to the new owner.
//!
//! 1. Each member keeps the partitions that it owns and still subscribes to. If two members claim a partition, the one
//!    with the later generation keeps it. With equal generations neither keeps it, since only one of the two claims can
//!    be right.
//! 2. Each free partition goes to the subscribed member with the fewest partitions.
//! 3. If member A has at least two partitions more than member B, one of A's partitions that B subscribes to moves to
//!    B. This repeats until no move is left. It ends, because each move lowers the sum of the squared counts.
//! 4. A partition that would move directly from its owner to another member is not assigned. Its owner gives it up, the
//!    group rebalances again, and step 2 finds the partition free (KIP-429).

use std::collections::{BTreeMap, BTreeSet};

use super::{Assignment, Member, PartitionCounts, partitions_of};
use crate::model::TopicPartition;

/// The assignment under construction. The vectors have one element per member.
struct Plan<'a> {
    members: &'a [&'a Member],
    holdings: Vec<BTreeSet<TopicPartition>>,
    wanted: Vec<BTreeSet<&'a str>>,
}

pub(super) fn assign(members: &[&Member], counts: &PartitionCounts) -> Assignment {
    let wanted = members.iter().map(|m| m.subscription.topics.iter().map(|topic| &**topic).collect()).collect();
    let mut plan = Plan { members, holdings: vec![BTreeSet::new(); members.len()], wanted };
    let claims = plan.keep_owned(counts);
    plan.give_out_free(counts);
    plan.balance();
    plan.without_transfers(&claims)
}

impl Plan<'_> {
    fn wants(&self, at: usize, partition: &TopicPartition) -> bool {
        self.wanted.get(at).is_some_and(|topics| topics.contains(&*partition.topic))
    }

    fn count(&self, at: usize) -> usize {
        self.holdings.get(at).map_or(0, BTreeSet::len)
    }

    /// Step 1: members keep the partitions that they own and still subscribe to. Returns the member index of each
    /// partition's current owner, even if the owner has unsubscribed.
    fn keep_owned(&mut self, counts: &PartitionCounts) -> BTreeMap<TopicPartition, usize> {
        let mut claims: BTreeMap<&TopicPartition, (i32, Option<usize>)> = BTreeMap::new();
        for (at, member) in self.members.iter().enumerate() {
            let generation = member.subscription.generation;
            for partition in &member.subscription.owned {
                let exists = counts
                    .get(&partition.topic)
                    .is_some_and(|count| usize::try_from(partition.partition).is_ok_and(|number| number < *count));
                if !exists {
                    continue;
                }
                match claims.get_mut(partition) {
                    None => {
                        claims.insert(partition, (generation, Some(at)));
                    }
                    Some(claim) if generation > claim.0 => *claim = (generation, Some(at)),
                    Some(claim) if generation == claim.0 => claim.1 = None,
                    Some(_) => {}
                }
            }
        }
        let mut owners = BTreeMap::new();
        for (partition, (_, owner)) in claims {
            let Some(at) = owner else { continue };
            owners.insert(partition.clone(), at);
            if self.wants(at, partition)
                && let Some(holding) = self.holdings.get_mut(at)
            {
                holding.insert(partition.clone());
            }
        }
        owners
    }

    /// Step 2: assigns each free partition to the subscribed member with the fewest partitions.
    fn give_out_free(&mut self, counts: &PartitionCounts) {
        let held: BTreeSet<TopicPartition> = self.holdings.iter().flatten().cloned().collect();
        let all = counts.iter().flat_map(|(topic, count)| partitions_of(topic, *count));
        let mut free: Vec<(usize, TopicPartition)> = all
            .filter(|partition| !held.contains(partition))
            .map(|partition| ((0..self.members.len()).filter(|at| self.wants(*at, &partition)).count(), partition))
            .collect();
        // Assign the partitions with the fewest subscribers first. Partitions with more possible owners come later, and
        // can even out the members' counts.
        free.sort();
        for (_, partition) in free {
            let wanting = (0..self.members.len()).filter(|at| self.wants(*at, &partition));
            if let Some(at) = wanting.min_by_key(|at| self.count(*at))
                && let Some(holding) = self.holdings.get_mut(at)
            {
                holding.insert(partition);
            }
        }
    }

    /// Step 3: moves partitions between members until the assignment is balanced.
    fn balance(&mut self) {
        while let Some((from, to, partition)) = self.next_move() {
            if let Some(holding) = self.holdings.get_mut(from) {
                holding.remove(&partition);
            }
            if let Some(holding) = self.holdings.get_mut(to) {
                holding.insert(partition);
            }
        }
    }

    /// Finds a partition that can move to a subscribed member with at least two fewer partitions than its holder.
    /// Returns `(from, to, partition)` with member indexes, or `None` if no such move is left.
    fn next_move(&self) -> Option<(usize, usize, TopicPartition)> {
        let mut by_count: Vec<usize> = (0..self.members.len()).collect();
        by_count.sort_by_key(|at| (self.count(*at), *at));
        for from in by_count.iter().rev() {
            for to in by_count.iter().take_while(|to| self.count(**to) + 2 <= self.count(*from)) {
                let holding = self.holdings.get(*from)?;
                if let Some(partition) = holding.iter().rev().find(|partition| self.wants(*to, partition)) {
                    return Some((*from, *to, partition.clone()));
                }
            }
        }
        None
    }

    /// Step 4: leaves partitions that would change owner unassigned until the next rebalance.
    fn without_transfers(self, owners: &BTreeMap<TopicPartition, usize>) -> Assignment {
        let rows = self.members.iter().zip(self.holdings).enumerate().map(|(at, (member, holding))| {
            let free = |partition: &TopicPartition| owners.get(partition).is_none_or(|owner| *owner == at);
            (member.id.clone(), holding.into_iter().filter(free).collect())
        });
        rows.collect()
    }
}
