//! Starts and crashes broker processes, and checks which data has survived.

use millrace_cluster::Contact;
use millrace_raft::Status;
use millrace_replica::PartitionView;
use millrace_storage::CrashKind;
use millrace_types::{BrokerId, TopicPartition};

use super::machine::Duty;
use super::network::home;
use super::setup::config;
use super::{Phase, World};
use crate::broker::{self, Entry, Happening, Net, Notice, Process};
use crate::invariant::linearizable::Asked;
use crate::invariant::watermark::{self, Watermarks};

impl World {
    /// Ends the process and schedules a restart. If `power` is set, the machine loses power too.
    pub(super) fn crash(&mut self, at: usize, power: bool) {
        let machine = &mut self.brokers[at];
        let number = machine.number();
        machine.notices.clear();
        let has_run = machine.process.take().is_some();
        machine.unformatted = None;
        machine.discovery_state.close();
        machine.asked = Asked::default();
        machine.paused = None;
        machine.channels.clear();
        machine.disk = machine.disk.crash(if power { CrashKind::Power } else { CrashKind::Process });
        machine.earlier_disk_fault = (machine.earlier_disk_fault || machine.disk_fault) && !power;
        machine.disk_fault = false;
        machine.power_armed = false;
        machine.off = power;
        machine.boot += u64::from(power);
        // Drop the responses in flight after a power loss or a failed flush. After a failed flush, the restarted broker
        // truncates its unflushed records, and the checkers stop expecting them. If a client then received a late
        // acknowledgement of such a record, the checkers would wrongly expect it again.
        let silent = power || !machine.unflushable.is_empty();
        self.trace.line(self.micros(), format_args!("crash of {number} power={power}"));
        self.close_wires_of(at, number, power);
        let links: Vec<u64> = self.links.keys().copied().filter(|link| home(*link) == at).collect();
        for link in links {
            if silent {
                // Responses in flight are lost. Each client notices the lost connection after a random delay.
                let late = self.net_rng.pick(&[0, 5_000, 400_000]);
                let late = self.net_rng.below(late + 1);
                if let Some(known) = self.links.remove(&link) {
                    let lost = self.new_link(at);
                    self.links.insert(lost, known);
                    self.after(late, Happening::Net(Net::Lost(lost)));
                }
            } else {
                self.send_down(link, Net::Lost(link));
            }
        }
        self.maybe_corrupt(at);
        if has_run {
            self.maybe_damage_journals(at);
        }
        let pause = self.fault_rng.pick(&[1_000, 50_000, 200_000]);
        let pause = self.fault_rng.between(1, pause);
        self.after(pause, Happening::Start(at));
    }

    /// Starts the broker on machine `at`, unless it is running or the machine is spare or dead.
    pub(super) fn start(&mut self, at: usize) {
        if self.brokers[at].number() > 0 || self.brokers[at].duty == Duty::Spare || self.degraded.dead == Some(at) {
            return;
        }
        self.starts += 1;
        self.copy_disk(at);
        self.copy_for_clone(at);
        let percent = self.options.faults.start_power_percent;
        if self.phase == Phase::Safety && self.fault_rng.chance(percent) && self.brokers[at].may_restart() {
            let changes = self.fault_rng.below(80);
            self.arm_power(at, changes);
            let within = self.fault_rng.between(1, 60_000);
            self.after(within, Happening::Crash { process: self.starts, power: true });
        }
        self.brokers[at].off = false;
        match self.brokers[at].entry {
            Entry::Join { .. } => self.start_joining(at, self.starts),
            Entry::File | Entry::Alone => self.start_bound(at, self.starts, Vec::new()),
        }
    }

    /// Starts process `number` of a broker that need not ask to join: its directory already belongs to a cluster, or it
    /// was started without `--join`.
    ///
    /// If the broker has just joined, `contacts` lists the brokers known to the member that admitted it.
    pub(super) fn start_bound(&mut self, at: usize, number: u64, contacts: Vec<Contact>) {
        let own = self.brokers[at].broker;
        let others: Vec<BrokerId> =
            self.members().map(|other| other.broker).filter(|id| *id != own && id.0 >= 0).collect();
        let rng = self.rng.split();
        let config = self.with_other_file(at, number, config(&self.options, self.brokers[at].broker));
        let machine = &mut self.brokers[at];
        for other in others {
            *machine.missed_starts.entry(other).or_default() += 1;
        }
        let started = broker::start(broker::Start {
            number,
            cluster: &self.cluster,
            broker: machine.broker,
            entry: &machine.entry,
            peer: &machine.peer,
            release_level: machine.release_level(&self.options),
            contacts,
            disk: &machine.disk,
            is_damaged: machine.is_damaged,
            boot_id: format!("boot-{}", machine.boot),
            config: &config,
            journal_room: self.options.journal_room,
            shared_journal: self.options.shared_journal(),
            segment_divisor: self.options.segment_divisor,
            first_flushed: self.options.first_flushed,
            security: self.options.security,
            tiered: self.options.tiered,
            rng,
        });
        let off = machine.power_went_off();
        match started {
            Ok(process) if !off => self.begin(at, process),
            Ok(_) => self.crash(at, true),
            Err(error) => self.start_failed(at, &error),
        }
    }

    /// Ends a process that cannot start. This is a violation unless a power loss or a disk fault explains it.
    pub(super) fn start_failed(&mut self, at: usize, error: &str) {
        let machine = &self.brokers[at];
        let off = machine.power_went_off();
        // An intruder (a broker that the cluster must refuse) may fail to start too. It may run on a copy of a member's
        // disk, which inherits the faults of the original disk.
        let excused = off || machine.disk_is_limited() || machine.is_disk_at_fault() || machine.duty == Duty::Intruder;
        self.trace.line(self.micros(), format_args!("start {} failed: {error}", self.starts));
        if !excused {
            self.history.violated("start", format!("the broker does not start: {error}"));
        }
        self.crash(at, off);
    }

