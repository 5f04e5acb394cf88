//! The queues between the actor of the sessions and the threads of the peer sockets.
//!
//! Neither side blocks on the other. The [`SocketQueue`] carries outgoing frames. It stays short, since flow control
//! lets the sessions actor queue at most one send window plus one frame per connection. If the queue fills up anyway,
//! each further frame is dropped and its connection is reset.
//!
//! [`SocketEventQueue`] carries incoming frames, which are limited by a memory budget per connection. When a
//! connection's budget is used up, reading from it pauses until the actor catches up.
//!
//! When a session's timeout is overdue, the sessions actor first handles the frames that wait. So a broker that is slow
//! itself does not take its peers for silent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use millrace_cluster::sessions::{LinkId, PeerEvent, SessionsEvent, SocketEffect};
use millrace_types::{BrokerId, Instant};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::opened::OpenedConnection;
use crate::inbox::Inbox;
use crate::inbox::budget::Charge;
use crate::metrics::GOSSIP_UNSENT;

/// Once this many socket operations are queued, each further write is dropped and its connection is reset.
pub const SOCKET_QUEUE_BOUND: usize = 65_536;

/// The most datagrams that wait in each direction. Further ones are dropped, as a network would drop them.
const DATAGRAM_BOUND: usize = 1_024;

/// The number of the thread that serves the control channels. The record threads follow.
pub(super) const CONTROL_THREAD: usize = 0;

/// Returns the number of record threads. Sockets and TLS take up to half as much processor time as the arbiters.
pub(crate) fn record_threads(arbiters: usize) -> usize {
    (arbiters / 2).clamp(1, 16)
}

/// Work for one thread of the peer sockets.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// New connections. The limits on accepted connections and on dials bound their number.
    pub(crate) opened: Vec<OpenedConnection>,
    pub(crate) effects: Vec<SocketEffect>,
    /// Connections that must be reset, because a frame for them was dropped.
    pub(crate) overflowed: BTreeSet<LinkId>,
    /// Outgoing gossip payloads, each with its destination broker.
    pub(crate) datagrams: Vec<(BrokerId, Bytes)>,
}

/// The queues to the threads of the peer sockets. The id of a connection decides its thread.
#[derive(Debug)]
pub struct SocketQueue(Vec<ThreadQueue>);

impl SocketQueue {
    /// Creates the queues of a broker with this number of arbiters.
    pub(crate) fn new(arbiters: usize) -> Self {
        Self((0..=record_threads(arbiters)).map(|_| ThreadQueue::default()).collect())
    }

    pub(super) fn record_threads(&self) -> usize {
        self.0.len() - 1
    }

    /// Returns the id of the connection with the serial number `number` on `thread`.
    pub(super) fn link_id(&self, thread: usize, number: u64) -> LinkId {
        number * self.0.len() as u64 + thread as u64
    }

    pub(super) fn thread_of(&self, connection: LinkId) -> usize {
        usize::try_from(connection % self.0.len() as u64).unwrap_or(CONTROL_THREAD)
    }

    pub(super) fn of_thread(&self, thread: usize) -> &ThreadQueue {
        &self.0[thread]
    }

    /// Adds the effects in order, and empties `effects`. Only the threads that get work are woken.
    pub(crate) fn send(&self, effects: &mut Vec<SocketEffect>) {
        let thread_of = |effect: &SocketEffect| match effect {
            SocketEffect::Dial { .. } => CONTROL_THREAD,
            SocketEffect::Write { connection, .. }
            | SocketEffect::Keepalives { connection, .. }
            | SocketEffect::Close { connection, .. } => self.thread_of(*connection),
        };
        while let Some(thread) = effects.first().map(thread_of) {
            self.of_thread(thread).send(effects.extract_if(.., |effect| thread_of(effect) == thread));
        }
    }

    /// Adds a payload of gossip, or drops it if too many wait.
    pub(crate) fn send_datagram(&self, to: BrokerId, payload: Bytes) {
        self.of_thread(CONTROL_THREAD).add(|batch| {
            if batch.datagrams.len() >= DATAGRAM_BOUND {
                return metrics::counter!(GOSSIP_UNSENT, "reason" => "queue").increment(1);
            }
            batch.datagrams.push((to, payload));
        });
    }

    /// Returns the number of waiting effects.
    pub fn len(&self) -> usize {
        self.0.iter().map(|thread| thread.queue.lock().effects.len()).sum()
    }
}

/// The queue to one thread of the peer sockets.
#[derive(Debug, Default)]
pub(super) struct ThreadQueue {
    queue: Mutex<Batch>,
    changed: Notify,
    stopped: AtomicBool,
}

impl ThreadQueue {
    fn add(&self, change: impl FnOnce(&mut Batch)) {
        change(&mut self.queue.lock());
        self.changed.notify_one();
    }

    fn send(&self, effects: impl Iterator<Item = SocketEffect>) {
        self.add(|batch| {
            for effect in effects {
                match effect {
                    SocketEffect::Write { connection, .. } if batch.effects.len() >= SOCKET_QUEUE_BOUND => {
                        batch.overflowed.insert(connection);
                    }
                    effect => batch.effects.push(effect),
                }
            }
        });
    }

    pub(super) fn send_opened(&self, opened: OpenedConnection) {
        self.add(|batch| batch.opened.push(opened));
    }

