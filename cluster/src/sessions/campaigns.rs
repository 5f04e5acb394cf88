//! Limits concurrent elections after the loss of a broker. Thousands at once would be so slow that they time out.
//!
//! A replica whose leader is unreachable campaigns after a delay that depends on its rank, which staggers the voters of
//! one partition. To stagger the partitions too, the session layer notifies replicas in groups called slices, the most
//! important partitions first. A slice ends when all its partitions have a leader, or when it times out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, TopicPartition};

use crate::sessions::settings::PeerSettings;

/// How long one slice (group of elections) may delay the next. Without a limit, a partition that lacks a majority would
/// block its slice forever.
const SLICE_TIMEOUT: Duration = Duration::from_secs(1);

/// Schedules this broker's elections in slices: groups of partitions that campaign together.
#[derive(Debug)]
pub(super) struct Campaigns {
    /// The maximum number of partitions in a slice.
    slice: usize,
    /// The maximum number of slices in progress.
    in_flight: usize,
    waiting: VecDeque<TopicPartition>,
    /// The partitions in `waiting`, as a set. Invariant: no partition is in `waiting` twice.
    queued: BTreeSet<TopicPartition>,
    /// The deadline and the still leaderless partitions of each slice in progress, by slice number.
    slices: BTreeMap<u64, (Instant, BTreeSet<TopicPartition>)>,
    slice_of: BTreeMap<TopicPartition, u64>,
    next: u64,
}

impl Campaigns {
    pub(super) const fn new(settings: &PeerSettings) -> Self {
        Self {
            slice: settings.slice,
            in_flight: settings.slices_in_flight,
            waiting: VecDeque::new(),
            queued: BTreeSet::new(),
            slices: BTreeMap::new(),
            slice_of: BTreeMap::new(),
            next: 0,
        }
    }

    /// Queues partitions that have lost their leader. The caller passes the most important first.
    pub(super) fn add(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) {
        for partition in partitions {
            if !self.slice_of.contains_key(&partition) && self.queued.insert(partition) {
                self.waiting.push_back(partition);
            }
        }
    }

    /// Starts the next slice of elections and returns its partitions. `None` if no partition waits, or the maximum
    /// number of slices is in progress.
    pub(super) fn next(&mut self, now: Instant) -> Option<Vec<TopicPartition>> {
        let overdue: Vec<u64> = self.slices.iter().filter(|(_, slice)| slice.0 <= now).map(|(at, _)| *at).collect();
        for number in overdue {
            let given_up = self.slices.remove(&number).map(|slice| slice.1).unwrap_or_default();
            self.slice_of.retain(|partition, _| !given_up.contains(partition));
        }
        if self.is_full() || self.waiting.is_empty() {
            return None;
        }
        let slice: Vec<TopicPartition> = self.waiting.drain(..self.waiting.len().min(self.slice)).collect();
        self.next += 1;
        for partition in &slice {
            self.queued.remove(partition);
            self.slice_of.insert(*partition, self.next);
        }
        self.slices.insert(self.next, (now.after(SLICE_TIMEOUT), slice.iter().copied().collect()));
        Some(slice)
    }

    /// Whether the maximum number of slices is in progress.
    #[mutation(CampaignAtOnce => false)]
    fn is_full(&self) -> bool {
        self.slices.len() >= self.in_flight
    }

    /// Removes a partition that has a new leader, or whose leader is reachable again.
    pub(super) fn done(&mut self, partition: TopicPartition) {
        if self.queued.remove(&partition) {
            self.waiting.retain(|waiting| *waiting != partition);
        }
        let Some(number) = self.slice_of.remove(&partition) else { return };
        if let Some(slice) = self.slices.get_mut(&number) {
            slice.1.remove(&partition);
            if slice.1.is_empty() {
                self.slices.remove(&number);
            }
        }
    }

    /// The time at which [`Campaigns::next`] starts the next group of waiting elections, even if no running election
    /// finishes. `NEVER` if no partition waits.
    pub(super) fn deadline(&self) -> Instant {
        if self.waiting.is_empty() {
            return Instant::NEVER;
        }
        if !self.is_full() {
            return Instant::ZERO;
        }
        self.slices.values().map(|slice| slice.0).min().unwrap_or(Instant::NEVER)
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

    fn campaigns() -> Campaigns {
        Campaigns::new(&PeerSettings::default())
    }

    #[test]
    fn four_slices_are_under_way_and_the_next_follows_the_first_that_is_done() {
        let (mut campaigns, now) = (campaigns(), Instant::ZERO);
        campaigns.add(partitions(0..3_000));
        campaigns.add(partitions(0..3_000));
        assert_eq!(campaigns.waiting(), 3_000, "each waits once");
        let slices: Vec<_> = std::iter::from_fn(|| campaigns.next(now)).collect();
        assert_eq!(slices.iter().map(Vec::len).collect::<Vec<_>>(), [512; 4]);
        assert_eq!(slices[0], partitions(0..512), "in the order given");
        assert!(campaigns.deadline() > now);
        slices[2].iter().for_each(|partition| campaigns.done(*partition));
        assert_eq!(campaigns.next(now).expect("a place is free").len(), 512);
        assert_eq!(campaigns.next(now), None);
        assert_eq!(campaigns.waiting(), 3_000 - 5 * 512);
        let at_once = with_broken(Some(Mutation::CampaignAtOnce), || campaigns.next(now));
        assert!(at_once.is_some(), "only the limit holds the next slice back");
        println!("noticed {:?}: four_slices_are_under_way", Mutation::CampaignAtOnce);
    }

    #[test]
    fn partitions_without_a_majority_do_not_block_the_others() {
        let (mut campaigns, now) = (campaigns(), Instant::ZERO);
        campaigns.add(partitions(0..2_100));
        while campaigns.next(now).is_some() {}
        let later = campaigns.deadline();
        assert_eq!(campaigns.next(later).expect("a slice was given up").len(), 2_100 - 4 * 512);
        assert_eq!(campaigns.deadline(), Instant::NEVER);
    }

    #[test]
    fn a_partition_that_is_led_again_does_not_campaign() {
        let (mut campaigns, now) = (campaigns(), Instant::ZERO);
        campaigns.add(partitions(0..3));
        campaigns.done(partitions(1..2)[0]);
        assert_eq!(campaigns.next(now), Some([partitions(0..1), partitions(2..3)].concat()));
    }
}
