//! The events of a run, and a broker's access to their queue.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::join::{Answers, DiscoveryRequest};
use millrace_cluster::sessions::{LinkId, SessionsEvent};
use millrace_node::host::{Address, Message, WalWrite};
use millrace_support::SeededRng;
use millrace_tier::{Call, Outcome, Request};
use millrace_types::{BrokerId, Instant, Now};

use super::{Clock, Notice};
use crate::queue::{Micros, Queue};
use crate::trace::Trace;

/// An event inside a broker.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most events are messages, and a box would allocate for each")]
pub enum Event {
    /// A message arrives at a core.
    Message(Message),
    /// The sessions core receives all messages that another core sent to it while handling one event.
    Sessions(Vec<SessionsEvent>),
    /// A core's timer fires, unless the core has since set it to a different time.
    Timer(Address, Instant),
    /// The group flush in progress completes.
    Flushed,
    /// The write-ahead log commit in progress completes.
    Committed,
    /// A failed write to the write-ahead log is tried again.
    Retry(WalWrite),
    /// The storage job in progress completes.
    JobDone,
    /// The metadata journal write in progress completes.
    Journaled,
    /// The store answers a call.
    Stored(Call, Outcome),
}

/// An event on the network between clients and brokers. The `u64` identifies the connection.
#[derive(Debug)]
pub enum Net {
    /// A client connects.
    Connect(u64),
    /// The broker has accepted the connection.
    Accepted(u64),
    /// A frame for the broker, without its length prefix.
    Up(u64, Bytes),
    /// A frame for the broker that the network has held back. Its client has already given up the connection.
    Late {
        /// The connection.
        link: u64,
        /// The frame, without its length prefix.
        frame: Bytes,
        /// For a request of version 1 of the transaction protocol: the number of elections of its kind of coordinator
        /// before the client sent it.
        elections: Option<usize>,
    },
    /// A frame for the client, without its length prefix.
    Down(u64, Bytes),
    /// The client has closed the link, or the network has broken it.
    HungUp(u64),
    /// The client notices that the connection has ended.
    Lost(u64),
}

/// A connection attempt from one broker to another.
#[derive(Debug)]
pub struct Dial {
    /// The number that the connection gets if the dial succeeds.
    pub link: LinkId,
    /// The process number and broker id of the dialer.
    pub from: (u64, BrokerId),
    /// The machine of the dialer, and the machine that has the dialed address.
    pub machines: (usize, usize),
    /// The broker that is dialed.
    pub to: BrokerId,
    /// The index of this connection among the parallel channels between the two brokers.
    pub channel: u8,
    /// The number of the connection attempt.
    pub attempt: u64,
}

/// An event on the network between brokers. Both ends of a connection identify it by the same `LinkId`.
#[derive(Debug)]
pub enum Wire {
    /// A connection attempt reaches the target broker.
    Dial(Dial),
    /// A process learns that its connection attempt has succeeded or failed.
    Dialed {
        /// The process that has dialed.
        process: u64,
        /// The result, as an event for the dialer's sessions core.
        event: Box<SessionsEvent>,
    },
    /// A frame arrives, without its length prefix.
    Frame {
        /// The connection.
        link: LinkId,
        /// `true` if the receiver is the accepting end of the connection, `false` if it is the dialing end.
        accepted: bool,
        /// The frame.
        frame: Bytes,
    },
    /// One end learns that the connection was closed.
    End {
        /// The connection.
        link: LinkId,
        /// `true` if the receiver is the accepting end of the connection, `false` if it is the dialing end.
        accepted: bool,
    },
    /// Bytes have been written to the socket.
    Written {
        /// The connection.
        link: LinkId,
        /// `true` if the sender is the accepting end of the connection, `false` if it is the dialing end.
        accepted: bool,
        /// The number of bytes written.
        bytes: usize,
    },
    /// Part of a frame has arrived.
    Progress {
        /// The connection.
        link: LinkId,
        /// `true` if the receiver is the accepting end of the connection, `false` if it is the dialing end.
        accepted: bool,
    },
    /// A keepalive is due.
    Keepalive {
        /// The connection.
        link: LinkId,
        /// `true` if the sender is the accepting end of the connection, `false` if it is the dialing end.
        accepted: bool,
        /// The number of keepalives sent before this one.
        tick: u64,
        /// The interval between keepalives.
        every: Duration,
    },
}

/// The sender of a discovery request, with which a broker joins a cluster or announces an address.
#[derive(Debug, Clone, Copy)]
pub struct DiscoverySender {
    /// The index of the machine.
    pub machine: usize,
    /// The process.
    pub process: u64,
    /// The sequence number of this discovery request among those that the machine has sent.
    pub discovery: u64,
}

/// An event for one process that concerns discovery requests.
#[derive(Debug)]
pub enum DiscoveryEvent {
    /// A discovery request from another broker arrives.
    Arrives(DiscoverySender, DiscoveryRequest),
    /// The discovery request that this process sent under this number is answered or fails. Ignored if it has already
    /// ended.
    Ends(u64, Answers),
    /// The timer of the state machine that joins a cluster fires. Ignored if the timer has since been set to a
    /// different time.
    Timer(Instant),
    /// A broker that belongs to a cluster checks whether it is time to ask the members that it cannot reach.
    Greet,
}

