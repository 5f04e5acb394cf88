//! The network between brokers. A connection delivers frames in order after a delay, and can end on either side. Routes
//! between machines can be blocked for a while, in one direction or both.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::sessions::{LinkId, PeerEvent, SessionsEvent, SocketEffect, is_keepalive, keepalive_frame};
use millrace_metadata::PeerAddress;
use millrace_support::SeededRng;
use millrace_types::{BrokerId, Instant};

use super::World;
use super::machine::Duty;
use crate::broker::{Dial, Entry, Happening, Wire};
use crate::queue::Micros;
use crate::trace::hash_on;

/// One end of a connection.
#[derive(Debug)]
struct End {
    at: usize,
    process: u64,
    /// The id of the broker that the other end believes it is connected to. It can be wrong if another broker now has
    /// the dialed address.
    broker: BrokerId,
    /// Whether the process has this end open.
    open: bool,
    /// Whether this end has received a frame, not counting the dialer's first frame, which identifies the dialer.
    has_received: bool,
    /// The arrival time of the last message to this end.
    last: Micros,
    /// The time at which the other end will have transmitted all bytes queued for this end, given the bandwidth limit.
    sent: Micros,
    /// The messages that wait until the route to this end is unblocked.
    held: VecDeque<Wire>,
}

/// A connection between two brokers. `ends[0]` is the dialing end, and `ends[1]` is the accepting end.
#[derive(Debug)]
pub(super) struct Cable {
    ends: [End; 2],
    /// Whether the accepting end has received its first frame.
    greeted: bool,
    /// Whether the connection was reset, so that all frames on it are lost.
    dead: bool,
}

/// The connections between brokers, and the blocked routes.
#[derive(Debug, Default)]
pub(super) struct Wires {
    cables: BTreeMap<LinkId, Cable>,
    next: LinkId,
    /// The blocked routes as (from, to) machine indexes, each with the number of the outage that blocks it.
    blocked: BTreeMap<(usize, usize), u64>,
    outages: u64,
}

impl Wires {
    /// The process at the accepting end of `link` if `accepted`, else the process at the dialing end.
    pub(super) fn process(&self, link: LinkId, accepted: bool) -> Option<u64> {
        self.cables.get(&link).map(|cable| cable.ends[usize::from(accepted)].process)
    }

    /// Whether the machine `at` has an open connection to the machine `other`.
    pub(super) fn connects(&self, at: usize, other: usize) -> bool {
        let has = |own: &End, far: &End| own.at == at && own.open && far.at == other;
        self.cables
            .values()
            .any(|Cable { ends: [dialing, accepting], .. }| has(dialing, accepting) || has(accepting, dialing))
    }

    pub(super) fn are_open(&self) -> bool {
        self.blocked.is_empty()
    }

    pub(super) fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.blocked.contains_key(&(from, to))
    }

    /// Returns `Some(true)` if `process` holds the accepting end of `link`, `Some(false)` for the dialing end, and
    /// `None` if it has neither end open.
    fn side(&self, link: LinkId, process: u64) -> Option<bool> {
        let cable = self.cables.get(&link)?;
        let own = |end: &End| end.process == process && end.open;
        cable.ends.iter().position(own).map(|side| side == 1)
    }

    /// Removes connections that are closed at both ends.
    fn sweep(&mut self) {
        self.cables.retain(|_, cable| cable.ends.iter().any(|end| end.open));
    }
}

impl World {
    pub(super) fn wire_delay(&mut self) -> Micros {
        let (low, high) = self.options.cluster.wire_delay;
        self.net_rng.between(low, high)
    }

    pub(super) fn place_of(&self, broker: BrokerId) -> Option<usize> {
        self.brokers.iter().position(|machine| machine.broker == broker && machine.duty == Duty::Member)
    }

    /// The machine that has `address` now.
    pub(super) fn machine_at(&self, address: &PeerAddress) -> Option<usize> {
        self.brokers.iter().position(|machine| machine.peer == *address)
    }

