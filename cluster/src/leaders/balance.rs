//! Moves leadership back to the preferred leader, as Kafka's controller does with `auto.leader.rebalance.enable`.
//!
//! The preferred leader is the first replica of the assignment, or of the target during a reassignment. Once that
//! replica has been an in-sync follower for a while, it asks the current leader to hand over. All brokers derive the
//! same preferred leader from the assignment, so they need no coordination (`docs/internals/leaders.md`).

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_types::{BrokerId, Instant, TopicPartition};

use super::codec::LeadersMessage;
use super::event::LeadersEffect;
use crate::directory::{Directory, Leader};

/// The maximum number of leadership transfers requested at once. Each pauses its partition until the successor is
/// elected.
const MAX_TRANSFERS: usize = 16;
/// The minimum and maximum interval between two leader balance checks.
const PERIOD: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));

/// Tracks the partitions whose preferred leader is this broker, but that another broker leads.
#[derive(Debug)]
pub(super) struct Balance {
    me: BrokerId,
    /// How long a replica must be in sync before it requests a transfer. `None` disables rebalancing.
    delay: Option<Duration>,
    /// For each partition that this broker should lead: when a check first found this broker an in-sync follower.
    since: BTreeMap<TopicPartition, Instant>,
    next: Instant,
}

impl Balance {
    pub(super) const fn new(me: BrokerId, delay: Option<Duration>) -> Self {
        Self { me, delay, since: BTreeMap::new(), next: Instant::NEVER }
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
        let Some(delay) = self.delay.filter(|_| self.next <= now) else { return };
        self.next = Instant::NEVER;
        let image = directory.image();
        if image.membership().operation_of(self.me).is_some() {
            // This broker is being drained or is leaving. Request no leadership, because the broker would have to give
            // it away again at once.
            return self.since.clear();
        }
        let (mut eligible, mut catches_up) = (BTreeMap::new(), false);
        let mut asked = Vec::new();
        for topic in image.topics() {
            for partition in topic.partitions_on(self.me) {
                let Some(leader) = directory.leader(&partition).filter(|leader| leader.broker != self.me) else {
                    continue;
                };
                if !leader.in_sync.contains(&self.me) {
                    catches_up = true;
                    continue;
                }
                let assignment = topic.assignment(partition.partition);
                if assignment.and_then(|assignment| assignment.target_replicas().first()) != Some(&self.me) {
                    continue;
                }
                let since = self.since.get(&partition).copied().unwrap_or(now);
                eligible.insert(partition, since);
                if since.after(delay) <= now {
                    asked.push((partition, leader));
                }
            }
        }
        self.since = eligible;
        // Request no transfer while this broker is out of sync on any partition: it is too busy catching up.
        if !catches_up {
            out.extend(
                asked
                    .into_iter()
                    .take(MAX_TRANSFERS)
                    .map(|(partition, leader)| self.request_transfer(partition, &leader)),
            );
        }
    }

    fn request_transfer(&self, partition: TopicPartition, leader: &Leader) -> LeadersEffect {
        tracing::debug!(%partition, leader = %leader.broker, "requesting leadership as the preferred replica");
        let message = LeadersMessage::Transfer { partition, to: self.me }.encode();
        LeadersEffect::Send { to: leader.broker, message }
    }
}
