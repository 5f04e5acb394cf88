//! The course of a run with harmless noise, and the checks of invariant L12 during it.

use millrace_node::Answer;
use millrace_node::connection::ConnectionEvent;
use millrace_node::host::Message;
use millrace_replica::{Acks, PartitionAnswer, PartitionOp, ReplicaEvent};
use millrace_types::ErrorCode;

use super::World;
use crate::broker::Event;
use crate::options::{Noise, Routes};
use crate::queue::Micros;

/// The time in which the clients find their leaders, and the first leaders settle.
const WARM_UP: Micros = 8_000_000;
/// Each slot has one disturbance.
const SLOT: Micros = 12_000_000;
const SLOTS: u64 = 5;
const LONGEST: Micros = 2_000_000;
/// After an outage, TCP may take this much longer to retransmit.
const RETRANSMISSION: Micros = 300_000;
/// The least time between two disturbances.
const GAP: Micros = 1_000_000;
/// A reaction to the last disturbance would come within this time.
const AFTERMATH: Micros = 8_000_000;
/// Brokers do not wake at the same moment.
const WAKE_SPREAD: Micros = 500_000;
/// The records of this time before a long stall may not have left their leader.
const EXPOSURE: Micros = 20_000;
const LOOK: Micros = 100_000;

impl World {
    pub(super) fn plan_noise(&mut self, noise: Noise) {
        // The administrator has the first seat, and nothing left to do.
        self.dismiss(0);
        let now = self.micros();
        let special = self.fault_rng.between(1, SLOTS - 1);
        let mut next = WARM_UP;
        self.history.noise.exposed = Some(0..0);
        for slot in 0..SLOTS {
            let at = next + self.fault_rng.below(SLOT - LONGEST - RETRANSMISSION - GAP);
            next += SLOT;
            match noise {
                Noise::Sleep(minutes) if slot == special => self.later(at, move |world| world.sleep(minutes)),
                Noise::Pause(seconds) if slot == special => {
                    next += 1_000_000 * seconds;
                    self.later(at, move |world| world.pause_all(1_000_000 * seconds));
                }
                Noise::LongStall(_) if slot == special => {
                    self.later(at, move |world| world.history.noise.exposed = Some(now + at..Micros::MAX));
                    self.later(at + EXPOSURE, |world| world.history.noise.awaits_stall = true);
                    break;
                }
                _ => self.later(at, Self::disturb),
            }
        }
        let window = now + WARM_UP..now + next + AFTERMATH;
        self.history.noise.window = window.clone();
        self.history.service.flawless = window;
        self.later(WARM_UP, Self::check_quiet);
        self.later(next + AFTERMATH, Self::calm);
    }

    fn disturb(&mut self) {
        let length = self.fault_rng.pick(&[LONGEST / 5, LONGEST / 2, LONGEST, LONGEST]);
        let length = self.fault_rng.between(length * 3 / 4, length);
        for _ in 0..self.fault_rng.pick(&[1, 1, 1, 1, 2]) {
            let at = self.any_machine();
            let kind = self.fault_rng.below(5);
            self.trace.line(self.micros(), format_args!("noise {kind} at index {at} for {length}"));
            match kind {
                0 | 1 => self.pause(at, length),
                2 => self.brokers[at].disk_hangs_until = self.micros() + length,
                _ => {
                    let (inward, outward) = self.fault_rng.pick(&[(true, true), (true, false), (false, true)]);
                    let peer = Some(self.any_machine()).filter(|peer| *peer != at && kind == 3);
                    let routes = Routes { peer, inward, outward };
                    self.block(|from, to| routes.contain(at, from, to), |rng| length + rng.below(RETRANSMISSION));
                }
            }
        }
    }

    fn pause_all(&mut self, length: Micros) {
        self.trace.line(self.micros(), format_args!("all brokers pause for {length}"));
        for at in 0..self.brokers.len() {
            let later = self.fault_rng.below(WAKE_SPREAD);
            self.pause(at, length + later);
        }
    }

    fn sleep(&mut self, minutes: i64) {
        self.pause_all(1);
        self.ahead += 60_000 * minutes;
        self.brokers.iter_mut().for_each(|machine| machine.clock.ahead += 60_000 * minutes);
    }

    /// Checks an event that machine `at` is about to handle. Returns whether the long stall begins after it.
    pub(super) fn watch_noise(&mut self, at: usize, event: &Event) -> bool {
        if !self.history.noise.window.contains(&self.micros()) {
            return false;
        }
        match event {
            Event::Message(Message::Replica(_, ReplicaEvent::Call { op, .. })) => {
                matches!(op, PartitionOp::Produce { acks: Acks::Leader, .. })
                    && std::mem::take(&mut self.history.noise.awaits_stall)
            }
            Event::Message(Message::Connection(_, ConnectionEvent::Answer { answer, .. })) => {
                if let Answer::Partition(PartitionAnswer::Failed(
                    error @ (ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend),
                )) = answer
                {
                    self.history.violated("noise", format!("broker {} answers {error:?}", self.brokers[at].broker));
                }
                false
            }
            _ => false,
        }
    }

    pub(super) fn stall_for_long(&mut self, at: usize) {
        let Some(Noise::LongStall(millis)) = self.options.noise() else { return };
        let now = self.micros();
        self.trace.line(now, format_args!("index {at} stalls for {millis} ms"));
        self.pause(at, 1_000 * millis);
        self.history.noise.window.end = now;
        self.history.service.flawless.end = now;
        // Responses that are on their way still arrive.
        self.history.noise.exposed.iter_mut().for_each(|exposed| exposed.end = now + 1_000);
    }

    fn check_quiet(&mut self) {
        let mut found = self.history.service.complaints(&[], 0);
        if self.history.noise.window.contains(&self.micros()) {
            self.later(LOOK, Self::check_quiet);
            for (partition, ghost) in &self.ghosts {
                let is_new = self.history.noise.has_new_leader(*partition, ghost.leaders.len());
                found.extend(is_new.then(|| format!("{partition} has a new leader")));
            }
            for process in self.brokers.iter().filter_map(|machine| machine.process.as_deref()) {
                let vitals = process.directory().vitals();
                let has_reacted = !vitals.degraded().is_empty() || vitals.is_cut_off();
                found.extend(has_reacted.then(|| format!("broker {} has a verdict or is cut off", process.broker())));
            }
        }
        if !found.is_empty() {
            self.history.violated("noise", found.join("; "));
        }
    }
}
