//! Dispatches one event to a broker, a client or the network, and checks the result.

use std::time::Duration;

use millrace_cluster::sessions::SessionsEvent;
use millrace_node::host::{Address, Message};
use millrace_replica::{PartitionOp, ReplicaEvent};
use millrace_types::TopicPartition;

use super::machine::{Duty, Machine};
use super::{MAX_EVENTS, World};
use crate::broker::{Clock, Event, Happening, Net, Port, Process, Wire};
use crate::observed::Part;
use crate::queue::Micros;

/// How often to check whether a hung disk has recovered, in microseconds.
const HUNG_DISK_POLL: u64 = 100_000;

impl World {
    /// Handles the next event.
    pub(super) fn step(&mut self) {
        let Some((at, happening)) = self.queue.pop() else {
            self.history.violated("liveness", "the event queue is empty before the end of the run".to_owned());
            return;
        };
        self.events += 1;
        if self.events > MAX_EVENTS {
            self.history.violated("liveness", format!("the run did not end within {MAX_EVENTS} events"));
        }
        self.advance_to(at);
        self.happen(happening);
    }

    pub(super) fn advance_to(&mut self, at: Micros) {
        self.now = Clock { ahead: self.ahead, ..Clock::default() }.now(at);
    }

    pub(super) fn micros(&self) -> Micros {
        self.now.instant.as_micros()
    }

    pub(super) fn after(&mut self, delay: Micros, happening: Happening) {
        self.queue.push(self.micros() + delay, happening);
    }

    /// The machines whose brokers belong to the cluster, or are meant to join it.
    pub(super) fn members(&self) -> impl Iterator<Item = &Machine> {
        self.brokers.iter().filter(|machine| machine.duty == Duty::Member)
    }

    /// Returns the index of the machine that runs `process`.
    pub(super) fn machine_of(&self, process: u64) -> Option<usize> {
        self.brokers.iter().position(|machine| machine.number() == process && process > 0)
    }

    pub(super) fn happen(&mut self, happening: Happening) {
        let Some(happening) = self.defer_if_paused(happening).and_then(|happening| self.defer_if_disk_hangs(happening))
        else {
            return;
        };
        match happening {
            Happening::Broker(process, event) => {
                if let Some(at) = self.machine_of(process) {
                    self.broker(at, event);
                }
            }
            Happening::DiscoveryEvent(process, event) => {
                if let Some(at) = self.machine_of(process) {
                    self.on_discovery_event(at, *event);
                }
            }
            Happening::Net(net) => self.net(net),
            Happening::Wire(wire) => self.wire(wire),
            Happening::Client(seat) => self.client_wakes(seat),
            Happening::Fault(kind) => self.fault(kind),
            Happening::Action => self.act(),
            Happening::Unseat(at) => self.unseat(at),
            Happening::StoreCall(process, call) => self.serve_call(process, call),
            Happening::LateCall(request) => self.land_late(&request),
            Happening::Recovery(at, step) => self.recover(at, step),
            Happening::Crash { process, power } => {
                if let Some(at) = self.machine_of(process) {
                    self.crash(at, power);
                }
            }
            Happening::Start(at) => self.start(at),
            Happening::Resume(process) => self.resume(process),
            Happening::OutageEnded(outage) => self.unblock_routes(outage),
            Happening::DiskFreed(at) => self.brokers[at].disk.set_capacity(None),
            Happening::Calm => self.calm(),
            Happening::Look => self.look(),
        }
    }

    /// Holds the event back and returns `None` if its target process is paused. Otherwise returns the event.
    fn defer_if_paused(&mut self, happening: Happening) -> Option<Happening> {
        let at = match &happening {
            Happening::Broker(process, _)
            | Happening::DiscoveryEvent(process, _)
            | Happening::Wire(Wire::Dialed { process, .. }) => self.machine_of(*process),
            Happening::Wire(
                Wire::Frame { link, accepted, .. }
                | Wire::End { link, accepted }
                | Wire::Written { link, accepted, .. }
                | Wire::Progress { link, accepted }
                | Wire::Keepalive { link, accepted, .. },
            ) => self.wires.process(*link, *accepted).and_then(|process| self.machine_of(process)),
            Happening::Net(Net::Connect(link) | Net::Up(link, _) | Net::HungUp(link)) => {
                Some(super::network::home(*link))
            }
            _ => None,
        };
        let waits = at.and_then(|at| self.brokers.get_mut(at)).and_then(|machine| machine.paused.as_mut());
        match waits {
            Some(waits) => {
                waits.push(happening);
                None
            }
            None => Some(happening),
        }
    }

    /// Reschedules the event and returns `None` if it is the completion of work on a hung disk. Otherwise returns the
    /// event.
    fn defer_if_disk_hangs(&mut self, happening: Happening) -> Option<Happening> {
        let Happening::Broker(process, Event::Flushed | Event::Committed | Event::JobDone | Event::Journaled) =
            &happening
        else {
            return Some(happening);
        };
        let until = self.machine_of(*process).map_or(0, |at| self.brokers[at].disk_hangs_until);
        if until <= self.micros() {
            return Some(happening);
        }
        // Retry after a short interval instead of at `until`, because the hang ends early if fault injection ends. The
        // fixed interval keeps the disk's completions in order.
        self.queue.push(self.micros() + HUNG_DISK_POLL, happening);
        None
    }

