//! Refuses datagrams of gossip that somebody has recorded and sent again (membership G9).
//!
//! The check needs no clock and no disk. It uses the nonce of a datagram, which is authenticated, and whose content
//! older brokers ignore:
//!
//! ```text
//! mark (4) | sender's broker id (4) | serial (8) | echo (8)
//! ```
//!
//! A process counts its *serial* up from a random start. The *echo* is the newest serial that the sender has accepted
//! from the receiver. It proves that the datagram was written after the receiver had used that serial.
//!
//! A *challenge* is an empty datagram with which the receiver answers one that it has dropped. It echoes the dropped
//! datagram's serial, and carries a current serial of the receiver, which the sender then echoes in its next datagram.
//! The receiver decides as follows:
//!
//! - If the echo is no serial that the receiver has used since its start, it drops the datagram and sends a challenge.
//!   So the first datagram after either broker's start is lost.
//! - If the receiver has accepted datagrams from the same process of the sender before, it accepts this one if the
//!   serial is new. It remembers the newest 64 serials, and refuses any older one.
//! - A datagram from another process of the sender may come from a restart, or from an old recording. The receiver
//!   accepts it only if it used the echoed serial after it last accepted a datagram from that broker. Otherwise it
//!   sends a challenge.
//!
//! Brokers of older releases ignore serial and echo, so a mixed cluster works. They send random nonces, and the
//! receiver refuses a nonce that is among the last 16,384 that it has seen. An older datagram of such a broker can
//! therefore be replayed. That ends when the metadata register the sender's next start, such as the one for its
//! upgrade.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use millrace_metadata::gossip::Process;
use millrace_mutation::mutation;
use millrace_types::BrokerId;

use super::NONCE_LENGTH;

type Nonce = [u8; NONCE_LENGTH];

/// Distinguishes this nonce from the random one of an older broker.
const MARK: [u8; 4] = *b"MRg2";

/// The number of later datagrams of the same sender that may overtake one.
const WINDOW: usize = 64;

/// The farthest that a serial may be ahead of the last one of its sender. Two processes are farther apart.
const MAX_STEP: u64 = 1 << 32;

/// The number of random nonces that are remembered. A broker gets about two datagrams a second.
const MAX_NONCES: usize = 16_384;

/// The result of the check of an authentic datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The datagram has not been accepted before.
    Fresh,
    /// The datagram has been accepted before, or is too old to rule that out.
    Replayed,
    /// The datagram does not prove that it is new, and must be dropped. This happens once after either end has started.
    /// The caller sends a *challenge* to the broker: an empty datagram with this nonce. The broker then has an echo.
    Unproven(BrokerId, Nonce),
    /// The sender is not registered.
    Unknown,
}

/// The serials that were accepted from one process of another broker.
#[derive(Debug)]
struct Sender {
    /// This broker's next serial at the time of the last accepted datagram. An echo from there on is of a newer one.
    accepted_at: u64,
    /// The newest serials. The lowest one also stands for all before it.
    serials: BTreeSet<u64>,
}

impl Sender {
    fn newest(&self) -> u64 {
        self.serials.last().copied().unwrap_or(0)
    }

    /// Notes a serial of the same process. Returns false if it may have been accepted before.
    #[mutation(SerialTwice => true)]
    fn note(&mut self, serial: u64) -> bool {
        let is_new = self.serials.first().is_some_and(|lowest| serial > *lowest) && self.serials.insert(serial);
        if self.serials.len() > WINDOW {
            self.serials.pop_first();
        }
        is_new
    }
}

/// The state of one process. It holds `WINDOW` numbers for each registered broker, and `MAX_NONCES` nonces.
#[derive(Debug)]
pub struct ReplayGuard {
    me: BrokerId,
    /// This process has used the serials `first..next`.
    first: u64,
    next: u64,
    /// The lowest echo that proves a datagram new if its sender is not in `senders`. It rises when one is removed.
    floor: u64,
    senders: BTreeMap<BrokerId, Sender>,
    /// The nonces of older brokers, as a set and in the order of their arrival.
    random: (BTreeSet<Nonce>, VecDeque<Nonce>),
}

