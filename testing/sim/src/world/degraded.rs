//! The course of a run with a lasting fault: ordinary faults, a rest, the fault, the judged time, and healing.

use std::collections::BTreeMap;

use millrace_cluster::vitals::Degradation;
use millrace_storage::{Fault, Operation};
use millrace_types::TopicPartition;

use super::World;
use super::machine::Machine;
use crate::broker::Process;
use crate::coverage::Case;
use crate::invariant::degraded::Work;
use crate::observed::Violation;
use crate::options::{DegradedOptions, Lasting, NEAR};
use crate::queue::Micros;
use crate::workload::Producer;

/// The time between the ordinary faults and the lasting one. Their symptoms thus end before the judged time (V1, V5).
const REST: Micros = 5_000_000;
/// The time that the cluster has to get round the fault.
const SETTLE: Micros = 30_000_000;
/// The judged time. A cluster that is slow everywhere gets three times as much.
const WINDOW: Micros = 10_000_000;
/// The bytes of a full packet.
const PACKET: usize = 1_400;
/// TCP's first retransmission timeout. It doubles with each further loss.
const RETRANSMISSION: Micros = 200_000;
const DAY_MS: i64 = 86_400_000;

/// The state that only these runs have.
#[derive(Debug, Default)]
pub(super) struct Degraded {
    /// Whether the ordinary faults have ended.
    pub(super) is_quiet: bool,
    /// The fault, while it lasts.
    pub(super) present: Option<DegradedOptions>,
    /// The machine that must not start.
    pub(super) dead: Option<usize>,
    /// The number of leaders that each partition had before the judged time.
    leaders: BTreeMap<TopicPartition, usize>,
}

impl World {
    pub(super) fn plan_degradation(&mut self, own: DegradedOptions) {
        let length = 1_000 * self.options.safety_ms;
        // The administrator has the first seat, and nothing left to do.
        self.dismiss(0);
        self.later(length, Self::end_ordinary_faults);
        self.later(length + REST, move |world| world.degrade(own));
    }

    pub(super) fn end_ordinary_faults(&mut self) {
        self.degraded.is_quiet = true;
        (0..self.brokers.len()).for_each(|at| self.calm_machine(at));
        self.unblock_all_routes();
    }

    /// Slows a disk, a process or its links for the time `length`, and does not judge the service.
    pub(super) fn degrade_briefly(&mut self, own: DegradedOptions, length: Micros) {
        let end = self.micros() + length;
        self.trace.line(self.micros(), format_args!("lasting fault {own:?}"));
        self.degraded.present = Some(own);
        self.history.service.window = end..end;
        self.repeat_fault();
        self.later(length, move |world| {
            world.degraded.present = None;
            let process = world.brokers[own.at].process.as_deref();
            world.history.coverage.count(Case::Drained, process.is_some_and(is_drained));
        });
    }

    fn degrade(&mut self, own: DegradedOptions) {
        let now = self.micros();
        let at = own.at;
        let is_slow = own.slowness_ms() > 0;
        let length = SETTLE + if is_slow { 3 * WINDOW } else { WINDOW };
        self.trace.line(now, format_args!("lasting fault {own:?}"));
        self.degraded.present = Some(own);
        let is_clock = matches!(own.fault, Lasting::Clock(_) | Lasting::ClockAtStart(_));
        let is_harmless = is_clock && own.dead.is_none() && self.options.faults.is_calm();
        self.history.service.window = now + SETTLE..now + length;
        self.history.service.flawless = (if is_harmless { now } else { now + SETTLE })..now + length;
        match own.fault {
            Lasting::HungDisk => self.brokers[at].disk_hangs_until = now + length,
            Lasting::Cut(routes) => self.block(|from, to| routes.contain(at, from, to), |_| length),
            Lasting::Clock(days) => self.brokers[at].clock.ahead = days * DAY_MS,
            Lasting::ClockAtStart(days) => {
                self.crash(at, false);
                self.brokers[at].clock.ahead = days * DAY_MS;
            }
            _ => self.repeat_fault(),
        }
        if let Some(dead) = own.dead {
            let delay = if is_slow { 1 } else { self.fault_rng.pick(&[1, 8_000_000]) };
            let power = self.fault_rng.chance(50);
            self.later(delay, move |world| {
                world.degraded.dead = Some(dead);
                world.crash(dead, power);
            });
        }
        // A new client may ask the faulty broker first (V8).
        self.later(SETTLE / 2, |world| {
            let rng = world.rng.split();
            world.seat_made(Producer::new("newcomer", &world.options.topics[0], true, &world.options, rng));
        });
        self.later(SETTLE, |world| {
            world.trace.line(world.micros(), format_args!("the judged time begins"));
            world.degraded.leaders = world.ghosts.iter().map(|(key, ghost)| (*key, ghost.leaders.len())).collect();
        });
        self.later(length, move |world| world.end_degradation(own));
    }

