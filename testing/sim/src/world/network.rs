//! The network between clients and brokers. A connection delivers frames in order after a delay, and can end on either
//! side at any time.

use bytes::Bytes;
use millrace_client::core::ConnectionId;

use super::World;
use super::adoption::{SCRIPT_HOME, SCRIPT_HOST};
use crate::broker::{Happening, Net, Sent};
use crate::queue::Micros;
use crate::trace::hash_on;

/// Each client connection has a link number. Shifting that number right by this many bits gives the broker's index.
const HOME_SHIFT: u32 = 48;

/// Returns the index of the broker that `link` connects to.
pub(super) fn home(link: u64) -> usize {
    usize::try_from(link >> HOME_SHIFT).unwrap_or(0)
}

/// One connection of a client.
#[derive(Debug)]
pub(super) struct Link {
    /// The index of the client.
    pub(super) seat: usize,
    /// The client's id for this connection.
    pub(super) connection: ConnectionId,
    /// The arrival time of the last message to the broker (`up`) and to the client (`down`).
    up: Micros,
    down: Micros,
}

impl World {
    /// Connects a client to the broker at `host`.
    pub(super) fn connect(&mut self, seat: usize, connection: ConnectionId, host: &str) {
        let at = self.members_where(|machine| machine.peer.host == host).pop();
        let at = at.or_else(|| (host == SCRIPT_HOST).then_some(SCRIPT_HOME));
        let link = self.new_link(at.unwrap_or(0));
        self.links.insert(link, Link { seat, connection, up: 0, down: 0 });
        self.send_up(link, if at.is_some() { Net::Connect(link) } else { Net::Lost(link) });
    }

    /// Allocates the number of a new link to the broker with index `at`.
    pub(super) const fn new_link(&mut self, at: usize) -> u64 {
        self.next_link += 1;
        (at as u64) << HOME_SHIFT | self.next_link
    }

    /// Sends a client's frame. `frame` includes the length prefix.
    pub(super) fn write(&mut self, seat: usize, connection: ConnectionId, frame: &Bytes) {
        let frame = frame.slice(4..);
        let Some(link) = self.link_of(seat, connection) else { return };
        self.watch_share_request(&frame);
        if !self.disturb_request(link, &frame) && !self.disturb_key_request(link, &frame) {
            self.disturb_share_request(link, &frame);
            self.send_up(link, Net::Up(link, frame));
        }
    }

    /// Closes a connection from the client's side.
    pub(super) fn hang_up(&mut self, seat: usize, connection: ConnectionId) {
        if let Some(link) = self.link_of(seat, connection) {
            self.send_up(link, Net::HungUp(link));
            self.links.remove(&link);
        }
    }

    /// Closes all connections of a client.
    pub(super) fn hang_up_all(&mut self, seat: usize) {
        let links: Vec<u64> = self.links.iter().filter(|(_, link)| link.seat == seat).map(|(id, _)| *id).collect();
        for link in links {
            self.send_up(link, Net::HungUp(link));
            self.links.remove(&link);
        }
    }

    /// Resets a connection. Each side notices after its own random delay.
    pub(super) fn reset(&mut self, link: u64) {
        let slow = self.net_rng.pick(&[0, 1_000, 300_000]);
        let late = self.net_rng.below(slow + 1);
        self.after(late, Happening::Net(Net::HungUp(link)));
        let late = self.net_rng.below(slow + 1);
        self.after(late, Happening::Net(Net::Lost(link)));
    }

    fn link_of(&self, seat: usize, connection: ConnectionId) -> Option<u64> {
        let known = |link: &Link| link.seat == seat && link.connection == connection;
        self.links.iter().find(|(_, link)| known(link)).map(|(id, _)| *id)
    }

    fn delay(&mut self) -> Micros {
        let (low, high) = self.options.delay;
        self.net_rng.between(low, high)
    }

    fn send_up(&mut self, id: u64, net: Net) {
        self.send_up_after(id, 0, net);
    }

    /// Sends `net` to the broker, `held` microseconds later than usual. Later messages on the link wait behind it.
    pub(super) fn send_up_after(&mut self, id: u64, held: Micros, net: Net) {
        let earliest = self.micros() + self.delay() + held;
        let Some(link) = self.links.get_mut(&id) else { return };
        link.up = earliest.max(link.up + 1);
        self.queue.push(link.up, Happening::Net(net));
    }

    pub(super) fn send_down(&mut self, id: u64, net: Net) {
        let earliest = self.micros() + self.delay();
        let Some(link) = self.links.get_mut(&id) else { return };
        link.down = earliest.max(link.down + 1);
        self.queue.push(link.down, Happening::Net(net));
    }

    /// Sends the network output of a process.
    pub(super) fn deliver(&mut self, at: usize, process: u64, sent: Vec<Sent>) {
        for one in sent {
            match one {
                Sent::Frame(link, bytes) if let Some(promise) = self.tasks.requests.remove(&link) => {
                    promise.keep(Some(bytes));
                }
                Sent::Closed(link) if let Some(promise) = self.tasks.requests.remove(&link) => promise.keep(None),
                Sent::Frame(link, bytes) => self.send_down(link, Net::Down(link, bytes)),
                Sent::Closed(link) => self.send_down(link, Net::Lost(link)),
                Sent::Datagram(to, payload) => self.send_datagram(at, to, payload),
                Sent::Peer(effect) => self.send_wired(at, process, effect),
                Sent::Store(call) => self.call_store(at, process, call),
                Sent::Answer(token, answer) => self.answer_task(token, *answer),
            }
        }
    }

    pub(super) fn net(&mut self, net: Net) {
        match net {
            Net::Connect(link) if home(link) == SCRIPT_HOME => self.send_down(link, Net::Accepted(link)),
            Net::Up(link, frame) if home(link) == SCRIPT_HOME => self.ask_script(link, frame),
            Net::HungUp(link) if home(link) == SCRIPT_HOME => {}
            Net::Connect(link) => {
                let accepted =
                    self.with_process(home(link), |process, port| process.accept(port, link)).unwrap_or(false);
                self.send_down(link, if accepted { Net::Accepted(link) } else { Net::Lost(link) });
            }
            Net::Up(link, frame) => {
                self.trace.line(self.micros(), format_args!("up {link} {} {:x}", frame.len(), hash_on(0, &frame)));
                self.with_process(home(link), |process, port| process.frame(port, link, frame));
            }
            Net::Late { link, frame, elections } => self.release(link, frame, elections),
            Net::HungUp(link) => {
                self.with_process(home(link), |process, port| process.hung_up(port, link));
            }
            Net::Accepted(link) => {
                let Some((seat, connection)) = self.links.get(&link).map(|link| (link.seat, link.connection)) else {
                    return;
                };
                let now = self.now;
                self.with_client(seat, |client| client.wire().opened(now, connection));
            }
            Net::Down(link, frame) => {
                let Some((seat, connection)) = self.links.get(&link).map(|link| (link.seat, link.connection)) else {
                    return;
                };
                self.trace.line(self.micros(), format_args!("down {link} {} {:x}", frame.len(), hash_on(0, &frame)));
                let now = self.now;
                self.responding_broker = Some(home(link));
                self.with_client(seat, |client| client.wire().frame(now, connection, frame));
                self.responding_broker = None;
            }
            Net::Lost(link) => {
                let Some(Link { seat, connection, .. }) = self.links.remove(&link) else { return };
                self.trace.line(self.micros(), format_args!("lost {link}"));
                let now = self.now;
                self.with_client(seat, |client| client.wire().closed(now, connection));
            }
        }
    }
}