/// A step of a forced recovery.
#[derive(Debug, Clone, Copy)]
pub enum Recovery {
    /// The surviving broker is cut off, while the others go on.
    FallBehind,
    /// The others are cut off from each other.
    LoseMajority,
    /// The operator makes the surviving broker the only voter.
    Force,
    /// The others meet each other again, once they know the forced leaders. Earlier, both sides would commit.
    Rejoin,
}

/// Everything that can happen in a run.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most events are messages, and a box would allocate for each")]
pub enum Happening {
    /// An event inside the broker process with this number.
    Broker(u64, Event),
    /// An event on the network between clients and brokers.
    Net(Net),
    /// An event on the network between brokers.
    Wire(Wire),
    /// An event for the process with this number that concerns a discovery request.
    DiscoveryEvent(u64, Box<DiscoveryEvent>),
    /// The client with this index wakes up.
    Client(usize),
    /// The next fault of this kind is due.
    Fault(usize),
    /// The next action of the operator is due, in a run whose brokers join and leave.
    Action,
    /// The broker with this index loses one of its coordinators.
    Unseat(usize),
    /// A call of the process with this number reaches the store.
    StoreCall(u64, Call),
    /// A request reaches the store after its broker has got an answer.
    LateCall(Request),
    /// A step is due of the recovery that the broker with this index survives.
    Recovery(usize, Recovery),
    /// The machine loses power, or the process is killed.
    Crash {
        /// The process.
        process: u64,
        /// Whether the page cache is lost.
        power: bool,
    },
    /// The broker with this index starts.
    Start(usize),
    /// The disk of the broker with this index is no longer full.
    DiskFreed(usize),
    /// The paused process with this number resumes.
    Resume(u64),
    /// The network partition with this number ends.
    OutageEnded(u64),
    /// Fault injection ends, and the healing phase begins.
    Calm,
    /// The periodic check of clients and progress is due.
    Look,
}

/// A broker's access to the simulation while it handles one event.
#[derive(Debug)]
pub struct Port<'a> {
    /// The time on the machine's clocks.
    pub now: Now,
    /// The simulation time, unaffected by clock drift or jumps.
    pub moment: Micros,
    /// The machine's clocks.
    pub clock: Clock,
    /// This broker's id, which `note` puts before the text of each trace line. `None` for a standalone broker, whose
    /// lines need no prefix.
    pub label: Option<BrokerId>,
    /// The number of the process.
    pub process: u64,
    /// The queue of scheduled events.
    pub queue: &'a mut Queue<Happening>,
    /// The random source.
    pub rng: &'a mut SeededRng,
    /// The trace.
    pub trace: &'a mut Trace,
    /// The arrival time of the last message for each (sender, receiver) pair, used to keep their messages in order.
    pub channels: &'a mut BTreeMap<(Address, Address), Micros>,
    /// Events that this broker reports to the invariant checkers.
    pub notices: &'a mut Vec<Notice>,
    /// Longest delay of a message between cores.
    pub mailbox_delay: Micros,
    /// Shortest and longest duration of a flush.
    pub flush_delay: (Micros, Micros),
    /// The time that a slow disk adds to a flush.
    pub flush_penalty: Micros,
    /// The percentage of transaction markers that a replica gets a second time, after a delay.
    pub echo_percent: u64,
}

impl Port<'_> {
    /// Schedules `event` for the core `to` after a random delay. Messages with the same sender and receiver stay in
    /// order.
    pub fn mail(&mut self, from: Address, to: Address, event: Event) {
        let earliest = self.moment + self.rng.below(self.mailbox_delay + 1);
        let last = self.channels.entry((from, to)).or_default();
        let at = earliest.max(*last + 1);
        *last = at;
        self.queue.push(at, Happening::Broker(self.process, event));
    }

    /// Delays the next message from `from` to `to` by `delay` microseconds, and all that follow it.
    pub fn stall(&mut self, from: Address, to: Address, delay: Micros) {
        let last = self.channels.entry((from, to)).or_default();
        *last = (self.moment + delay).max(*last);
    }

    /// Schedules an event of the process after `delay` microseconds.
    pub fn after(&mut self, delay: Micros, event: Event) {
        self.queue.push(self.moment + delay, Happening::Broker(self.process, event));
    }

    /// Schedules an event of the process for the time `at` on the machine's clock.
    pub fn at(&mut self, at: Instant, event: Event) {
        let at = self.clock.moment(at).max(self.moment + 1);
        self.queue.push(at, Happening::Broker(self.process, event));
    }

    /// Schedules `event` after a random delay within `flush_delay`, which models the duration of disk work.
    pub fn after_disk_work(&mut self, event: Event) {
        let (low, high) = self.flush_delay;
        // One thread stands for all pools here, so slow jobs would also hold up reads and computations.
        let penalty = if matches!(event, Event::JobDone) { 0 } else { self.flush_penalty };
        let delay = self.rng.between(low, high) + penalty;
        self.after(delay, event);
    }

    /// Adds a line to the trace.
    pub fn note(&mut self, text: std::fmt::Arguments<'_>) {
        match self.label {
            Some(broker) => self.trace.line(self.moment, format_args!("b{broker} {text}")),
            None => self.trace.line(self.moment, text),
        }
    }
}
