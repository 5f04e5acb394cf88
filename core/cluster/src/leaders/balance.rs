//! Moves leadership back to the preferred leader, as Kafka's controller does with `auto.leader.rebalance.enable`.
//!
//! The preferred leader is the first replica of the assignment, or of the target during a reassignment. Once that
//! replica has been an in-sync follower for a while, it asks the current leader to hand over. All brokers derive the
//! same preferred leader from the assignment, so they need no coordination
//! (`docs/design/replication.md#how-clients-find-the-leader`).
//!
//! `leader.preferred.racks` can prefer another replica ([`LeaderRacks`]). While that one is drained or out of sync, the
//! next replica in these racks asks in its place, but only a leader outside them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use millrace_metadata::{Assignment, Image, LeaderRacks};
use millrace_mutation::mutation;
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::codec::LeadersMessage;
use super::event::LeadersEffect;
use crate::directory::{Directory, Leader};

/// The maximum number of leadership transfers requested at once. Each pauses its partition until the successor is
/// elected.
const MAX_TRANSFERS: usize = 16;
/// The most transfers that follow one check. They take 10 s, and the broker may have fallen behind by then.
const MAX_QUEUED: usize = 100 * MAX_TRANSFERS;
/// The minimum and maximum interval between two leader balance checks. Queued transfers follow each other at the
/// minimum.
const PERIOD: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));

/// Tracks the partitions whose preferred leader is this broker, but that another broker leads.
#[derive(Debug)]
pub(super) struct Balance {
    me: BrokerId,
    /// How long a replica must be in sync before it requests a transfer. `None` disables rebalancing.
    delay: Option<Duration>,
    /// For each partition that this broker should lead: when a check first found this broker an in-sync follower.
    since: BTreeMap<TopicPartition, Instant>,
    /// The partitions that the last check found due, and that have not been asked for yet.
    queued: VecDeque<TopicPartition>,
    next: Instant,
}

impl Balance {
    pub(super) const fn new(me: BrokerId, delay: Option<Duration>) -> Self {
        Self { me, delay, since: BTreeMap::new(), queued: VecDeque::new(), next: Instant::NEVER }
    }

    /// Returns the time of the next leader balance check, and schedules one if necessary.
    pub(super) fn due(&mut self, now: Instant) -> Instant {
        if let (Some(delay), Instant::NEVER) = (self.delay, self.next) {
            let (least, most) = PERIOD;
            self.next = now.after((delay / 6).clamp(least, most));
        }
        self.next
    }

    /// If a balance check is due, requests leadership of the partitions where this broker is the preferred leader and
    /// has been in sync long enough.
    pub(super) fn rebalance(&mut self, now: Instant, directory: &Directory, out: &mut Vec<LeadersEffect>) {
        if now < self.next {
            return;
        }
        let Some(delay) = self.delay else { return };
        self.next = Instant::NEVER;
        let image = directory.image();
        if is_drained(directory, &image, self.me) {
            // This broker is being drained or is leaving. Request no leadership, because the broker would have to give
            // it away again at once.
            self.queued.clear();
            return self.since.clear();
        }
        if self.queued.is_empty() {
            self.check(now, delay, directory);
        }
        for _ in 0..MAX_TRANSFERS {
            let Some(partition) = self.queued.pop_front() else { break };
            let Some(leader) = self.other_leader(directory, partition) else { continue };
            if !leader.in_sync.contains(&self.me) {
                self.queued.clear();
            } else if self.is_candidate(&image, partition) {
                out.push(self.request_transfer(partition, &leader));
            }
        }
        if !self.queued.is_empty() {
            self.next = now.after(PERIOD.0);
        }
    }

    /// Queues the partitions that prefer this broker, and in which it has been an in-sync follower for `delay`.
    fn check(&mut self, now: Instant, delay: Duration, directory: &Directory) {
        let image = directory.image();
        let me = self.me;
        let hosted = || image.topics().flat_map(|topic| topic.partitions_on(me));
        let is_in_sync = |partition| Some(self.other_leader(directory, partition)?.in_sync.contains(&me));
        let eligible: Vec<_> = self
            .wanted(directory, &image)
            .into_iter()
            .map(|partition| (partition, self.since.get(&partition).copied().unwrap_or(now)))
            .collect();
        let due = eligible.iter().filter(|(_, since)| since.after(delay) <= now).map(|(partition, _)| *partition);
        let due: VecDeque<_> = due.take(MAX_QUEUED).collect();
        // Request no transfer while this broker is out of sync on any partition: it is too busy catching up.
        if !due.is_empty() && hosted().all(|partition| is_in_sync(partition) != Some(false)) {
            self.queued = due;
        }
        self.since = eligible.into_iter().collect();
    }

    /// Whether this broker is still the first replica of a queued partition, or one in the preferred racks.
    fn is_candidate(&self, image: &Image, partition: TopicPartition) -> bool {
        let known = image.topic_by_id(partition.topic).and_then(|topic| topic.assignment(partition.partition));
        known.is_some_and(|known| {
            known.target_replicas().first() == Some(&self.me)
                || LeaderRacks::of(image).replicas(known).any(|id| id == self.me)
        })
    }

    /// The partitions that this broker should lead, and of which it is an in-sync follower.
    fn wanted(&self, directory: &Directory, image: &Image) -> Vec<TopicPartition> {
        let racks = LeaderRacks::of(image);
        let mut wanted = Vec::new();
        let should_lead = |partition, known: &Assignment, preferred: Option<BrokerId>| {
            let may_lead = preferred == Some(self.me) || (racks.has(self.me) && known.has_replica(self.me));
            let leader = may_lead.then(|| self.other_leader(directory, partition))??;
            let stand_ins = racks.replicas(known).filter(|_| !racks.has(leader.broker));
            let is_able = |id: &BrokerId| leader.in_sync.contains(id) && !is_drained(directory, image, *id);
            preferred.into_iter().chain(stand_ins).find(is_able).filter(|id| *id == self.me).map(|_| partition)
        };
        for topic in image.topics() {
            for ((number, known), preferred) in (0..).zip(&topic.partitions).zip(racks.leaders(topic)) {
                wanted.extend(should_lead(TopicPartition::new(topic.id, number), known, preferred));
            }
        }
        wanted
    }

    fn other_leader(&self, directory: &Directory, partition: TopicPartition) -> Option<Leader> {
        directory.leader(&partition).filter(|leader| leader.broker != self.me)
    }

    fn request_transfer(&self, partition: TopicPartition, leader: &Leader) -> LeadersEffect {
        tracing::debug!(%partition, leader = %leader.broker, "requesting leadership as the preferred replica");
        let message = LeadersMessage::Transfer { partition, to: self.me }.encode();
        LeadersEffect::Send { to: leader.broker, message }
    }
}

/// Whether `broker` should lead nothing, since it is drained or leaves.
fn is_drained(directory: &Directory, image: &Image, broker: BrokerId) -> bool {
    image.membership().operation_of(broker).is_some() || directory.vitals().drained() == Some(broker)
}

/// Whether a handover from `me` to `to` would take a leadership out of `leader.preferred.racks`. A broker of an earlier
/// release knows no such racks, and would take its partitions back again and again.
#[mutation(LeaveRacks => false)]
pub(super) fn leaves_racks(image: &Image, partition: TopicPartition, me: BrokerId, to: BrokerId) -> bool {
    let racks = LeaderRacks::of(image);
    let known = image.topic_by_id(partition.topic).and_then(|topic| topic.assignment(partition.partition));
    racks.has(me) && known.is_some_and(|known| racks.passes_over(known, to))
}