    /// The machine that the process on machine `at` dials to reach `broker`.
    ///
    /// The address comes from the process's cluster file if `broker` is listed there, and otherwise from the addresses
    /// that the process has learned.
    pub(super) fn address_of(&self, at: usize, broker: BrokerId) -> Option<usize> {
        let machine = &self.brokers[at];
        let listed = self.cluster.brokers.iter().position(|listed| *listed == broker && machine.entry == Entry::File);
        listed.or_else(|| self.machine_at(&machine.process.as_deref()?.directory().contacts().get(broker)?.address))
    }

    /// Queues `bytes` for transmission at the connection's bandwidth. Returns the time until the last byte is sent.
    /// During a long transmission, the receiver gets progress events.
    fn transmit(&mut self, link: LinkId, accepted: bool, from: usize, to: usize, bytes: usize) -> Micros {
        let now = self.micros();
        let (bandwidth, until) = self.bandwidth(from, to);
        let Some(cable) = self.wires.cables.get_mut(&link).filter(|_| bandwidth > 0) else { return 0 };
        let is_blocked = self.wires.blocked.contains_key(&(from, to));
        let dead = cable.dead;
        let end = &mut cable.ends[usize::from(accepted)];
        let begins = end.sent.max(now);
        end.sent = (begins + bytes as u64 * 1_000_000 / bandwidth).min(until.max(begins));
        let leaves = end.sent;
        let every = u64::try_from(self.options.cluster.sessions.keepalive.as_micros()).unwrap_or(u64::MAX) / 2;
        let mut progress_at = begins + every;
        while progress_at < leaves && !dead && !is_blocked {
            self.queue.push(progress_at, Happening::Wire(Wire::Progress { link, accepted }));
            progress_at += every.max(1);
        }
        leaves - now
    }

    /// Schedules the delivery of `wire` to the accepting end of `link` if `accepted`, else to the dialing end. Messages
    /// stay in order, and are held back while the route is blocked.
    fn send_wire(&mut self, link: LinkId, accepted: bool, wire: Wire) {
        let sent = self.wires.cables.get(&link).map_or(0, |cable| cable.ends[usize::from(accepted)].sent);
        let earliest = sent.max(self.micros()) + self.wire_delay();
        let Some(cable) = self.wires.cables.get_mut(&link).filter(|cable| !cable.dead) else { return };
        let from = cable.ends[usize::from(!accepted)].at;
        let to = cable.ends[usize::from(accepted)].at;
        let end = &mut cable.ends[usize::from(accepted)];
        if self.wires.blocked.contains_key(&(from, to)) {
            end.held.push_back(wire);
            return;
        }
        end.last = earliest.max(end.last + 1);
        self.queue.push(end.last, Happening::Wire(wire));
    }

    /// Sends the output of a process to other brokers.
    pub(super) fn send_wired(&mut self, at: usize, process: u64, effect: SocketEffect) {
        match effect {
            SocketEffect::Dial { broker, channel, attempt } => self.dial(at, process, broker, channel, attempt),
            SocketEffect::Write { connection: link, frame } => {
                if let Some(side) = self.wires.side(link, process) {
                    self.write_wire(link, side, frame.seal().to_bytes().slice(4..));
                }
            }
            SocketEffect::Keepalives { connection: link, every } => {
                if let Some(accepted) = self.wires.side(link, process) {
                    self.queue.push(self.micros(), Happening::Wire(Wire::Keepalive { link, accepted, tick: 0, every }));
                }
            }
            SocketEffect::Close { connection: link, .. } => {
                let Some(side) = self.wires.side(link, process) else { return };
                self.close_end(link, side);
                self.send_wire(link, !side, Wire::End { link, accepted: !side });
                self.wires.sweep();
            }
        }
    }

    fn close_end(&mut self, link: LinkId, side: bool) {
        if let Some(cable) = self.wires.cables.get_mut(&link) {
            cable.ends[usize::from(side)].open = false;
        }
    }

