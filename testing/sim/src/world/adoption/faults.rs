//! The faults that aim at the races of rule E11: old metadata, and a configuration that no majority holds yet.

use millrace_node::host::{Address, Message};
use millrace_replica::ReplicaEvent;
use millrace_types::TopicPartition;

use crate::broker::{Event, Happening};
use crate::world::{Phase, World};

impl World {
    /// Draws whether a response of the source is held back, or a copy is refused.
    pub(in crate::world) fn has_problem(&mut self) -> bool {
        let percent = self.options.adoption.map_or(0, |own| own.problem_percent);
        self.phase == Phase::Safety && self.fault_rng.chance(percent)
    }

    fn aims(&mut self, percent: u64) -> bool {
        let aims = self.options.adoption.is_some_and(|own| own.aims);
        aims && self.phase == Phase::Safety && self.fault_rng.chance(percent)
    }

    /// Keeps the order that `process` proposes from another broker for a while.
    pub(super) fn aim_at_order(&mut self, process: u64) {
        if self.adoption.unaware.is_none() && self.aims(80) {
            let at = self.fault_rng.pick(&self.members_where(|machine| machine.number() != process));
            let until = self.micros() + self.fault_rng.between(500_000, 1_200_000);
            self.brokers[at].channels.insert((Address::Sessions, Address::Metadata), until);
            self.adoption.unaware = Some(at);
        }
    }

    /// Keeps the configuration of the leader on machine `at` from its followers for a while.
    pub(super) fn aim_at_configuration(&mut self, at: usize, partition: TopicPartition) {
        if self.aims(40) {
            let length = self.fault_rng.between(100_000, 500_000);
            for other in (0..self.brokers.len()).filter(|other| *other != at) {
                self.delay_news(other, partition, length);
            }
        }
    }

    /// Strikes the leader on machine `at`, which has just added the cut to its configuration.
    pub(super) fn aim_at_cut(&mut self, at: usize, partition: TopicPartition) {
        if self.wires.are_open() && self.aims(30) {
            self.block(|from, to| from == at || to == at, |rng| rng.between(450_000, 900_000));
        } else if self.brokers[at].may_restart() && self.aims(20) {
            let process = self.brokers[at].number();
            let delay = self.fault_rng.below(2 * self.options.flush_delay.1);
            self.after(delay, Happening::Crash { process, power: true });
        } else {
            self.aim_at_configuration(at, partition);
        }
    }

    /// Lets the leader on machine `at`, which has begun to take writes, hand over to the broker with old metadata.
    pub(super) fn aim_at_writes(&mut self, at: usize, partition: TopicPartition) {
        let unaware = self.adoption.unaware.filter(|other| *other != at).and_then(|other| self.brokers[other].key);
        if let Some(to) = unaware.filter(|_| self.aims(70)) {
            let transfer = Event::Message(Message::Replica(partition, ReplicaEvent::Transfer { to }));
            let delay = self.fault_rng.below(60_000);
            self.after(delay, Happening::Broker(self.brokers[at].number(), transfer));
        }
    }
}