impl ReplayGuard {
    /// Creates the guard of a process of the broker `me`. Each process needs a random `seed`, or nonces would repeat.
    #[must_use]
    pub fn new(me: BrokerId, seed: u64) -> Self {
        // The echo 0 means none, and the serials never wrap.
        let first = (seed >> 1) + 1;
        Self { me, first, next: first, floor: first, senders: BTreeMap::new(), random: Default::default() }
    }

    /// Returns the nonce for the next datagram to the broker `to`.
    pub fn nonce(&mut self, to: BrokerId) -> Nonce {
        self.stamp(self.senders.get(&to).map_or(0, Sender::newest))
    }

    fn stamp(&mut self, echo: u64) -> Nonce {
        let mut nonce = [0; NONCE_LENGTH];
        nonce.copy_from_slice(
            &[&MARK[..], &self.me.0.to_be_bytes(), &self.next.to_be_bytes(), &echo.to_be_bytes()].concat(),
        );
        self.next += 1;
        nonce
    }

    /// Checks the nonce of an authentic datagram. `writer` is the process that its payload names, and `None` for a
    /// challenge. `registered` returns the last process of a broker that the metadata knows.
    pub fn check(
        &mut self,
        nonce: Nonce,
        writer: Option<Process>,
        registered: impl Fn(BrokerId) -> Option<Process>,
    ) -> Freshness {
        let Some((broker, serial, echo)) = fields(&nonce) else {
            let known = writer.and_then(|writer| Some((writer, registered(writer.broker)?)));
            return known.map_or(Freshness::Unknown, |(writer, last)| self.check_random(nonce, writer, last));
        };
        if registered(broker).is_none() {
            return Freshness::Unknown;
        }
        let is_for_me = self.has_used(echo);
        let next = self.next;
        let since = self.senders.get(&broker).map_or(self.floor, |sender| sender.accepted_at);
        let same = self.senders.get_mut(&broker).filter(|it| is_for_me && it.newest().abs_diff(serial) < MAX_STEP);
        let is_same_process = same.is_some();
        if let Some(sender) = same
            && sender.note(serial)
        {
            sender.accepted_at = next;
        } else if is_for_me && echo >= since {
            self.senders.insert(broker, Sender { accepted_at: next, serials: [serial].into() });
            if self.senders.extract_if(.., |broker, _| registered(*broker).is_none()).count() > 0 {
                self.floor = next;
            }
        } else if is_same_process || writer.is_none() {
            // A challenge gets no challenge, or two brokers could answer each other for ever.
            return Freshness::Replayed;
        } else {
            return Freshness::Unproven(broker, self.stamp(serial));
        }
        Freshness::Fresh
    }

    /// Whether this process has used `serial`. If not, the echo is meant for an earlier process or another broker.
    #[mutation(AnyEcho => true)]
    fn has_used(&self, serial: u64) -> bool {
        (self.first..self.next).contains(&serial)
    }

    /// Checks a datagram of a broker that does not count. It is refused once the broker has restarted, as each does for
    /// its upgrade. A new process may not know its start number yet, so its incarnation must be lower too.
    fn check_random(&mut self, nonce: Nonce, writer: Process, last: Process) -> Freshness {
        let (set, queue) = &mut self.random;
        if (writer.start < last.start && writer.incarnation < last.incarnation) || !set.insert(nonce) {
            return Freshness::Replayed;
        }
        if queue.len() == MAX_NONCES {
            queue.pop_front().inspect(|oldest| _ = set.remove(oldest));
        }
        queue.push_back(nonce);
        Freshness::Fresh
    }
}

/// Returns the sender, the serial and the echo, or `None` for a random nonce.
fn fields(nonce: &Nonce) -> Option<(BrokerId, u64, u64)> {
    let (broker, numbers) = nonce.strip_prefix(&MARK)?.split_first_chunk()?;
    let serial = numbers.first_chunk()?;
    let echo = numbers.last_chunk()?;
    Some((BrokerId(i32::from_be_bytes(*broker)), u64::from_be_bytes(*serial), u64::from_be_bytes(*echo)))
}

#[cfg(test)]
mod tests;