    fn dial(&mut self, at: usize, process: u64, broker: BrokerId, channel: u8, attempt: u64) {
        let Some(to) = self.address_of(at, broker) else {
            return self.dial_fails(process, broker, channel, attempt, true);
        };
        if self.wires.is_blocked(at, to) || self.wires.is_blocked(to, at) {
            return self.dial_fails(process, broker, channel, attempt, false);
        }
        self.wires.next += 1;
        let link = self.wires.next;
        let from = (process, self.brokers[at].broker);
        let delay = self.wire_delay();
        let dial = Dial { link, from, machines: (at, to), to: broker, channel, attempt };
        self.after(delay, Happening::Wire(Wire::Dial(dial)));
    }

    fn dial_fails(&mut self, process: u64, broker: BrokerId, channel: u8, attempt: u64, refused: bool) {
        // An unreachable machine sends no refusal. Half of such attempts hang forever, and the rest fail after a delay.
        if !refused && self.net_rng.chance(50) {
            return;
        }
        let delay = if refused { self.wire_delay() } else { self.net_rng.between(1_000, 1_000_000) };
        let event = SessionsEvent::Peer { broker, event: PeerEvent::DialFailed { channel, attempt, refused } };
        self.after(delay, Happening::Wire(Wire::Dialed { process, event: Box::new(event) }));
    }

    /// Sends a frame for the sessions core, and notifies the core when the frame is written.
    fn write_wire(&mut self, link: LinkId, side: bool, frame: Bytes) {
        let bytes = frame.len() + 4;
        let Some(cable) = self.wires.cables.get(&link) else { return };
        let own = cable.ends[usize::from(side)].at;
        let to = cable.ends[usize::from(!side)].at;
        let on_the_way = self.put_on_wire(link, side, frame);
        let written = Wire::Written { link, accepted: side, bytes };
        // On a blocked route, `sockets_take` models a socket buffer with free space: the write still completes.
        // Otherwise, the write completes only after the route is unblocked.
        if !self.wires.is_blocked(own, to) || self.options.cluster.sockets_take {
            let delay = self.net_rng.below(200) + on_the_way;
            self.after(delay, Happening::Wire(written));
        } else {
            self.send_wire(link, !side, written);
        }
    }

    /// Sends a frame. Returns the time until its last byte is sent.
    fn put_on_wire(&mut self, link: LinkId, side: bool, frame: Bytes) -> Micros {
        let Some(cable) = self.wires.cables.get(&link) else { return 0 };
        let own = cable.ends[usize::from(side)].at;
        let other = &cable.ends[usize::from(!side)];
        let to = other.at;
        let other_open = other.open;
        let is_dead = cable.dead;
        let on_the_way = self.transmit(link, !side, own, to, frame.len() + 4);
        if let Some(until) = self.retransmitted_at(own, to, frame.len() + 4)
            && let Some(cable) = self.wires.cables.get_mut(&link)
        {
            // All later frames wait behind this one.
            let end = &mut cable.ends[usize::from(!side)];
            end.last = end.last.max(until);
        }
        if is_dead || !other_open {
            // The other machine does not know this connection. It answers with a reset if it is reachable.
            if !self.brokers[to].off && !self.wires.is_blocked(own, to) && !self.wires.is_blocked(to, own) {
                let delay = self.wire_delay();
                self.after(2 * delay, Happening::Wire(Wire::End { link, accepted: side }));
            }
        } else {
            self.send_wire(link, !side, Wire::Frame { link, accepted: !side, frame });
        }
        on_the_way
    }

    pub(super) fn wire(&mut self, wire: Wire) {
        match wire {
            Wire::Dial(dial) => self.dialed(dial),
            Wire::Dialed { process, event } => {
                if let Some(at) = self.machine_of(process) {
                    self.with_process(at, |process, port| process.notify_sessions(port, *event));
                }
            }
            Wire::Frame { link, accepted, frame } => self.arrive(link, accepted, frame),
            Wire::End { link, accepted } => {
                self.notify_end(link, accepted, |connection, _| PeerEvent::Closed { connection }, true)
            }
            Wire::Written { link, accepted, bytes } => {
                self.notify_end(link, accepted, |connection, _| PeerEvent::Written { connection, bytes }, false);
            }
            Wire::Progress { link, accepted } => self.progress(link, accepted),
            Wire::Keepalive { link, accepted, tick, every } => self.keep_alive(link, accepted, tick, every),
        }
    }

