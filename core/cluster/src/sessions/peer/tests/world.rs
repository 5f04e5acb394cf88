//! The simulated host: it provides time, connections and disks, and carries out effects.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_raft::Message;
use millrace_replica::Core;
use millrace_support::{Scheduler, SeededRng};
use millrace_types::{DirectoryId, Instant, Now, TopicPartition};

use super::invariant;
use super::network::{Connection, name, of_name};
use super::plan::{Plan, Profile};
use super::process::{
    CATCH_UP, CLASSES, CONTROL, Disk, Process, SLOTS, accepted, broker, channel, io_event, message, partition,
    send_event,
};
use crate::frame::Frame;
use crate::sessions::codec::{Hello, IncomingFrame, LENGTH_LEN, PeerFrame, PeerMessage, decode, keepalive_frame};
use crate::sessions::{
    LinkId, OutgoingFrames, PeerEvent, Sent, SessionNotice, SessionsEffect, SessionsEvent, SocketEffect, StoredStart,
};

/// The simulated time at which fault injection ends, in microseconds.
pub(crate) const FAULTS_END: u64 = 1_800_000;
/// The simulated time at which the last test messages are sent, in microseconds.
pub(crate) const PROBE: u64 = 4_600_000;
const END: u64 = 5_400_000;
const TURN: u64 = 25_000;
const CHECK: u64 = 50_000;

/// A violation of an invariant.
#[derive(Debug, Clone)]
pub(crate) struct Violated {
    pub(crate) invariant: &'static str,
    pub(crate) text: String,
}

#[derive(Debug)]
pub(crate) enum Action {
    Dial { process: usize, channel: u8, attempt: u64 },
    Bytes { connection: usize, end: usize, frame: Bytes },
    Reset { connection: usize, end: usize },
    Keepalive { connection: usize, end: usize, every: u64 },
    Timer { process: usize, number: u64 },
    Written { process: usize, link: LinkId, bytes: usize },
    Store { process: usize, token: u64, seen: StoredStart },
    Turn { process: usize },
    Fault,
    Restart { side: usize, disk: usize },
    Probe,
    Check,
}

/// The complete state of a simulated run.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) rng: SeededRng,
    pub(crate) now: u64,
    pub(crate) actions: Scheduler<Action>,
    pub(crate) processes: Vec<Process>,
    pub(crate) disks: Vec<Disk>,
    pub(crate) connections: Vec<Connection>,
    /// For each side, the time until which all its incoming traffic is delayed.
    pub(crate) blocked: [u64; 2],
    /// For each side, the last hello that it has received on an incoming connection.
    pub(crate) hellos: [Option<Hello>; 2],
    pub(crate) snapshots: [Option<Disk>; 2],
    pub(crate) restarts: u64,
    pub(crate) steps: u64,
    pub(crate) delivered: u64,
    pub(crate) seen: BTreeMap<&'static str, u64>,
    pub(crate) violation: Option<Violated>,
}

impl World {
    pub(crate) fn new(plan: Plan) -> Self {
        let rng = SeededRng::congruential(plan.seed.wrapping_add(77));
        let mut world = Self {
            plan,
            rng,
            now: 1_000,
            actions: Scheduler::default(),
            processes: Vec::new(),
            disks: Vec::new(),
            connections: Vec::new(),
            blocked: [0; 2],
            hellos: [None, None],
            snapshots: [None, None],
            restarts: 0,
            steps: 0,
            delivered: 0,
            seen: BTreeMap::new(),
            violation: None,
        };
        for side in 0..2 {
            let disk = world.format();
            world.boot(side, disk);
        }
        world.after(CHECK, Action::Check);
        world
    }

    /// Adds an empty disk and returns its index.
    pub(crate) fn format(&mut self) -> usize {
        let directory = DirectoryId::from_u128(0xd000 + self.disks.len() as u128);
        let remembered = BTreeMap::new();
        let accepted = BTreeMap::new();
        self.disks.push(Disk { directory, starts: Vec::new(), reported: None, remembered, accepted });
        self.disks.len() - 1
    }

    /// Starts a process on a disk.
    pub(crate) fn boot(&mut self, side: usize, disk: usize) -> usize {
        let nonce = self.rng.below(1 << 30);
        let settings = self.plan.settings[side].clone();
        let mut process = Process::new(side, disk, &mut self.disks[disk], settings, nonce);
        process.born = self.now;
        self.processes.push(process);
        let process = self.processes.len() - 1;
        self.step(process, SessionsEvent::Start);
        self.after(TURN, Action::Turn { process });
        process
    }

