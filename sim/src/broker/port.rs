//! The events of a run, and a broker's access to their queue.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::sessions::{LinkId, SessionsEvent};
use millrace_node::host::{Address, Message, WalWrite};
use millrace_types::{BrokerId, Instant, Now};

use super::{Clock, Notice};
use crate::dice::Dice;
use crate::queue::{Micros, Queue};
use crate::trace::Trace;

/// An event inside a broker.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most events are messages, and a box would allocate for each")]
pub enum Event {
    /// A message arrives at a core.
    Message(Message),
    /// The messages of one turn of a core arrive at the sessions.
    Sessions(Vec<SessionsEvent>),
    /// The timer of a core, if it is still set to this moment.
    Timer(Address, Instant),
    /// The group of flushes under way is done.
    Flushed,
    /// The commit of the write-ahead log under way is done.
    Committed,
    /// A failed write to the write-ahead log is tried again.
    Retry(WalWrite),
    /// The job under way is done.
    JobDone,
    /// The write of the metadata journal under way is done.
    Journaled,
}

/// An event on the network of the clients. `u64` is the number of a link.
#[derive(Debug)]
pub enum Net {
    /// A client connects.
    Connect(u64),
    /// The broker has accepted.
    Accepted(u64),
    /// A frame for the broker, without its length.
    Up(u64, Bytes),
    /// A frame for the client, without its length.
    Down(u64, Bytes),
    /// The client has closed the link, or the network has broken it.
    HungUp(u64),
    /// The link ended on the client's side.
    Lost(u64),
}

/// An event on the network between brokers. `LinkId` is the number of a connection, which both ends have in common.
#[derive(Debug)]
pub enum Wire {
    /// A dial arrives at the broker.
    Dial {
        /// The number that the connection gets if the dial succeeds.
        link: LinkId,
        /// Process and broker that dial.
        from: (u64, BrokerId),
        /// The broker that is dialed.
        to: BrokerId,
        /// The shard it is for.
        shard: u8,
        /// Number of the dial.
        attempt: u64,
    },
    /// The dial of this process has succeeded or failed.
    Dialed {
        /// The process that has dialed.
        process: u64,
        /// The result, for its sessions.
        event: Box<SessionsEvent>,
    },
    /// A frame arrives, without its length.
    Frame {
        /// The connection.
        link: LinkId,
        /// Whether the receiver has accepted the connection, rather than dialed it.
        accepted: bool,
        /// The frame.
        frame: Bytes,
    },
    /// The end of a connection arrives.
    End {
        /// The connection.
        link: LinkId,
        /// Whether the receiver has accepted the connection, rather than dialed it.
        accepted: bool,
    },
    /// Bytes have left for the socket.
    Written {
        /// The connection.
        link: LinkId,
        /// Whether the sender has accepted the connection, rather than dialed it.
        accepted: bool,
        /// How many.
        bytes: usize,
    },
    /// Part of a frame has arrived.
    Progress {
        /// The connection.
        link: LinkId,
        /// Whether the receiver has accepted the connection, rather than dialed it.
        accepted: bool,
    },
    /// A keepalive is due.
    Keepalive {
        /// The connection.
        link: LinkId,
        /// Whether the sender has accepted the connection, rather than dialed it.
        accepted: bool,
        /// How many came before.
        tick: u64,
        /// The interval.
        every: Duration,
    },
}

/// Everything that can happen in a run.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most events are messages, and a box would allocate for each")]
pub enum Happening {
    /// Inside the process of this number.
    Broker(u64, Event),
    /// On the network of the clients.
    Net(Net),
    /// On the network of the brokers.
    Wire(Wire),
    /// A client wakes up.
    Client(usize),
    /// The next fault of this kind.
    Fault(usize),
    /// The machine loses power, or the process is killed.
    Crash {
        /// The process.
        process: u64,
        /// Whether the page cache is lost.
        power: bool,
    },
    /// The broker with this index starts.
    Start(usize),
    /// The disk of the broker with this index gets its space back.
    DiskFreed(usize),
    /// The process goes on after a pause.
    Resume(u64),
    /// The network partition with this number ends.
    OutageEnded(u64),
    /// The faults end.
    Calm,
    /// The periodic check of clients and progress is due.
    Look,
}

/// A broker's access to the simulation while it handles one event.
#[derive(Debug)]
pub struct Port<'a> {
    /// The time on the machine's clocks.
    pub now: Now,
    /// The true time of the simulation.
    pub moment: Micros,
    /// The machine's clocks.
    pub clock: Clock,
    /// The prefix of trace lines, where there are several brokers.
    pub label: Option<BrokerId>,
    /// The number of the process.
    pub process: u64,
    /// The future events.
    pub queue: &'a mut Queue<Happening>,
    /// The random source.
    pub dice: &'a mut Dice,
    /// The trace.
    pub trace: &'a mut Trace,
    /// When the last message of each pair of sender and receiver arrives.
    pub channels: &'a mut BTreeMap<(Address, Address), Micros>,
    /// The reports of the process to the invariants.
    pub notices: &'a mut Vec<Notice>,
    /// Longest delay of a message between cores.
    pub mail_delay: Micros,
    /// Shortest and longest duration of a flush.
    pub flush_delay: (Micros, Micros),
}

impl Port<'_> {
    /// Sends a message from core to core; messages of one pair keep their order.
    pub fn mail(&mut self, from: Address, to: Address, event: Event) {
        let earliest = self.moment + self.dice.below(self.mail_delay + 1);
        let last = self.channels.entry((from, to)).or_default();
        let at = earliest.max(*last + 1);
        *last = at;
        self.queue.push(at, Happening::Broker(self.process, event));
    }

    /// Schedules an event of the process after `delay` microseconds.
    pub fn after(&mut self, delay: Micros, event: Event) {
        self.queue.push(self.moment + delay, Happening::Broker(self.process, event));
    }

    /// Schedules an event of the process at a moment.
    pub fn at(&mut self, at: Instant, event: Event) {
        let at = self.clock.moment(at).max(self.moment + 1);
        self.queue.push(at, Happening::Broker(self.process, event));
    }

    /// Schedules the end of work that a storage thread begins now.
    pub fn after_disk_work(&mut self, event: Event) {
        let (low, high) = self.flush_delay;
        let delay = self.dice.between(low, high);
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
