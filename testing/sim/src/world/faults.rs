//! Injects the faults. During the fault phase (`Phase::Safety`), each kind of fault repeats at random intervals.

use millrace_node::host::{Address, Message};
use millrace_raft::ReplicaKey;
use millrace_replica::ReplicaEvent;
use millrace_storage::{Disk, Fault, Operation};
use millrace_types::TopicPartition;

use super::{HEAL, Phase, World};
use crate::broker::{Event, Happening};

/// Number of kinds of faults.
const KINDS: usize = 15;

/// The calls that passing faults hit, each with a part of its path.
const PASSING: [(Operation, &str); 3] =
    [(Operation::List, "topics/"), (Operation::Rename, "topics/"), (Operation::Open, "/exchange")];

/// The largest wall-clock jump in either direction, in milliseconds.
const JUMP: u64 = 600_000;

/// How far a broker's wall clock may fall behind that of the clients, in milliseconds.
///
/// It stays below an hour, because a broker that is an hour behind rejects the clients' timestamps as too far in the
/// future.
const MOST_BEHIND: i64 = 3_000_000;

/// Shortest and longest time for which a disk is full, in microseconds.
const FULL: (u64, u64) = (10_000, 1_000_000);
/// The minimum and maximum duration of a long disk-full fault, in microseconds. A leader hands over leadership after
/// two seconds with a full disk, which the durations in [`FULL`] never reach.
const FULL_LONG: (u64, u64) = (3_000_000, 20_000_000);

impl World {
    fn mean(&self, kind: usize) -> u64 {
        let faults = &self.options.faults;
        let means = [
            faults.kill_ms,
            faults.power_ms,
            faults.stop_ms,
            faults.flush_ms,
            faults.full_ms,
            faults.reset_ms,
            faults.clock_ms,
            faults.wire_ms,
            faults.outage_ms,
            faults.pause_ms,
            faults.blackout_ms,
            faults.transfer_ms,
            faults.replace_ms,
            faults.hang_ms,
            faults.passing_ms,
        ];
        means.get(kind).copied().unwrap_or(0)
    }

    /// Draws the index of a machine whose broker belongs to the cluster or is joining it.
    pub(super) fn any_machine(&mut self) -> usize {
        match self.members_where(|_| true)[..] {
            [] => 0,
            [only] => only,
            ref members => self.fault_rng.pick(members),
        }
    }

    /// Begins the fault phase (`Phase::Safety`): starts the clients and schedules the faults.
    pub(super) fn begin_safety(&mut self) {
        self.phase = Phase::Safety;
        self.seat_workers();
        self.seat_seeker();
        self.plan_faults();
        if let Some(own) = self.options.upgrade {
            return self.plan_upgrade(own);
        }
        if let Some(noise) = self.options.noise() {
            return self.plan_noise(noise);
        }
        if let Some(own) = self.options.degraded {
            return self.plan_degradation(own);
        }
        if self.options.forces() {
            return self.plan_recovery();
        }
        let length = self.options.safety_ms * 1_000;
        self.after(length, Happening::Calm);
    }

    pub(super) fn plan_faults(&mut self) {
        (0..KINDS).for_each(|kind| self.plan_fault(kind));
    }

    fn plan_fault(&mut self, kind: usize) {
        let mean = self.mean(kind);
        if mean > 0 {
            let delay = self.fault_rng.between(1, 2 * mean * 1_000);
            self.after(delay, Happening::Fault(kind));
        }
    }

    pub(super) fn fault(&mut self, kind: usize) {
        if self.phase != Phase::Safety || self.degraded.is_quiet {
            return;
        }
        self.trace.line(self.micros(), format_args!("fault {kind}"));
        let at = self.any_machine();
        let may_restart = self.brokers[at].may_restart();
        match kind {
            0 if may_restart && self.brokers[at].number() > 0 => self.crash(at, false),
            1 if may_restart => self.lose_power(at),
            2 if may_restart => self.stop(at),
            3 => self.fail_a_flush(at),
            4 => self.fill_the_disk(at),
            5 => self.reset_a_link(),
            6 => self.jump_a_clock(at),
            7 => self.reset_a_wire(),
            8 => self.block_routes(at),
            9 => {
                let length = self.fault_rng.pick(&[1_000, 20_000, 200_000, 600_000, 2_000_000, 30_000_000]);
                let length = self.fault_rng.between(1_000, length);
                self.pause(at, length);
            }
            10 => self.black_out(),
            11 => self.transfer(at),
            12 => self.replace_disk(at),
            13 => self.hang_the_disk(at),
            14 => self.fail_in_passing(at),
            _ => {}
        }
        self.plan_fault(kind);
    }