    /// Pauses the process for `length` microseconds.
    pub(super) fn pause(&mut self, at: usize, length: u64) {
        let now = self.micros();
        let machine = &mut self.brokers[at];
        let process = machine.number();
        if process > 0 && machine.paused.is_none() {
            machine.paused_at = now;
            machine.paused = Some(Vec::new());
            self.after(length, Happening::Resume(process));
        }
    }

    /// Resumes a paused process, and delivers the events held back during the pause. Timer events are delivered last.
    pub(super) fn resume(&mut self, process: u64) {
        let Some(at) = self.machine_of(process) else { return };
        let Some(waiting) = self.brokers[at].paused.take() else { return };
        self.trace.line(self.now.instant.as_micros(), format_args!("process {process} resumes"));
        let is_timer = |happening: &Happening| matches!(happening, Happening::Broker(_, Event::Timer(..)));
        let (timers, others): (Vec<_>, Vec<_>) = waiting.into_iter().partition(is_timer);
        others.into_iter().for_each(|happening| self.happen(happening));
        if self.machine_of(process) == Some(at) {
            let length = Duration::from_micros(self.micros() - self.brokers[at].paused_at);
            let lag = if self.options.degraded.is_some() { length } else { self.options.cluster.reported_lag };
            self.broker(at, Event::Sessions(vec![SessionsEvent::Lag(lag)]));
        }
        timers.into_iter().for_each(|happening| self.happen(happening));
    }

    /// Calls `act` on the process of machine `at`, starts its queued disk work, and handles its notices and network
    /// output. Returns `None` if no process is running, or if the power fails during the step.
    pub(super) fn with_process<T>(
        &mut self,
        at: usize,
        act: impl FnOnce(&mut Process, &mut Port<'_>) -> T,
    ) -> Option<T> {
        let moment = self.micros();
        let echo_percent = self.echo_percent();
        let flush_penalty = self.flush_penalty(at);
        let machine = &mut self.brokers[at];
        let mut process = machine.process.take()?;
        let mut port = Port {
            now: machine.clock.now(moment),
            moment,
            clock: machine.clock,
            label: self.options.is_cluster().then_some(machine.broker),
            process: process.number(),
            queue: &mut self.queue,
            rng: &mut self.port_rng,
            trace: &mut self.trace,
            channels: &mut machine.channels,
            notices: &mut machine.notices,
            mailbox_delay: self.options.mailbox_delay,
            flush_delay: self.options.flush_delay,
            flush_penalty,
            echo_percent,
        };
        let result = act(&mut process, &mut port);
        process.work(&mut port);
        let sent = process.take_sent();
        let number = process.number();
        machine.process = Some(process);
        if machine.power_went_off() {
            machine.record_truncations();
            // Drop this step's output: a machine without power could not have sent it.
            self.crash(at, true);
            return None;
        }
        let notices = std::mem::take(&mut machine.notices);
        if machine.duty == Duty::Member {
            self.watch_reserve(at);
            self.watch_image(at);
            notices.iter().for_each(|notice| self.notice(at, notice));
        }
        self.deliver(at, number, sent);
        Some(result)
    }

    pub(super) fn broker(&mut self, at: usize, event: Event) {
        if let Event::Message(Message::Replica(partition, ReplicaEvent::Call { op, .. })) = &event
            && matches!(op, PartitionOp::WriteMarker { .. })
        {
            self.watch_marker(*partition);
            if let Some(delay) = self.marker_delay() {
                return self.after(delay, Happening::Broker(self.brokers[at].number(), event));
            }
        }
        let changed = match &event {
            Event::Message(Message::Replica(partition, _)) | Event::Timer(Address::Replica(partition), _) => {
                Some(*partition)
            }
            _ => None,
        };
        // Check the replica's Raft configuration only after the two events that can change it: a write has become
        // durable, or the replica has started and loaded its stored configuration.
        let members =
            matches!(&event, Event::Message(Message::Replica(_, ReplicaEvent::Start | ReplicaEvent::WriteDone { .. })));
        let begins_stall = self.watch_noise(at, &event);
        self.with_process(at, |process, port| process.handle(port, event));
        if begins_stall {
            self.stall_for_long(at);
        }
        if let Some(partition) = changed.filter(|_| self.brokers[at].duty == Duty::Member) {
            if members {
                self.watch_members(at, partition);
            }
            self.watch(at, partition);
        }
    }

    /// Returns the partition's name, if it belongs to a permanent topic.
    pub(super) fn part(&self, at: usize, partition: TopicPartition) -> Option<Part> {
        let image = self.brokers[at].process.as_deref()?.image();
        let topic = image.topic_by_id(partition.topic)?;
        let part = Part::new(&topic.name, partition.partition);
        self.history.parts.contains_key(&part).then_some(part)
    }
}