    fn repeat_fault(&mut self) {
        let Some(DegradedOptions { fault, at, .. }) = self.degraded.present else { return };
        match fault {
            Lasting::Pauses(length, period) => {
                self.pause(at, 1_000 * length);
                self.later(1_000 * period, Self::repeat_fault);
            }
            Lasting::FailedDisk => {
                let machine = &mut self.brokers[at];
                machine.disk_fault = true;
                machine.disk.withdraw(Operation::Flush);
                (0..100).for_each(|_| machine.disk.inject(Fault::new(Operation::Flush, 1)));
                self.later(100_000, Self::repeat_fault);
            }
            _ => {}
        }
    }

    /// The time that the fault adds to a flush of machine `at`.
    pub(super) fn flush_penalty(&self, at: usize) -> Micros {
        match self.degraded.present.map(|own| (own.fault, own.at == at)) {
            Some((Lasting::SlowDisk(ms), true) | (Lasting::SlowDisks(ms), _)) => 1_000 * ms,
            _ => 0,
        }
    }

    /// The bytes per second of a connection on this route (0 for no limit), and the time at which that limit ends.
    pub(super) fn bandwidth(&self, from: usize, to: usize) -> (u64, Micros) {
        match self.degraded.present.map(|own| (own.fault, own.at)) {
            Some((Lasting::Narrow(routes, rate), at)) if routes.contain(at, from, to) => {
                (rate, self.history.service.window.end)
            }
            _ => (self.options.cluster.bandwidth, Micros::MAX),
        }
    }

    /// The time until which lost packets may hold back a frame of `bytes` on this route.
    pub(super) fn retransmitted_at(&mut self, from: usize, to: usize, bytes: usize) -> Option<Micros> {
        let own = self.degraded.present?;
        let end = self.history.service.window.end;
        match own.fault {
            Lasting::BlackHole(routes) if routes.contain(own.at, from, to) && bytes >= PACKET => Some(end),
            Lasting::Lossy(routes, percent) if routes.contain(own.at, from, to) => {
                let rng = &mut self.net_rng;
                let losses = (0..=bytes / PACKET).map(|_| (0..6).take_while(|_| rng.chance(percent)).count()).max()?;
                Some(end.min(self.micros() + (RETRANSMISSION << losses) - RETRANSMISSION))
            }
            _ => None,
        }
    }

    fn end_degradation(&mut self, own: DegradedOptions) {
        let found = self.complaints(own);
        if !found.is_empty() {
            return self.history.violated("degraded", found.join("; "));
        }
        self.degraded.present = None;
        self.options.cluster.wire_delay = NEAR;
        self.brokers[own.at].clock.ahead = 0;
        self.brokers[own.at].disk.withdraw(Operation::Flush);
        self.calm();
        if let Some(dead) = self.degraded.dead.take() {
            self.start(dead);
        }
    }