    /// Asks the broker to stop cleanly. A broker that is not ready yet is killed instead.
    pub(super) fn stop(&mut self, at: usize) {
        let machine = &self.brokers[at];
        if machine.process.is_none() || machine.paused.is_some() {
            return;
        }
        if !machine.is_ready() {
            return self.crash(at, false);
        }
        self.with_process(at, crate::broker::Process::stop);
    }

    /// Makes the power fail after `changes` more operations that modify the disk.
    pub(super) fn arm_power(&mut self, at: usize, changes: u64) {
        let machine = &mut self.brokers[at];
        machine.power_armed = true;
        machine.disk.set_power_off_after(Some(changes));
    }

    fn lose_power(&mut self, at: usize) {
        let number = self.brokers[at].number();
        if number == 0 {
            return;
        }
        let changes = self.fault_rng.below(30);
        self.arm_power(at, changes);
        let within = self.fault_rng.pick(&[1, 1_000, 50_000]);
        let within = self.fault_rng.below(within);
        self.after(within, Happening::Crash { process: number, power: true });
    }

    /// Makes several or all machines lose power at almost the same time.
    fn black_out(&mut self) {
        let all = self.fault_rng.chance(50);
        for at in self.members_where(|_| true) {
            if self.brokers[at].may_restart() && (all || self.fault_rng.chance(50)) {
                self.lose_power(at);
            }
        }
    }

    fn fail_a_flush(&mut self, at: usize) {
        // `None` stands for the kernel's own write-back.
        let operation =
            self.fault_rng.pick(&[Some(Operation::Flush), Some(Operation::Flush), None, Some(Operation::SyncDir)]);
        let nth = self.fault_rng.between(1, 5);
        let path = self.fault_rng.pick(&["topics", "topics", "qstate", "metadata", ""]);
        let path = if path == "topics" && nth.is_multiple_of(3) { "journal/" } else { path };
        let machine = &mut self.brokers[at];
        match operation {
            Some(operation) => machine.disk.inject(Fault::new(operation, nth).on(path)),
            None => machine.disk.fail_write_back(),
        }
        machine.disk_fault = true;
    }

    /// Fails a WAL write, or a few calls that truncations, swaps and recoveries need. That loses no data, so the operator
    /// does not restart the broker for that.
    fn fail_in_passing(&mut self, at: usize) {
        // The fault would keep the whole broker from starting.
        let Some(process) = &mut self.brokers[at].process else { return };
        if self.fault_rng.chance(50) {
            return process.refuse_write(true);
        }
        let (operation, path) = self.fault_rng.pick(&PASSING);
        let first = self.fault_rng.between(1, 3);
        for _ in 0..self.fault_rng.between(1, 3) {
            self.brokers[at].disk.inject(Fault::new(operation, first).on(path));
        }
    }

    /// Keeps some logs of a process that has just started from opening.
    pub(super) fn disturb_opening(&mut self, at: usize) {
        if self.phase == Phase::Safety && self.options.faults.passing_ms > 0 && self.fault_rng.chance(50) {
            self.fail_in_passing(at);
        }
    }

    /// Delays the machine's current and new disk operations for 1 to 10 seconds.
    fn hang_the_disk(&mut self, at: usize) {
        let length = self.fault_rng.between(1_000_000, 10_000_000);
        self.brokers[at].disk_hangs_until = self.micros() + length;
    }

    pub(super) fn fill_the_disk(&mut self, at: usize) {
        let Ok(space) = self.brokers[at].disk.space() else { return };
        if space.total < 1 << 40 {
            return;
        }
        let room = self.fault_rng.pick(&[0, 4_096, 65_536]);
        self.brokers[at].disk.set_capacity(Some(space.total - space.free + room));
        let long = self.options.faults.full_long_percent;
        let length = if long > 0 && self.fault_rng.chance(long) { FULL_LONG } else { FULL };
        let length = self.fault_rng.between(length.0, length.1);
        self.after(length, Happening::DiskFreed(at));
    }

