//! The queues between the actor of the sessions and the thread of the peer sockets.
//!
//! Neither side blocks on the other. The [`SocketQueue`] carries outgoing frames. It stays short, since flow control
//! lets the sessions actor queue at most one send window plus one frame per connection. If the queue fills up anyway,
//! each further frame is dropped and its connection is reset.
//!
//! [`Arrivals`] carries incoming frames, which are limited by a memory budget per connection. When a connection's
//! budget is used up, reading from it pauses until the actor catches up.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use millrace_cluster::sessions::{LinkId, PeerEvent, SessionsEvent, SocketEffect};
use millrace_types::{BrokerId, Instant};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::inbox::Inbox;
use crate::metrics::GOSSIP_UNSENT;

/// Once this many socket operations are queued, each further write is dropped and its connection is reset.
pub(crate) const SOCKET_QUEUE_BOUND: usize = 65_536;

/// The most datagrams that wait in each direction. Further ones are dropped, as a network would drop them.
const DATAGRAM_BOUND: usize = 1_024;

/// Reading from a connection pauses while more than this many of its bytes wait for the sessions actor.
const READ_BOUND: usize = 4 << 20;

/// The memory overhead charged for each queued frame, on top of its length.
const FRAME_COST: usize = 256;

/// Work for the thread of the peer sockets.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) effects: Vec<SocketEffect>,
    /// Connections that must be reset, because a frame for them was dropped.
    pub(crate) overflowed: BTreeSet<LinkId>,
    /// Outgoing gossip payloads, each with its destination broker.
    pub(crate) datagrams: Vec<(BrokerId, Bytes)>,
}

/// The queue to the thread of the peer sockets.
#[derive(Debug, Default)]
pub(crate) struct SocketQueue {
    queue: Mutex<Batch>,
    changed: Notify,
    stopped: AtomicBool,
}

impl SocketQueue {
    /// Adds the effects in order, and empties `effects`.
    pub(crate) fn send(&self, effects: &mut Vec<SocketEffect>) {
        if effects.is_empty() {
            return;
        }
        let mut queue = self.queue.lock();
        for effect in effects.drain(..) {
            match effect {
                SocketEffect::Write { connection, .. } if queue.effects.len() >= SOCKET_QUEUE_BOUND => {
                    queue.overflowed.insert(connection);
                }
                effect => queue.effects.push(effect),
            }
        }
        drop(queue);
        self.changed.notify_one();
    }

    /// Adds a payload of gossip, or drops it if too many wait.
    pub(crate) fn send_datagram(&self, to: BrokerId, payload: Bytes) {
        let mut queue = self.queue.lock();
        if queue.datagrams.len() >= DATAGRAM_BOUND {
            return metrics::counter!(GOSSIP_UNSENT, "reason" => "queue").increment(1);
        }
        queue.datagrams.push((to, payload));
        drop(queue);
        self.changed.notify_one();
    }

    /// Tells the peer socket thread to exit after it has carried out the queued effects.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    /// Waits for effects and moves them into `into`, which must be empty. Returns `false` once the queue is stopped.
    pub(crate) async fn take(&self, into: &mut Batch) -> bool {
        loop {
            let stopped = self.stopped.load(Ordering::Acquire);
            std::mem::swap(&mut *self.queue.lock(), into);
            if stopped || !into.effects.is_empty() || !into.datagrams.is_empty() {
                return !stopped;
            }
            self.changed.notified().await;
        }
    }

    /// Returns the number of waiting effects.
    pub(crate) fn len(&self) -> usize {
        self.queue.lock().effects.len()
    }
}

/// The memory of one connection's frames that the actor has not handled yet.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    used: AtomicUsize,
    freed: Notify,
}

impl Budget {
    /// Waits until the queued frames use less than `READ_BOUND` bytes. The next frame's length is not considered, so
    /// even a frame above the bound gets through.
    pub(crate) async fn room(&self) {
        while self.used.load(Ordering::Acquire) >= READ_BOUND {
            self.freed.notified().await;
        }
    }

    /// Charges a frame to the connection's memory budget until the returned guard is dropped.
    pub(crate) fn charge(self: &Arc<Self>, length: usize) -> Charge {
        let bytes = length + FRAME_COST;
        self.used.fetch_add(bytes, Ordering::AcqRel);
        Charge { budget: Arc::clone(self), bytes }
    }
}

/// A guard that counts one frame's memory against its connection's [`Budget`] until the guard is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Drop for Charge {
    fn drop(&mut self) {
        let before = self.budget.used.fetch_sub(self.bytes, Ordering::AcqRel);
        if before >= READ_BOUND {
            self.budget.freed.notify_one();
        }
    }
}

/// An event from the peer socket thread for the sessions actor.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) event: SessionsEvent,
    /// The memory charged for the event's frame, if the event carries one.
    pub(crate) charge: Option<Charge>,
}

impl From<SessionsEvent> for Arrival {
    fn from(event: SessionsEvent) -> Self {
        Self { event, charge: None }
    }
}

/// The events that the sessions actor has not taken yet.
#[derive(Debug, Default)]
struct Waiting {
    arrivals: VecDeque<Arrival>,
    /// For each connection, the peer broker and the time at which bytes were last received.
    progress: BTreeMap<LinkId, (BrokerId, Instant)>,
}

/// The queue of events from the peer socket thread to the sessions actor.
#[derive(Debug)]
pub(crate) struct Arrivals {
    waiting: Mutex<Waiting>,
    /// The payloads of gossip.
    datagrams: Mutex<Vec<Bytes>>,
    /// Used to wake the actor's arbiter.
    inbox: Arc<Inbox>,
}

