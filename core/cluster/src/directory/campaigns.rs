//! Limits the elections that this broker runs at once. Thousands would be so slow that they time out, and their retries
//! would keep them slow. An election needs a permit, so elections begin at the rate at which they end.
//!
//! | waits for a permit | where | frees it |
//! | --- | --- | --- |
//! | the notice that causes a first attempt: a replica's first sessions, or the loss of its leader | `sessions/replicas.rs` | a leader, or [`STALL`] |
//! | a retry: any other election that is due, as after a defeat or the return of a majority | the replica's host | the end of that attempt |
//!
//! A first attempt waits before its election delay, so that the voters keep their order (rule R16). It keeps its permit
//! after a defeat, or the most important partitions would retry last. The two queues take turns, so neither starves.
//!
//! Three kinds of election begin without waiting for a permit, but count against the limit:
//!
//! - the election by which a leader hands over to a successor;
//! - the election that a replica begins when a candidate whose log is behind its own asks it for a pre-vote;
//! - the first election of a partition's only voter.
//!
//! The simulator runs this code too, and has 1 to 8 permits in 40% of its clusters.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, TopicPartition};

/// The default number of elections that a broker runs at once. They end well within the election timeout on a small
/// machine, and one flush still stores many votes.
pub(crate) const ELECTIONS: usize = 512;

/// If no first attempt begins for this long, all of them lose their permits. Partitions that lack a majority would keep
/// them forever.
const STALL: Duration = Duration::from_secs(1);

/// Partitions in the order of their arrival, each at most once.
#[derive(Debug, Default)]
struct Queue {
    /// The order of `members`. It may also have partitions that no longer wait.
    order: VecDeque<TopicPartition>,
    members: BTreeSet<TopicPartition>,
}

impl Queue {
    fn push(&mut self, partition: TopicPartition) {
        if self.order.len() > 2 * self.members.len() {
            let mut unseen = self.members.clone();
            self.order.retain(|partition| unseen.remove(partition));
        }
        if self.members.insert(partition) {
            self.order.push_back(partition);
        }
    }

    fn pop(&mut self) -> Option<TopicPartition> {
        std::iter::from_fn(|| self.order.pop_front()).find(|partition| self.members.remove(partition))
    }
}

/// The partitions that have got a permit.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Granted {
    /// The sessions must send these replicas their notices.
    pub first_attempts: Vec<TopicPartition>,
    /// The caller must send these replicas `HoldCampaign(false)`.
    pub retries: Vec<TopicPartition>,
}

/// The permits for this broker's elections, and the partitions that wait for one.
///
/// Only the sessions queue and end first attempts, and only a replica's host does so for its retries. So a late call
/// from one thread cannot cancel an election that the other has queued.
#[derive(Debug)]
pub struct Campaigns {
    limit: usize,
    first_attempts: Queue,
    retries: Queue,
    /// The permits that the sessions free.
    notified: BTreeSet<TopicPartition>,
    /// The permits that replicas free. Invariant: `notified` and `campaigning` are disjoint.
    campaigning: BTreeSet<TopicPartition>,
    /// Whether a retry gets the next permit if both queues have a partition.
    is_turn_of_retries: bool,
    stalled_at: Instant,
}