    /// Makes a machine's wall clock jump. With a single broker, the clients share that clock.
    fn jump_a_clock(&mut self, at: usize) {
        let jump = i64::try_from(self.fault_rng.below(2 * JUMP)).unwrap_or(0) - i64::try_from(JUMP).unwrap_or(0);
        // After a long jump, delayed jobs would not be due within the run.
        let jump = if self.options.queue().is_some() { jump / 500 } else { jump };
        self.read_wall_clocks();
        self.brokers[at].clock.ahead += jump;
        if self.brokers.len() == 1 {
            self.ahead += jump;
        } else {
            self.brokers[at].clock.ahead = self.brokers[at].clock.ahead.max(-MOST_BEHIND);
        }
    }

    /// Picks a random partition that machine `at` leads, and requests a leadership transfer to a random voter.
    fn transfer(&mut self, at: usize) {
        let Some(process) = &self.brokers[at].process else { return };
        let led: Vec<_> =
            process.views().filter(|view| view.leader_epoch().is_some()).map(|view| view.partition).collect();
        if led.is_empty() || self.brokers[at].paused.is_some() {
            return;
        }
        let chosen = usize::try_from(self.fault_rng.below(led.len() as u64)).unwrap_or(0);
        self.transfer_partition(at, led[chosen]);
    }

    /// Asks the leader of `partition` on machine `at` to hand the leadership to a random voter.
    pub(super) fn transfer_partition(&mut self, at: usize, partition: TopicPartition) {
        let Some(raft) = self.brokers[at].process.as_deref().and_then(|process| process.consensus(partition)) else {
            return;
        };
        let voters: Vec<ReplicaKey> = raft.configuration().voters.iter().map(|voter| voter.key).collect();
        let to = usize::try_from(self.fault_rng.below(voters.len() as u64)).unwrap_or(0);
        let Some(to) = voters.get(to).copied() else { return };
        let event = Event::Message(Message::Replica(partition, ReplicaEvent::Transfer { to }));
        self.trace
            .line(self.micros(), format_args!("{} is asked to hand {partition} over to {to}", self.brokers[at].broker));
        self.broker(at, event);
    }

    /// Holds back all messages from the sessions of machine `at` to its replica of `partition`, for `length` µs.
    pub(super) fn delay_news(&mut self, at: usize, partition: TopicPartition, length: u64) {
        let until = self.micros() + length;
        let last = self.brokers[at].channels.entry((Address::Sessions, Address::Replica(partition))).or_default();
        *last = until.max(*last);
    }

    fn reset_a_link(&mut self) {
        let at = usize::try_from(self.fault_rng.below(self.links.len() as u64)).unwrap_or(0);
        if let Some(link) = self.links.keys().nth(at).copied() {
            self.reset(link);
        }
    }

    /// Ends all faults and begins the healing phase.
    pub(super) fn calm(&mut self) {
        self.trace.line(self.micros(), format_args!("calm"));
        self.phase = Phase::Healing;
        self.deadline = self.micros() + HEAL;
        for at in 0..self.brokers.len() {
            self.calm_machine(at);
        }
        self.unblock_all_routes();
        self.end_replacement();
        for seat in 0..self.seats.len() {
            self.with_client(seat, |_| {});
        }
    }

    /// Restarts a broker that meets a write-back error from before the calm, as its operator would. The kernel keeps
    /// such an error until a process flushes the file.
    pub(super) fn restart_after_late_errors(&mut self) {
        for at in 0..self.brokers.len() {
            let machine = &self.brokers[at];
            if self.phase == Phase::Healing && machine.disk_fault && machine.earlier_disk_fault && machine.number() > 0
            {
                self.crash(at, false);
            }
        }
    }

    pub(super) fn calm_machine(&mut self, at: usize) {
        let machine = &mut self.brokers[at];
        machine.disk.set_capacity(None);
        machine.disk_hangs_until = 0;
        PASSING.iter().for_each(|(operation, _)| machine.disk.withdraw(*operation));
        machine.process.iter_mut().for_each(|process| process.refuse_write(false));
        let number = machine.number();
        let armed = machine.power_armed;
        let faulty = machine.is_disk_at_fault();
        let restart = self.fault_rng.chance(30) && !self.options.faults.is_calm();
        self.resume(number);
        if armed {
            self.crash(at, true);
        } else if self.brokers[at].number() > 0 && (faulty || restart) {
            self.crash(at, false);
        }
    }
}