    pub(crate) fn instant(&self) -> Instant {
        Instant::from_micros(self.now)
    }

    pub(crate) fn after(&mut self, delay: u64, action: Action) {
        self.actions.push(self.now + delay, action);
    }

    pub(crate) fn violate(&mut self, invariant: &'static str, text: String) {
        let text = format!("at {} us: {text}", self.now);
        self.violation.get_or_insert(Violated { invariant, text });
    }

    /// Runs the whole plan.
    pub(crate) fn run(&mut self) {
        if self.plan.profile != Profile::Calm {
            let pause = self.rng.below(self.plan.pause * 2);
            self.after(pause, Action::Fault);
        }
        self.after(PROBE, Action::Probe);
        self.run_until(END);
        if self.violation.is_none() {
            invariant::at_end(self);
        }
    }

    pub(crate) fn run_until(&mut self, end: u64) {
        while self.violation.is_none()
            && let Some((at, action)) = self.actions.pop_until(end)
        {
            self.now = at;
            self.act(action);
        }
        self.now = self.now.max(end);
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Dial { process, channel, attempt } => self.dial(process, channel, attempt),
            Action::Bytes { connection, end, frame } => self.arrive(connection, end, frame),
            Action::Reset { connection, end } => self.reset(connection, end),
            Action::Keepalive { connection, end, every } => {
                let process = self.connections[connection].ends[end];
                let closed = self.connections[connection].closed[end];
                if process.is_some_and(|process| self.processes[process].alive) && !closed {
                    self.transmit(connection, end, keepalive_frame(self.now));
                    self.after(every, Action::Keepalive { connection, end, every });
                }
            }
            Action::Timer { process, number } if self.processes[process].timer == number => {
                self.step(process, SessionsEvent::Timer(Instant::from_micros(self.now)));
            }
            Action::Timer { .. } => {}
            Action::Written { process, link, bytes } => {
                self.io(process, PeerEvent::Written { connection: link, bytes })
            }
            Action::Store { process, token, seen } if self.processes[process].alive => {
                let disk = self.processes[process].disk;
                self.disks[disk].remembered.insert(seen.directory, seen.start);
                self.io(process, PeerEvent::Remembered { token });
            }
            Action::Store { .. } => {}
            Action::Turn { process } => self.turn(process),
            Action::Fault => self.fault(),
            Action::Restart { side, disk } => {
                self.boot(side, disk);
            }
            Action::Probe => {
                for process in 0..self.processes.len() {
                    (0..SLOTS).for_each(|slot| self.send(process, slot));
                    self.step(process, SessionsEvent::TurnEnded);
                }
            }
            Action::Check => {
                invariant::at_rest(self);
                self.after(CHECK, Action::Check);
            }
        }
    }

    /// Connects `process` to a random live process of the other side. The dial is refused if none is alive.
    fn dial(&mut self, process: usize, channel: u8, attempt: u64) {
        let other = 1 - self.processes[process].side;
        let living: Vec<usize> = (0..self.processes.len())
            .filter(|at| self.processes[*at].side == other && self.processes[*at].alive)
            .collect();
        let Some(drawn) =
            self.rng.below(living.len().max(1) as u64).try_into().ok().and_then(|at: usize| living.get(at))
        else {
            return self.io(process, PeerEvent::DialFailed { channel, attempt, refused: true });
        };
        self.connections.push(Connection::new(Some(process), *drawn, channel));
        let connection = name(self.connections.len() - 1, 0);
        self.io(process, PeerEvent::Connected { channel, attempt, connection });
    }

    /// Sends a frame from an end of a connection to the other.
    fn transmit(&mut self, connection: usize, from: usize, frame: Bytes) {
        let at = self.arrival(connection, 1 - from);
        if !self.connections[connection].mute[1 - from] {
            self.after(at - self.now, Action::Bytes { connection, end: 1 - from, frame });
        }
    }

    /// Picks a random arrival time for data sent to `end` now, such that the data never overtakes earlier data.
    fn arrival(&mut self, connection: usize, end: usize) -> u64 {
        let delay = 1 + self.rng.below(self.plan.delay);
        let Some(process) = self.connections[connection].ends[end] else { return self.now + delay };
        let blocked = self.blocked[self.processes[process].side];
        let arrived = &mut self.connections[connection].arrived[end];
        let at = (self.now + delay).max(blocked).max(arrived.as_micros());
        *arrived = Instant::from_micros(at);
        at
    }

    fn arrive(&mut self, connection: usize, end: usize, frame: Bytes) {
        let Some(process) = self.connections[connection].ends[end] else { return };
        let greets = end == 1 && !std::mem::replace(&mut self.connections[connection].greeted, true);
        let frame = frame.slice(LENGTH_LEN..);
        let frames = &mut self.connections[connection].frames[end];
        *frames = (frames.0 + 1, Instant::from_micros(self.now));
        let link = name(connection, end);
        if !greets {
            return self.receive(process, link, frame.into());
        }
        let Ok(PeerFrame::Hello(hello)) = decode(frame) else { panic!("the first frame is a hello") };
        self.hellos[self.processes[process].side] = Some(hello.clone());
        self.step(process, accepted(link, &hello));
    }

    /// Passes a frame to the replicas of `process` if it has a shortcut, and otherwise to the core.
    fn receive(&mut self, process: usize, connection: LinkId, frame: IncomingFrame) {
        let mut delivery = None;
        let left = if self.plan.takes_shortcuts && self.processes[process].alive {
            let deliver = |from, messages| delivery = Some(SessionsEffect::Deliver { from, messages });
            self.processes[process].shortcuts.deliver(connection, frame, deliver)
        } else {
            Some(frame)
        };
        if let Some(delivery) = delivery {
            *self.seen.entry("shortcut").or_default() += 1;
            invariant::at_effect(self, process, &delivery);
            self.carry_out(process, delivery);
        }
        let at = self.instant();
        self.io(
            process,
            left.map_or(PeerEvent::Progress { connection, at }, |frame| PeerEvent::Frame { connection, frame }),
        );
    }

    /// Reports to the process at `end` that the connection is closed.
    pub(crate) fn reset(&mut self, connection: usize, end: usize) {
        let Some(process) = self.connections[connection].ends[end] else { return };
        if !std::mem::replace(&mut self.connections[connection].closed[end], true) {
            self.io(process, PeerEvent::Closed { connection: name(connection, end) });
        }
    }

    /// Sends a random number of messages, and ends the turn.
    fn turn(&mut self, process: usize) {
        if !self.processes[process].alive {
            return;
        }
        if self.now < PROBE - 1_000_000 {
            for _ in 0..self.rng.below(self.plan.messages + 1) {
                let slot = usize::try_from(self.rng.below(SLOTS as u64)).expect("small");
                self.send(process, slot);
            }
            self.step(process, SessionsEvent::TurnEnded);
            self.after(TURN, Action::Turn { process });
        }
    }

    /// Sends the next test message of `slot` (one message class of one partition), if the session is up.
    pub(crate) fn send(&mut self, process: usize, slot: usize) {
        let length = usize::try_from(self.rng.below(self.plan.records)).expect("small");
        let source = &mut self.processes[process];
        if !source.up || !source.alive {
            return;
        }
        source.sent[slot] += 1;
        let serial = source.sent[slot];
        let class = slot % CLASSES;
        let records = if class == CONTROL { Frame::new() } else { Frame::from(Bytes::from(vec![1; length])) };
        let message = message(slot, process, serial, records);
        let catch_up = class == CATCH_UP;
        let left =
            if self.plan.takes_shortcuts { self.send_by_shortcut(process, message, catch_up) } else { Some(message) };
        if let Some(message) = left {
            self.step(process, send_event(self.processes[process].side, message, catch_up));
        }
    }

    /// Sends a message, a response as part of a stream. Returns the message if the core must send it.
    fn send_by_shortcut(&mut self, process: usize, mut message: PeerMessage, catch_up: bool) -> Option<PeerMessage> {
        if let Message::FetchResponse(response) = &mut message.message {
            response.stream = 1;
        }
        let Process { shortcuts, side, .. } = &self.processes[process];
        let mut frames = OutgoingFrames::default();
        match shortcuts.send(broker(1 - side), message, catch_up, &mut frames) {
            Sent::ForCore(message) => return Some(message),
            Sent::NoSession => self.violate("shortcuts", "the replicas know a session without a route".to_owned()),
            Sent::Done => {}
        }
        for (_, link, frame) in frames.take() {
            let (connection, end) = of_name(link);
            self.transmit(connection, end, frame.seal().to_bytes());
        }
        None
    }

    fn io(&mut self, process: usize, event: PeerEvent) {
        self.step(process, io_event(self.processes[process].side, event));
    }

    /// Delivers an event to a process, and carries out the effects.
    pub(crate) fn step(&mut self, process: usize, event: SessionsEvent) {
        if !self.processes[process].alive || self.violation.is_some() {
            return;
        }
        self.steps += 1;
        let mut effects = Vec::new();
        let now = Now { instant: self.instant(), wall: 0 };
        self.processes[process].core.step(now, event, &mut effects);
        for effect in effects {
            invariant::at_effect(self, process, &effect);
            self.carry_out(process, effect);
        }
        invariant::after_step(self, process);
    }

    fn refetch(&mut self, process: usize, partitions: &[TopicPartition]) {
        *self.seen.entry("refetch").or_default() += 1;
        let process = &mut self.processes[process];
        let opened = process.opened;
        let channels = process.core.peer().channels();
        process.notify(|slot| channel(slot, channels) == opened && partitions.contains(&partition(slot)));
    }

    fn carry_out(&mut self, process: usize, effect: SessionsEffect) {
        match effect {
            SessionsEffect::Socket(SocketEffect::Dial { channel, attempt, .. }) => {
                let delay = 1 + self.rng.below(self.plan.delay);
                self.after(delay, Action::Dial { process, channel, attempt });
            }
            SessionsEffect::Socket(SocketEffect::Write { connection: link, frame }) => {
                let (connection, end) = of_name(link);
                let delay = self.rng.below(2_000);
                let bytes = frame.size();
                self.after(delay, Action::Written { process, link, bytes });
                self.transmit(connection, end, frame.seal().to_bytes());
            }
            SessionsEffect::Socket(SocketEffect::Keepalives { connection: link, every }) => {
                let (connection, end) = of_name(link);
                let every = u64::try_from(every.as_micros()).expect("small");
                self.processes[process].opened = self.connections[connection].channel;
                self.after(0, Action::Keepalive { connection, end, every });
            }
            SessionsEffect::Socket(SocketEffect::Close { connection: link, .. }) => {
                let (connection, end) = of_name(link);
                self.connections[connection].closed[end] = true;
                let at = self.arrival(connection, 1 - end);
                if !self.connections[connection].mute[1 - end] {
                    self.after(at - self.now, Action::Reset { connection, end: 1 - end });
                }
            }
            SessionsEffect::Remember { token, seen } => {
                let at = (self.now + 1 + self.rng.below(self.plan.wal_write)).max(self.processes[process].wal_write);
                self.processes[process].wal_write = at;
                self.after(at - self.now, Action::Store { process, token, seen });
            }
            SessionsEffect::WalHeartbeat(_) | SessionsEffect::CallsLost(_) => {
                unreachable!("these brokers send neither WAL heartbeats nor calls")
            }
            SessionsEffect::Reported { start, .. } => {
                let disk = self.processes[process].disk;
                self.disks[disk].reported = Some(start);
            }
            SessionsEffect::Reachable(_) => {
                let process = &mut self.processes[process];
                process.up = true;
                process.sessions += 1;
                process.notify(|_| true);
            }
            SessionsEffect::Unreachable(_) => {
                self.processes[process].up = false;
                self.processes[process].notify(|_| true);
            }
            SessionsEffect::Deliver { messages, .. } => self.delivered += messages.len() as u64,
            SessionsEffect::Notify { partitions, notice: SessionNotice::Refetch } => self.refetch(process, &partitions),
            SessionsEffect::Refused { reason, .. } => {
                let name = match reason {
                    crate::sessions::codec::Refusal::Stale { .. } => "stale",
                    crate::sessions::codec::Refusal::History { .. } => "history",
                    crate::sessions::codec::Refusal::Cloned => "cloned",
                    crate::sessions::codec::Refusal::Taken => "taken",
                    _ => "another refusal",
                };
                *self.seen.entry(name).or_default() += 1;
            }
            SessionsEffect::Shortcut(change) => self.processes[process].shortcuts.apply(change),
            SessionsEffect::Subsystem { .. } | SessionsEffect::Notify { .. } => {}
            SessionsEffect::Timer(at) => {
                self.processes[process].timer += 1;
                let number = self.processes[process].timer;
                let at = at.as_micros().max(self.now + 1_000);
                if at < u64::MAX / 2 {
                    self.after(at - self.now, Action::Timer { process, number });
                }
            }
        }
    }
}
