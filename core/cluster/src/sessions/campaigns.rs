//! Limits concurrent elections. Thousands at once would be so slow that they time out, and their retries would keep
//! them slow.
//!
//! A replica campaigns only after the session layer has told it which brokers are reachable, or that its leader is not.
//! That news waits here for a free place. A place is freed when its partition has a leader, so elections begin at the
//! rate at which they end.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, TopicPartition};

/// If no election ends for this long, all places are freed. Partitions that lack a majority would keep them forever.
const STALL: Duration = Duration::from_secs(1);

/// Schedules this broker's elections.
#[derive(Debug)]
pub(super) struct Campaigns {
    places: usize,
    /// The order of `waiting`. It may also have partitions that no longer wait.
    order: VecDeque<TopicPartition>,
    waiting: BTreeSet<TopicPartition>,
    running: BTreeSet<TopicPartition>,
    stalled_at: Instant,
}

impl Campaigns {
    pub(super) const fn new(places: usize) -> Self {
        Self {
            places,
            order: VecDeque::new(),
            waiting: BTreeSet::new(),
            running: BTreeSet::new(),
            stalled_at: Instant::ZERO,
        }
    }

    /// Queues partitions without a leader. The caller passes the most important first.
    pub(super) fn add(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) {
        if self.order.len() > 2 * self.waiting.len() {
            let mut unseen = self.waiting.clone();
            self.order.retain(|partition| unseen.remove(partition));
        }
        for partition in partitions {
            self.running.remove(&partition);
            if self.waiting.insert(partition) {
                self.order.push_back(partition);
            }
        }
    }

    /// Returns the partitions whose turn has come.
    pub(super) fn next(&mut self, now: Instant) -> Vec<TopicPartition> {
        if self.stalled_at <= now {
            self.running.clear();
        }
        let mut begun = Vec::new();
        while !self.is_full()
            && let Some(partition) = self.order.pop_front()
        {
            if self.waiting.remove(&partition) {
                self.running.insert(partition);
                self.stalled_at = now.after(STALL);
                begun.push(partition);
            }
        }
        begun
    }

    #[mutation(CampaignAtOnce => false)]
    fn is_full(&self) -> bool {
        self.running.len() >= self.places
    }

    /// Removes a partition that has a leader, or whose replica has got its news early.
    pub(super) fn done(&mut self, partition: TopicPartition) {
        self.waiting.remove(&partition);
        self.running.remove(&partition);
    }

    /// The time at which [`Campaigns::next`] returns partitions, even if no election ends. `NEVER` if none waits.
    pub(super) fn deadline(&self) -> Instant {
        match self.is_full() {
            _ if self.waiting.is_empty() => Instant::NEVER,
            true => self.stalled_at,
            false => Instant::ZERO,
        }
    }

    /// The partitions that wait, the next one first.
    pub(super) fn order(&self) -> impl Iterator<Item = TopicPartition> {
        self.order.iter().copied().filter(|partition| self.waiting.contains(partition))
    }

    /// The number of partitions that wait for their turn to campaign.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }
}

#[cfg(test)]
mod tests {
    use millrace_types::TopicId;
    use uuid::Uuid;

    use super::*;
    use crate::mutation::{Mutation, with_broken};

    fn partitions(range: std::ops::Range<i32>) -> Vec<TopicPartition> {
        range.map(|number| TopicPartition::new(TopicId(Uuid::from_u128(7)), number)).collect()
    }

    #[test]
    fn an_election_begins_when_another_ends() {
        let (mut campaigns, now) = (Campaigns::new(4), Instant::ZERO);
        campaigns.add(partitions(0..10));
        campaigns.add(partitions(0..10));
        assert_eq!(campaigns.waiting(), 10, "each waits once");
        assert_eq!(campaigns.next(now), partitions(0..4));
        assert!(campaigns.deadline() > now);
        partitions(1..3).into_iter().for_each(|partition| campaigns.done(partition));
        assert_eq!(campaigns.next(now), partitions(4..6));
        assert_eq!(campaigns.next(now), []);
        let at_once = with_broken(Some(Mutation::CampaignAtOnce), || campaigns.next(now));
        assert_eq!(at_once, partitions(6..10), "only the limit holds the others back");
        println!("noticed {:?}: an_election_begins_when_another_ends", Mutation::CampaignAtOnce);
    }

    #[test]
    fn partitions_without_a_majority_do_not_block_the_others() {
        let mut campaigns = Campaigns::new(4);
        campaigns.add(partitions(0..6));
        campaigns.next(Instant::ZERO);
        assert_eq!(campaigns.next(campaigns.deadline()), partitions(4..6));
        assert_eq!(campaigns.deadline(), Instant::NEVER);
    }

    #[test]
    fn slow_elections_keep_their_places_while_some_end() {
        let (mut campaigns, after) = (Campaigns::new(2), |tenths| Instant::ZERO.after(STALL * tenths / 10));
        campaigns.add(partitions(0..6));
        campaigns.next(after(0));
        campaigns.done(partitions(0..1)[0]);
        assert_eq!(campaigns.next(after(9)), partitions(2..3));
        assert_eq!(campaigns.next(after(18)), []);
    }

    #[test]
    fn a_partition_that_is_led_again_does_not_campaign() {
        let mut campaigns = Campaigns::new(4);
        campaigns.add(partitions(0..3));
        campaigns.done(partitions(1..2)[0]);
        assert_eq!(campaigns.next(Instant::ZERO), [partitions(0..1), partitions(2..3)].concat());
    }
}