impl Campaigns {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            first_attempts: Queue::default(),
            retries: Queue::default(),
            notified: BTreeSet::new(),
            campaigning: BTreeSet::new(),
            is_turn_of_retries: false,
            stalled_at: Instant::ZERO,
        }
    }

    /// Sets the number of permits, before any replica starts.
    pub const fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Queues the first attempts of partitions without a leader. The caller passes the most important first.
    pub(crate) fn add(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) {
        for partition in partitions {
            self.notified.remove(&partition);
            self.first_attempts.push(partition);
        }
    }

    /// Ends the first attempt of a partition that has a leader, or whose replica has got its notice early.
    pub(crate) fn done(&mut self, partition: TopicPartition) {
        self.first_attempts.members.remove(&partition);
        self.notified.remove(&partition);
    }

    /// Returns whether a replica whose election is due may begin it. If not, the replica is queued, and the caller must
    /// have [`Campaigns::next`] called.
    #[must_use]
    pub fn request(&mut self, now: Instant, partition: TopicPartition) -> bool {
        self.end_stall(now);
        let has_permit = self.notified.contains(&partition) || self.campaigning.contains(&partition);
        let may_begin = has_permit || (!self.is_full() && self.retries.members.is_empty());
        if may_begin {
            self.begin(partition);
        } else {
            self.retries.push(partition);
        }
        may_begin
    }

    /// Counts an election that has begun. One that could not wait may exceed the limit.
    pub fn begin(&mut self, partition: TopicPartition) {
        self.retries.members.remove(&partition);
        if !self.notified.contains(&partition) {
            self.campaigning.insert(partition);
        }
    }

    /// Frees the permit of a replica that no longer campaigns, or ends its wait. Returns whether the caller must have
    /// [`Campaigns::next`] called. If a permit was free before, that call is pending already.
    #[must_use]
    pub fn release(&mut self, partition: TopicPartition) -> bool {
        let was_full = self.is_full();
        self.retries.members.remove(&partition);
        self.campaigning.remove(&partition);
        was_full && !self.is_full() && self.waiting() > 0
    }

    /// Grants the free permits. Without a session, first attempts have no notice to get, and keep waiting.
    #[must_use]
    pub fn next(&mut self, now: Instant, has_session: bool) -> Granted {
        self.end_stall(now);
        let mut granted = Granted::default();
        while !self.is_full() {
            let yields = self.is_turn_of_retries && !self.retries.members.is_empty();
            let first_attempt = if has_session && !yields { self.first_attempts.pop() } else { None };
            if let Some(partition) = first_attempt {
                self.campaigning.remove(&partition);
                self.notified.insert(partition);
                self.stalled_at = now.after(STALL);
                granted.first_attempts.push(partition);
            } else if let Some(partition) = self.retries.pop() {
                self.begin(partition);
                granted.retries.push(partition);
            } else {
                break;
            }
            self.is_turn_of_retries = first_attempt.is_some();
        }
        granted
    }

    /// A retry needs no such rule, since the election timeout ends it.
    fn end_stall(&mut self, now: Instant) {
        if self.stalled_at <= now {
            self.notified.clear();
        }
    }

    #[mutation(CampaignAtOnce => false)]
    fn is_full(&self) -> bool {
        self.notified.len() + self.campaigning.len() >= self.limit
    }

    /// The time at which [`Campaigns::next`] must be called, even if no election ends.
    pub(crate) fn deadline(&self, has_session: bool) -> Instant {
        let first_attempts = if has_session { self.first_attempts.members.len() } else { 0 };
        if first_attempts + self.retries.members.len() == 0 {
            return Instant::NEVER;
        }
        if !self.is_full() {
            return Instant::ZERO;
        }
        // Only first attempts lose their permits with time.
        if self.notified.is_empty() { Instant::NEVER } else { self.stalled_at }
    }

    /// The first attempts that wait, the next one first.
    pub(crate) fn order(&self) -> impl Iterator<Item = TopicPartition> {
        let Queue { order, members } = &self.first_attempts;
        order.iter().copied().filter(|partition| members.contains(partition))
    }

    /// The number of elections that wait for a permit.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.first_attempts.members.len() + self.retries.members.len()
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

    fn partition(number: i32) -> TopicPartition {
        partitions(number..number + 1)[0]
    }

    #[test]
    fn an_election_begins_when_another_ends() {
        let mut campaigns = Campaigns::new(4);
        let now = Instant::ZERO;
        campaigns.add(partitions(0..10));
        campaigns.add(partitions(0..10));
        assert_eq!(campaigns.waiting(), 10, "each waits once");
        assert_eq!(campaigns.next(now, true).first_attempts, partitions(0..4));
        assert!(campaigns.deadline(true) > now);
        for partition in partitions(1..3) {
            campaigns.done(partition);
        }
        assert_eq!(campaigns.next(now, true).first_attempts, partitions(4..6));
        assert_eq!(campaigns.next(now, true).first_attempts, []);
        let at_once = with_broken(Some(Mutation::CampaignAtOnce), || campaigns.next(now, true).first_attempts);
        assert_eq!(at_once, partitions(6..10), "only the limit holds the others back");
        println!("noticed {:?}: an_election_begins_when_another_ends", Mutation::CampaignAtOnce);
    }

    #[test]
    fn partitions_without_a_majority_do_not_block_the_others() {
        let mut campaigns = Campaigns::new(4);
        campaigns.add(partitions(0..6));
        assert_eq!(campaigns.next(Instant::ZERO, true).first_attempts, partitions(0..4));
        assert_eq!(campaigns.next(campaigns.deadline(true), true).first_attempts, partitions(4..6));
        assert_eq!(campaigns.deadline(true), Instant::NEVER);
    }

    #[test]
    fn slow_elections_keep_their_places_while_some_end() {
        let mut campaigns = Campaigns::new(2);
        let after = |tenths| Instant::ZERO.after(STALL * tenths / 10);
        campaigns.add(partitions(0..6));
        assert_eq!(campaigns.next(after(0), true).first_attempts, partitions(0..2));
        campaigns.done(partitions(0..1)[0]);
        assert_eq!(campaigns.next(after(9), true).first_attempts, partitions(2..3));
        assert_eq!(campaigns.next(after(18), true).first_attempts, []);
    }

    #[test]
    fn a_partition_that_is_led_again_does_not_campaign() {
        let mut campaigns = Campaigns::new(4);
        campaigns.add(partitions(0..3));
        campaigns.done(partitions(1..2)[0]);
        assert_eq!(campaigns.next(Instant::ZERO, true).first_attempts, [partitions(0..1), partitions(2..3)].concat());
    }

    #[test]
    fn permits_pass_on_to_retries_in_order_and_only_within_the_limit() {
        let mut campaigns = Campaigns::new(3);
        let now = Instant::ZERO;
        for partition in partitions(0..4) {
            campaigns.begin(partition);
        }
        assert_eq!([4, 5, 4].map(|number| campaigns.request(now, partition(number))), [false; 3]);
        assert_eq!((campaigns.waiting(), campaigns.deadline(true)), (2, Instant::NEVER));
        let passed = [0, 1, 2].map(|number| (campaigns.release(partition(number)), campaigns.next(now, true).retries));
        assert_eq!(passed, [(false, vec![]), (true, partitions(4..5)), (true, partitions(5..6))]);
        assert!(campaigns.is_full(), "the two have their permits");
        assert_eq!((campaigns.release(partition(3)), campaigns.is_full()), (false, false));
    }

    #[test]
    fn a_retry_does_not_overtake_one_that_waits() {
        let mut campaigns = Campaigns::new(1);
        let now = Instant::ZERO;
        assert_eq!([0, 1].map(|number| campaigns.request(now, partition(number))), [true, false]);
        assert!(campaigns.release(partition(0)));
        assert!(!campaigns.request(now, partition(0)));
        assert_eq!(campaigns.next(now, true).retries, partitions(1..2));
    }

    #[test]
    fn first_attempts_and_retries_share_the_permits_and_take_turns() {
        let mut campaigns = Campaigns::new(4);
        let now = Instant::ZERO;
        let admitted = partitions(0..8).into_iter().filter(|partition| campaigns.request(now, *partition));
        assert_eq!(admitted.collect::<Vec<_>>(), partitions(0..4));
        campaigns.add(partitions(10..14));
        assert_eq!(campaigns.next(now, true), Granted::default());
        assert_eq!([0, 1, 2, 3].map(|number| campaigns.release(partition(number))), [true, false, false, false]);
        assert_eq!(
            campaigns.next(now, true),
            Granted { first_attempts: partitions(10..12), retries: partitions(4..6) }
        );
    }

    #[test]
    fn a_first_attempt_keeps_its_permit_after_a_defeat_until_it_stalls() {
        let mut campaigns = Campaigns::new(1);
        let now = Instant::ZERO;
        campaigns.add(partitions(0..2));
        assert_eq!(campaigns.next(now, true).first_attempts, partitions(0..1));
        assert!(campaigns.request(now, partition(0)) && !campaigns.request(now, partition(5)));
        assert!(!campaigns.release(partition(0)) && campaigns.request(now, partition(0)));
        // The last session has ended, so the first attempt that waits must not block the retry.
        assert_eq!(campaigns.deadline(false), now.after(STALL));
        assert_eq!(
            campaigns.next(now.after(STALL), false),
            Granted { first_attempts: vec![], retries: partitions(5..6) }
        );
    }

    #[test]
    fn a_late_report_of_a_leader_does_not_cancel_a_retry() {
        let mut campaigns = Campaigns::new(1);
        let now = Instant::ZERO;
        assert_eq!([0, 1].map(|number| campaigns.request(now, partition(number))), [true, false]);
        for partition in partitions(0..2) {
            campaigns.done(partition);
        }
        assert!(campaigns.release(partition(0)));
        assert_eq!(campaigns.next(now, true).retries, partitions(1..2));
    }

    #[test]
    fn the_queue_does_not_grow_with_replicas_that_leave_it() {
        let mut campaigns = Campaigns::new(1);
        let now = Instant::ZERO;
        campaigns.begin(partition(0));
        for _ in 0..100 {
            assert!(!campaigns.request(now, partition(1)) && !campaigns.release(partition(1)));
        }
        assert_eq!((campaigns.waiting(), campaigns.retries.order.len()), (0, 1));
    }
}