impl Arrivals {
    /// Creates an empty queue that wakes the arbiter that owns `inbox`.
    pub(crate) fn new(inbox: Arc<Inbox>) -> Arc<Self> {
        Arc::new(Self { waiting: Mutex::default(), datagrams: Mutex::default(), inbox })
    }

    /// Queues an event for the sessions actor.
    pub(crate) fn push(&self, arrival: impl Into<Arrival>) {
        self.waiting.lock().arrivals.push_back(arrival.into());
        self.inbox.wake();
    }

    /// Queues a payload of gossip. Returns `false` if it was dropped because too many wait.
    pub(crate) fn push_datagram(&self, payload: Bytes) -> bool {
        let mut datagrams = self.datagrams.lock();
        if datagrams.len() >= DATAGRAM_BOUND {
            return false;
        }
        datagrams.push(payload);
        drop(datagrams);
        self.inbox.wake();
        true
    }

    pub(crate) fn has_datagrams(&self) -> bool {
        !self.datagrams.lock().is_empty()
    }

    pub(crate) fn take_datagrams(&self) -> Vec<Bytes> {
        std::mem::take(&mut self.datagrams.lock())
    }

    /// Records that bytes have arrived from `broker` at the time `at`. This does not wake the sessions actor, so that
    /// keepalives cost an idle broker little.
    pub(crate) fn progress(&self, connection: LinkId, broker: BrokerId, at: Instant) {
        self.waiting.lock().progress.insert(connection, (broker, at));
    }

    /// Takes all queued events, in order. They are preceded by one event per connection that says when it last received
    /// bytes. Those must come first, since a queued event may close the connection.
    pub(crate) fn take(&self) -> impl Iterator<Item = Arrival> {
        let Waiting { arrivals, progress } = std::mem::take(&mut *self.waiting.lock());
        let progress = progress.into_iter().map(|(connection, (broker, at))| {
            SessionsEvent::Peer { broker, event: PeerEvent::Progress { connection, at } }.into()
        });
        progress.chain(arrivals)
    }

    /// Returns the number of queued events.
    pub(crate) fn len(&self) -> usize {
        self.waiting.lock().arrivals.len()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use millrace_node::wire::Frame;

    use super::*;

    fn write(connection: LinkId) -> SocketEffect {
        SocketEffect::Write { connection, frame: Frame::from(Bytes::from_static(b"x")) }
    }

    #[test]
    fn a_write_without_room_gives_its_connection_up() {
        let queue = SocketQueue::default();
        queue.send(&mut (0..SOCKET_QUEUE_BOUND).map(|_| write(1)).collect());
        queue.send(&mut vec![SocketEffect::Dial { broker: BrokerId(2), shard: 0, attempt: 1 }, write(7)]);
        let mut taken = Batch::default();
        assert_eq!(queue.take(&mut taken).now_or_never(), Some(true));
        assert!(matches!(taken.effects.as_slice(), [.., SocketEffect::Dial { .. }]));
        assert_eq!(taken.overflowed, [7].into());
        taken = Batch::default();
        assert_eq!(queue.take(&mut taken).now_or_never(), None, "nothing is there");
        queue.stop();
        assert_eq!(queue.take(&mut taken).now_or_never(), Some(false));
    }

    #[test]
    fn a_reader_waits_until_what_it_has_read_is_handled() {
        let budget = Arc::new(Budget::default());
        let large = budget.charge(2 * READ_BOUND);
        assert_eq!(budget.room().now_or_never(), None);
        let small = budget.charge(1);
        drop(large);
        assert_eq!(budget.room().now_or_never(), Some(()), "a small one does not hold it up");
        drop(small);
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn the_time_of_the_last_bytes_comes_before_other_events() {
        let arrivals = Arrivals::new(Inbox::new());
        let closed = SessionsEvent::Peer { broker: BrokerId(2), event: PeerEvent::Closed { connection: 7 } };
        arrivals.push(closed);
        for micros in 1..=1_000 {
            arrivals.progress(7, BrokerId(2), Instant::from_micros(micros));
        }
        let events: Vec<SessionsEvent> = arrivals.take().map(|arrival| arrival.event).collect();
        let [SessionsEvent::Peer { event: first, .. }, SessionsEvent::Peer { event: second, .. }] = events.as_slice()
        else {
            panic!("one of each, however often bytes came: {events:?}")
        };
        assert!(matches!(first, PeerEvent::Progress { connection: 7, at } if at.as_micros() == 1_000), "{first:?}");
        assert!(matches!(second, PeerEvent::Closed { connection: 7 }));
        assert_eq!(arrivals.take().count(), 0);
    }

    #[test]
    fn datagrams_beyond_the_bound_are_dropped() {
        let (queue, arrivals, mut taken) = (SocketQueue::default(), Arrivals::new(Inbox::new()), Batch::default());
        for count in 1..=DATAGRAM_BOUND + 1 {
            queue.send_datagram(BrokerId(2), Bytes::new());
            assert_eq!(arrivals.push_datagram(Bytes::new()), count <= DATAGRAM_BOUND);
        }
        assert_eq!(queue.take(&mut taken).now_or_never(), Some(true));
        assert_eq!((taken.datagrams.len(), arrivals.take_datagrams().len()), (DATAGRAM_BOUND, DATAGRAM_BOUND));
        assert!(!arrivals.has_datagrams());
    }

    #[test]
    fn a_waiting_reader_is_woken() {
        let budget = Arc::new(Budget::default());
        let charge = budget.charge(READ_BOUND);
        let mut waiting = Box::pin(budget.room());
        assert_eq!(waiting.as_mut().now_or_never(), None);
        drop(charge);
        assert_eq!(waiting.now_or_never(), Some(()));
    }
}