    /// Handles a connection attempt that has reached its target machine.
    fn dialed(&mut self, dial: Dial) {
        let Dial { link, from, machines: (dialer, at), to: broker, channel, attempt } = dial;
        let machine = &self.brokers[at];
        if machine.process.is_none() {
            let refused = !machine.off;
            return self.dial_fails(from.0, broker, channel, attempt, refused);
        }
        let end = |at, process, broker| End {
            at,
            process,
            broker,
            open: true,
            has_received: false,
            last: 0,
            sent: 0,
            held: VecDeque::new(),
        };
        let ends = [end(dialer, from.0, from.1), end(at, machine.number(), broker)];
        self.wires.cables.insert(link, Cable { ends, greeted: false, dead: false });
        let event = PeerEvent::Connected { channel, attempt, connection: link };
        let event = Box::new(SessionsEvent::Peer { broker, event });
        self.send_wire(link, false, Wire::Dialed { process: from.0, event });
        if self.machine_of(from.0).is_none() {
            // The dialing process has ended in the meantime.
            self.close_end(link, false);
            self.send_wire(link, true, Wire::End { link, accepted: true });
        }
    }

    fn arrive(&mut self, link: LinkId, accepted: bool, frame: Bytes) {
        let Some(cable) = self.wires.cables.get_mut(&link) else { return };
        let broker = cable.ends[usize::from(!accepted)].broker;
        let end = &mut cable.ends[usize::from(accepted)];
        if !end.open || cable.dead {
            return;
        }
        let at = end.at;
        let first = accepted && !cable.greeted;
        cable.greeted |= accepted;
        if end.has_received && is_keepalive(&frame) {
            return self.progress(link, accepted);
        }
        end.has_received |= !first;
        self.trace.line(
            self.now.instant.as_micros(),
            format_args!(
                "wire {link} {broker} to {} {} {:x}",
                self.brokers[at].broker,
                frame.len(),
                hash_on(0, &frame)
            ),
        );
        let event = if first {
            SessionsEvent::Accepted { connection: link, frame }
        } else {
            SessionsEvent::Peer { broker, event: PeerEvent::Frame { connection: link, frame: frame.into() } }
        };
        self.with_process(at, |process, port| process.notify_sessions(port, event));
    }

    /// Notifies one end that bytes have arrived.
    fn progress(&mut self, link: LinkId, accepted: bool) {
        self.notify_end(link, accepted, |connection, at| PeerEvent::Progress { connection, at }, false);
    }

    /// Delivers an event to one end of a connection, if that end is open. The closure `event` builds it from the link
    /// and the receiver's local time. If `closes` is set, the end is also marked as closed.
    fn notify_end(
        &mut self,
        link: LinkId,
        accepted: bool,
        event: impl FnOnce(LinkId, Instant) -> PeerEvent,
        closes: bool,
    ) {
        let Some(cable) = self.wires.cables.get_mut(&link) else { return };
        let broker = cable.ends[usize::from(!accepted)].broker;
        let end = &mut cable.ends[usize::from(accepted)];
        if !end.open {
            return;
        }
        end.open = !closes;
        let at = end.at;
        if !accepted || cable.greeted {
            let now = self.brokers[at].clock.now(self.micros()).instant;
            let event = SessionsEvent::Peer { broker, event: event(link, now) };
            self.with_process(at, |process, port| process.notify_sessions(port, event));
        }
        if closes {
            self.wires.sweep();
        }
    }

    fn keep_alive(&mut self, link: LinkId, accepted: bool, tick: u64, every: Duration) {
        let Some(cable) = self.wires.cables.get(&link) else { return };
        let end = &cable.ends[usize::from(accepted)];
        if !end.open || self.machine_of(end.process).is_none() {
            return;
        }
        let clock = self.brokers[end.at].clock;
        let next = clock.moment(clock.now(self.micros()).instant.after(every));
        // Keepalives are sent by the socket layer, not by the sessions core. So the core gets no `Written` event for
        // them.
        self.put_on_wire(link, accepted, keepalive_frame(tick).slice(4..));
        self.queue.push(next, Happening::Wire(Wire::Keepalive { link, accepted, tick: tick + 1, every }));
    }