    fn complaints(&self, own: DegradedOptions) -> Vec<String> {
        let options = &self.options;
        let partitions = self.brokers.len() as u64;
        let expected = [
            (Work::Write, 2 * partitions),
            (Work::Read, partitions),
            (Work::Commit, if options.clients[3] > 0 { partitions } else { 0 }),
            (Work::Transaction, options.exactly_once.as_ref().map_or(0, |own| own.writers)),
            (Work::Job, options.topics.iter().filter(|topic| options.shares(topic.name)).count() as u64),
            (Work::Key, options.keys.map_or(0, |own| own.writers + 1)),
        ];
        let mut found = self.history.service.complaints(&expected, 1_000 * own.slowness_ms());
        for (partition, before) in &self.degraded.leaders {
            let changes = self.ghosts[partition].leaders.len().saturating_sub(*before);
            found.extend(
                (changes > 1 && !self.needs_faulty_broker(*partition, own))
                    .then(|| format!("{partition} has had {changes} new leaders")),
            );
        }
        // A broker that reaches no majority may not know of another drain.
        let processes = || self.brokers.iter().filter_map(|machine| machine.process.as_deref());
        let sessions = |one: &Process| processes().filter(|other| one.has_session(other.broker())).count();
        let drained = processes().filter(|one| is_drained(one) && sessions(one) >= self.brokers.len() / 2).count();
        found.extend((drained > 1).then(|| format!("{drained} brokers are drained")));
        found
    }

    /// Whether the partition loses its majority each time that the faulty broker falls silent. With that broker dead, it
    /// would have no leader at all.
    fn needs_faulty_broker(&self, partition: TopicPartition, own: DegradedOptions) -> bool {
        let Some(image) = self.brokers[own.at].process.as_deref().map(Process::image) else { return false };
        let known = image.topic_by_id(partition.topic).and_then(|topic| topic.assignment(partition.partition));
        let is_lost = |id: &_| own.dead.into_iter().chain([own.at]).any(|at| self.brokers[at].broker == *id);
        !matches!(own.fault, Lasting::Cut(_))
            && known.is_some_and(|known| 2 * known.hosts().filter(is_lost).count() >= known.hosts().count())
    }

    /// Describes a drain that has not ended, or a partition that its broker has not got back (V7).
    pub(super) fn unreturned_leadership(&self) -> Option<String> {
        let own = self.options.degraded.filter(|own| own.awaits_return)?;
        let process = self.brokers[own.at].process.as_deref()?;
        let image = process.image();
        let broker = process.broker();
        if is_drained(process) {
            return Some(format!("broker {broker} is still drained"));
        }
        process.views().filter(|view| view.leader_epoch().is_none()).find_map(|view| {
            let assignment = image.topic_by_id(view.partition.topic)?.assignment(view.partition.partition)?;
            let is_preferred = assignment.replicas.first() == Some(&broker);
            is_preferred.then(|| format!("broker {broker} does not lead {} again", view.partition))
        })
    }

    /// Adds the lasting fault and the state of each broker to any violation.
    pub(super) fn with_vitals(&self, mut violation: Violation) -> Violation {
        let Some(own) = self.options.degraded else { return violation };
        let now = self.micros();
        let window = &self.history.service.window;
        let has_others = !self.options.faults.is_calm();
        violation.text.extend([
            format!("\n  {own:?}, where index 0 is broker 1"),
            format!("\n  now {now}, judged {window:?}, ordinary faults before: {has_others}"),
        ]);
        violation.text.extend(self.brokers.iter().map(describe));
        violation
    }
}

fn is_drained(process: &Process) -> bool {
    let is_own = |one: &Degradation| one.broker == process.broker() && one.is_drained;
    process.directory().vitals().degraded().iter().any(is_own)
}

fn describe(machine: &Machine) -> String {
    let broker = machine.broker;
    let Some(process) = machine.process.as_deref() else { return format!("\n  broker {broker} is down") };
    let image = process.image();
    let vitals = process.directory().vitals();
    let led = process.views().filter(|view| view.leader_epoch().is_some()).filter_map(|view| {
        let topic = image.topic_by_id(view.partition.topic)?;
        Some(format!("{}-{} ({} in sync)", topic.name, view.partition.partition, view.in_sync()))
    });
    format!(
        "\n  broker {broker}: {:?}, cut off: {}, flush {:?}, round trips {:?}, leads [{}]",
        vitals.degraded(),
        vitals.is_cut_off(),
        vitals.flush_time(),
        vitals.round_trips(),
        led.collect::<Vec<_>>().join(", ")
    )
}