    /// Tells the thread to exit after it has carried out the queued effects.
    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    /// Waits for work and moves it into `into`, which must be empty. Returns `false` once the queue is stopped.
    pub(super) async fn take(&self, into: &mut Batch) -> bool {
        loop {
            let stopped = self.stopped.load(Ordering::Acquire);
            std::mem::swap(&mut *self.queue.lock(), into);
            if stopped || !into.effects.is_empty() || !into.datagrams.is_empty() || !into.opened.is_empty() {
                return !stopped;
            }
            self.changed.notified().await;
        }
    }
}

/// An event from a thread of the peer sockets for the sessions actor.
#[derive(Debug)]
pub(crate) struct SocketEvent {
    pub(crate) event: SessionsEvent,
    /// The memory charged for the event's frame, if the event carries one.
    pub(crate) charge: Option<Charge>,
}

impl From<SessionsEvent> for SocketEvent {
    fn from(event: SessionsEvent) -> Self {
        Self { event, charge: None }
    }
}

/// The events that the sessions actor has not taken yet.
#[derive(Debug, Default)]
struct Waiting {
    arrivals: VecDeque<SocketEvent>,
    /// For each connection, the peer broker and the time at which bytes were last received.
    progress: BTreeMap<LinkId, (BrokerId, Instant)>,
}

/// The queue of events from the threads of the peer sockets to the sessions actor.
#[derive(Debug)]
pub struct SocketEventQueue {
    waiting: Mutex<Waiting>,
    /// The payloads of gossip.
    datagrams: Mutex<Vec<Bytes>>,
    /// Used to wake the actor's arbiter.
    inbox: Arc<Inbox>,
}

impl SocketEventQueue {
    /// Creates an empty queue that wakes the arbiter that owns `inbox`.
    pub(crate) fn new(inbox: Arc<Inbox>) -> Arc<Self> {
        Arc::new(Self { waiting: Mutex::default(), datagrams: Mutex::default(), inbox })
    }

    /// Queues an event for the sessions actor.
    pub(crate) fn push(&self, arrival: impl Into<SocketEvent>) {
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

    /// Whether anything waits that must wake the sessions actor.
    pub(crate) fn has_work(&self) -> bool {
        self.len() > 0 || self.has_datagrams()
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
    pub(crate) fn take(&self) -> impl Iterator<Item = SocketEvent> {
        let Waiting { arrivals, progress } = std::mem::take(&mut *self.waiting.lock());
        let progress = progress.into_iter().map(|(connection, (broker, at))| {
            SessionsEvent::Peer { broker, event: PeerEvent::Progress { connection, at } }.into()
        });
        progress.chain(arrivals)
    }

    /// Returns the number of queued events.
    pub fn len(&self) -> usize {
        self.waiting.lock().arrivals.len()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn write(connection: LinkId) -> SocketEffect {
        SocketEffect::Write { connection, frame: Bytes::from_static(b"x").into() }
    }

    #[test]
    fn a_write_without_room_gives_its_connection_up() {
        let queues = SocketQueue::new(1);
        let queue = queues.of_thread(CONTROL_THREAD);
        let [first, second] = [1, 2].map(|n| queues.link_id(0, n));
        queues.send(&mut (0..SOCKET_QUEUE_BOUND).map(|_| write(first)).collect());
        queues.send(&mut vec![SocketEffect::Dial { broker: BrokerId(2), channel: 0, attempt: 1 }, write(second)]);
        let mut taken = Batch::default();
        assert_eq!(queue.take(&mut taken).now_or_never(), Some(true));
        assert!(matches!(taken.effects.as_slice(), [.., SocketEffect::Dial { .. }]));
        assert_eq!(taken.overflowed, [second].into());
        taken = Batch::default();
        assert_eq!(queue.take(&mut taken).now_or_never(), None, "nothing is there");
        queue.stop();
        assert_eq!(queue.take(&mut taken).now_or_never(), Some(false));
    }

    #[test]
    fn effects_reach_the_thread_of_their_connection_in_order() {
        let queues = SocketQueue::new(6);
        let [one, three] = [1, 3].map(|thread| queues.link_id(thread, 9));
        let close = |connection| SocketEffect::Close { connection, why: "a test" };
        queues.send(&mut vec![write(three), write(one), close(three)]);
        let [none, first, idle, third] = [0, 1, 2, 3].map(|thread| {
            let mut batch = Batch::default();
            queues.of_thread(thread).take(&mut batch).now_or_never().map(|_| batch.effects)
        });
        assert!(none.is_none() && idle.is_none(), "threads without work sleep on");
        assert!(matches!(first.as_deref(), Some([SocketEffect::Write { connection, .. }]) if *connection == one));
        assert!(matches!(third.as_deref(), Some([SocketEffect::Write { .. }, SocketEffect::Close { .. }])));
    }

    #[test]
    fn the_time_of_the_last_bytes_comes_before_other_events() {
        let arrivals = SocketEventQueue::new(Inbox::new());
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
        let queue = SocketQueue::new(1);
        let arrivals = SocketEventQueue::new(Inbox::new());
        let mut taken = Batch::default();
        for count in 1..=DATAGRAM_BOUND + 1 {
            queue.send_datagram(BrokerId(2), Bytes::new());
            assert_eq!(arrivals.push_datagram(Bytes::new()), count <= DATAGRAM_BOUND);
        }
        assert_eq!(queue.of_thread(CONTROL_THREAD).take(&mut taken).now_or_never(), Some(true));
        assert_eq!((taken.datagrams.len(), arrivals.take_datagrams().len()), (DATAGRAM_BOUND, DATAGRAM_BOUND));
        assert!(!arrivals.has_datagrams());
    }
}