    /// Closes the connections of a process that has ended. The other ends are notified unless the machine lost power.
    pub(super) fn close_wires_of(&mut self, at: usize, process: u64, power: bool) {
        let ours = |cable: &Cable| cable.ends.iter().any(|end| end.at == at && end.process == process && end.open);
        let links: Vec<LinkId> =
            self.wires.cables.iter().filter(|(_, cable)| ours(cable)).map(|(link, _)| *link).collect();
        for link in links {
            let Some(side) = self.wires.side(link, process) else { continue };
            self.close_end(link, side);
            if !power {
                self.send_wire(link, !side, Wire::End { link, accepted: !side });
            }
        }
        self.wires.sweep();
    }

    /// Resets a random connection. Each end is notified after a random delay, or must detect the reset itself.
    pub(super) fn reset_a_wire(&mut self) {
        let count = self.wires.cables.len() as u64;
        let chosen = usize::try_from(self.fault_rng.below(count)).unwrap_or(0);
        let Some((link, cable)) = self.wires.cables.iter_mut().nth(chosen) else { return };
        let link = *link;
        cable.dead = true;
        let notified = self.fault_rng.pick(&[[true, true], [true, true], [true, false], [false, true], [false, false]]);
        self.trace.line(self.now.instant.as_micros(), format_args!("wire {link} is reset, notified {notified:?}"));
        for (side, _) in notified.into_iter().enumerate().filter(|(_, notified)| *notified) {
            let slow = self.net_rng.pick(&[0, 1_000, 300_000]);
            let late = self.net_rng.below(slow + 1);
            self.after(late, Happening::Wire(Wire::End { link, accepted: side == 1 }));
        }
    }

    /// Blocks routes between machines for a while.
    pub(super) fn block_routes(&mut self, at: usize) {
        let count = self.brokers.len();
        let kind = self.fault_rng.below(5);
        let other = self.any_machine();
        let group: Vec<bool> = (0..count).map(|_| self.fault_rng.chance(50)).collect();
        let is_blocked = |from: usize, to: usize| match kind {
            // Block all traffic to one machine, from it, or both.
            0 => to == at,
            1 => from == at,
            2 => from == at || to == at,
            // Block one direction between two machines, or all traffic between two groups.
            3 => (from, to) == (at, other),
            _ => group[from] != group[to],
        };
        self.block(is_blocked, |rng| {
            let longest = rng.pick(&[10_000, 300_000, 1_000_000, 5_000_000]);
            rng.between(1_000, longest)
        });
    }

    /// Blocks the routes (from, to) that `is_blocked` selects, for the time that `length` draws.
    pub(super) fn block(
        &mut self,
        is_blocked: impl Fn(usize, usize) -> bool,
        length: impl FnOnce(&mut SeededRng) -> Micros,
    ) {
        self.wires.outages += 1;
        let outage = self.wires.outages;
        let count = self.brokers.len();
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            if from != to && is_blocked(from, to) {
                self.wires.blocked.insert((from, to), outage);
            }
        }
        self.trace.line(self.now.instant.as_micros(), format_args!("outage {outage}: {:?}", self.wires.blocked));
        let length = length(&mut self.fault_rng);
        self.after(length, Happening::OutageEnded(outage));
    }

    /// Unblocks the routes of this outage.
    pub(super) fn unblock_routes(&mut self, outage: u64) {
        self.wires.blocked.retain(|_, number| *number != outage);
        self.release_held();
    }

    pub(super) fn unblock_all_routes(&mut self) {
        self.wires.blocked.clear();
        self.release_held();
    }

    fn release_held(&mut self) {
        let mut waiting = Vec::new();
        for (link, cable) in &mut self.wires.cables {
            for side in [false, true] {
                let from = cable.ends[usize::from(!side)].at;
                let to = cable.ends[usize::from(side)].at;
                if !self.wires.blocked.contains_key(&(from, to)) {
                    waiting.extend(cable.ends[usize::from(side)].held.drain(..).map(|wire| (*link, side, wire)));
                }
            }
        }
        for (link, side, wire) in waiting {
            self.send_wire(link, side, wire);
        }
    }
}