    /// Records the start of `process` on machine `at`, and lets its cores begin.
    fn begin(&mut self, at: usize, process: Process) {
        let number = process.number();
        let key = process.key();
        let incarnation = process.incarnation();
        self.trace.line(self.micros(), format_args!("start {number} incarnation {incarnation}"));
        let machine = &mut self.brokers[at];
        machine.watermarks = Watermarks::default();
        machine.is_damaged = false;
        if machine.duty == Duty::Member {
            machine.key = Some(key);
            machine.cluster_id = Some(process.cluster_id().to_owned());
            self.history.check(self.epochs.started(key.broker, incarnation));
            self.watch_binding(at);
        }
        self.start_discovery(at, &process);
        self.brokers[at].process = Some(Box::new(process));
        self.disturb_opening(at);
        self.with_process(at, Process::begin);
        self.start_fetcher(at);
        self.start_backups(at);
        self.start_services(at);
    }

    /// Checks the step in which a replica has stopped.
    fn watch_last_step(&mut self, at: usize, partition: TopicPartition, status: &Status, view: &PartitionView) {
        self.watch_recreated(at, view);
        self.watch_last_commit(at, view);
        let machine = &mut self.brokers[at];
        if let (Some(key), Some(mirror)) = (machine.key, machine.mirrors.get_mut(&partition)) {
            self.ghosts.entry(partition).or_default().record_acknowledged(key, mirror, status);
        }
    }

    /// Checks that an injected fault explains why a log cannot be opened, and whether that passes.
    fn log_not_opened(&mut self, at: usize, partition: TopicPartition, is_passing: bool) {
        let machine = &mut self.brokers[at];
        let is_injected = is_passing && self.options.faults.passing_ms > 0;
        if !is_injected && !machine.is_disk_at_fault() && !machine.disk_is_limited() {
            self.history.violated("start", format!("the log of {partition} cannot be opened"));
        }
        if !is_passing {
            machine.disk_fault = true;
            machine.unflushable.insert(partition);
        }
    }

    /// Passes a notice from the process to the checkers.
    pub(super) fn notice(&mut self, at: usize, notice: &Notice) {
        match notice {
            Notice::Opened { partition, end, suffix_lost, damaged: reported_corrupt } => {
                let machine = &mut self.brokers[at];
                machine.watermarks.forget(*partition);
                if *reported_corrupt && machine.has_lost_start(*partition) {
                    machine.corrupted.insert(*partition);
                }
                let boot = machine.boot;
                let before = machine.opened_in.insert(*partition, boot);
                let unflushable = machine.unflushable.remove(partition);
                // The log may have been allowed to lose unflushed records when it was last opened. If the broker
                // crashed again before the checkers inspected the log, they see that loss only now. So carry the
                // permission over to this opening.
                let not_seen = machine.reopened.get(partition) == Some(&true);
                let may_lose = unflushable || not_seen || before != Some(boot);
                machine.reopened.insert(*partition, may_lose);
                let Some(part) = self.part(at, *partition) else { return };
                self.names.insert(*partition, part.clone());
                let corrupted = self.brokers[at].corrupted.contains(partition);
                if *reported_corrupt && !corrupted && self.history.parts.get(&part).is_some_and(|part| !part.corrupt) {
                    self.history.violated("corruption", format!("{part} is intact, but was reported as corrupt"));
                }
                // Check for lost records only if this is the sole replica. Otherwise, other replicas may still have
                // them.
                if before.is_some() && self.options.is_alone(&part.topic) {
                    self.history.check_reopened(&part, *end, may_lose, *suffix_lost);
                }
            }
            Notice::Reachable { peer, by } => {
                if let Some(other) = self.place_of(*peer) {
                    self.brokers[other].missed_starts.insert(*by, 0);
                }
                self.watch_session(at, *peer);
            }
            Notice::Asked { call } => self.command_asked(at, *call),
            Notice::Answered { call, result } => self.command_answered(at, *call, result),
            Notice::Stray { what } => self.history.violated("fence", what.clone()),
            Notice::Violated { what } => self.history.violated("state", what.clone()),
            Notice::Tapped(Ok(counts)) => self.count_guarded(at, *counts),
            Notice::Tapped(Err(violation)) => self.history.check(Err(violation.clone())),
            Notice::Offline { partition, is_passing } => self.log_not_opened(at, *partition, *is_passing),
            Notice::Stopped { partition, status, view } => self.watch_last_step(at, *partition, status, view),
            Notice::Left { partition, members } => {
                let key = self.brokers[at].key.filter(|key| !self.gone.contains(key));
                if let Some(key) = key {
                    self.ghosts.entry(*partition).or_default().holds(key, members);
                }
            }
            Notice::Removed { partition, retired } => self.removed(at, *partition, *retired),
            Notice::FlushFailed { partition } => {
                self.brokers[at].unflushable.insert(*partition);
                self.brokers[at].disk_fault |= self.phase == Phase::Healing;
            }
            // In a cluster, an `acks=1` record can be acknowledged before the high watermark passes it.
            Notice::Acknowledged { .. } if self.options.copies() > 1 => {}
            Notice::Acknowledged { partition, offset, high_watermark } => {
                self.history.check(watermark::covers(*partition, *offset, *high_watermark));
            }
            Notice::StoppedCleanly => self.crash(at, false),
        }
    }
}
