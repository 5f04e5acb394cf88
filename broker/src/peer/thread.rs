//! The thread of the peer sockets. It connects, writes and closes them as the sessions actor requests.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use arc_swap::ArcSwap;
use millrace_cluster::Directory;
use millrace_cluster::sessions::{LinkId, SocketEffect};
use millrace_types::BrokerId;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::{LocalSet, spawn_local, yield_now};

use super::datagrams::Datagrams;
use super::dial::dial;
use super::ends::Ends;
use super::handoff::{Arrivals, Batch, SocketQueue};
use super::handshakes::Handshakes;
use super::link::Link;
use super::listen::listen;
use super::names::Names;
use super::reception::{Reception, Visitor};
use super::tls::PeerTls;
use crate::clock::Clock;
use crate::config::{Members, PeerAddress};
use crate::metrics::PeerMeters;
use crate::pulse::{BEAT, Pulse};

/// How long the connections get to send their queued frames when the thread stops.
const DRAIN: Duration = Duration::from_secs(1);

/// How often to check whether all connections have ended.
const POLL: Duration = Duration::from_millis(5);

/// How often to check whether the cluster keys or the trusted CAs have changed.
const TRUST_INTERVAL: Duration = Duration::from_millis(250);

/// The maximum number of concurrent DNS lookups for brokers that are not in the cluster file. Each lookup needs a
/// thread, which is started on demand.
const JOINED_NAMES: usize = 128;

/// Everything needed to start the peer socket thread.
pub(crate) struct Parts {
    /// The socket that other brokers connect to.
    pub(crate) listener: TcpListener,
    /// The brokers of the cluster file, if there is one.
    pub(crate) members: Option<Arc<ArcSwap<Members>>>,
    /// The queue to the task that answers knocks (join requests and address announcements) and relayed requests.
    pub(crate) visitors: mpsc::Sender<Visitor>,
    /// Socket effects from the sessions actor.
    pub(crate) queue: Arc<SocketQueue>,
    /// Events for the sessions actor.
    pub(crate) arrivals: Arc<Arrivals>,
    /// The metrics of the sockets.
    pub(crate) meters: PeerMeters,
    /// Tells the thread whether an arbiter hangs.
    pub(crate) pulse: Arc<Pulse>,
    /// The process's clocks.
    pub(crate) clock: Clock,
    /// Lets other threads check whether a peer has closed its connections.
    pub(crate) ends: Arc<Ends>,
    /// This broker's view of the partition leaders.
    pub(crate) directory: Arc<Directory>,
    /// The cluster keys and certificates.
    pub(crate) tls: PeerTls,
    /// The id of the cluster, which the metadata of a new broker does not have yet.
    pub(crate) cluster_id: String,
    /// The id of this broker.
    pub(crate) broker: BrokerId,
}

/// The state that the tasks of the thread share.
pub(super) struct Io {
    members: Option<Arc<ArcSwap<Members>>>,
    pub(super) visitors: mpsc::Sender<Visitor>,
    pub(super) names: Names,
    pub(super) arrivals: Arc<Arrivals>,
    pub(super) meters: PeerMeters,
    pulse: Arc<Pulse>,
    /// Accepted connections that have not sent a hello yet.
    pub(super) reception: Reception,
    /// Accepted connections that have sent a hello.
    pub(super) accepted: Cell<usize>,
    links: RefCell<BTreeMap<LinkId, Rc<Link>>>,
    last: Cell<LinkId>,
    pub(super) clock: Clock,
    pub(super) ends: Arc<Ends>,
    pub(super) directory: Arc<Directory>,
    pub(super) cluster_id: String,
}

/// Returns the peer address of `broker`. An address in the cluster file (`members`) overrides the one that the broker
/// announced, since the file may deliberately name a relay or another interface.
pub(crate) fn address_of(
    members: Option<&ArcSwap<Members>>,
    directory: &Directory,
    broker: BrokerId,
) -> Option<PeerAddress> {
    let listed = members.and_then(|members| members.load().address(broker).cloned());
    listed.or_else(|| directory.contacts().get(broker)?.address.to_string().parse().ok())
}

impl Io {
    /// Registers a new connection with `broker`, under an id that is never reused.
    pub(super) fn open(&self, broker: BrokerId) -> Rc<Link> {
        self.last.set(self.last.get() + 1);
        let link = Link::new(self.last.get(), broker);
        self.links.borrow_mut().insert(link.id, Rc::clone(&link));
        self.meters.connections.increment(1);
        link
    }

    pub(super) fn address_of(&self, broker: BrokerId) -> Option<PeerAddress> {
        address_of(self.members.as_deref(), &self.directory, broker)
    }

    /// Called when the other broker has closed a connection. Client requests for partition leaders then wait until the
    /// sessions actor has handled the close, so that they are not told of a dead leader.
    pub(super) fn note_disconnect(&self, broker: BrokerId) {
        self.directory.note_disconnect(self.clock.instant(), broker);
    }

    /// Removes a connection that has ended.
    pub(super) fn forget(&self, id: LinkId) {
        self.ends.remove(id);
        if self.links.borrow_mut().remove(&id).is_some() {
            self.meters.connections.decrement(1);
        }
    }

    /// Whether an arbiter hangs. If so, this broker drops all peer connections so that its peers consider it dead.
    pub(super) fn is_mute(&self) -> bool {
        self.pulse.is_silent()
    }

    /// Resets all connections when an arbiter hangs. No new connection is made until the arbiter resumes, so that the
    /// other brokers treat this one as dead.
    async fn fall_silent(self: Rc<Self>) {
        loop {
            tokio::time::sleep(BEAT).await;
            if self.is_mute() {
                self.links.borrow().values().for_each(|link| link.give_up());
            }
        }
    }

    /// Ends the connections whose certificates stem from a cluster key or CA that has been removed.
    async fn end_distrusted(self: Rc<Self>) {
        while self.reception.tls.mode().accepts_secured() {
            tokio::time::sleep(TRUST_INTERVAL).await;
            let links: Vec<Rc<Link>> = self.links.borrow().values().cloned().collect();
            for link in links {
                // Verifying the certificates of a large cluster in one go would delay keepalives.
                if link.end_if_distrusted(&self.reception.tls) {
                    yield_now().await;
                }
            }
        }
    }

    fn with(&self, id: LinkId, act: impl FnOnce(&Link)) {
        // The connection may have ended meanwhile.
        if let Some(link) = self.links.borrow().get(&id) {
            act(link);
        }
    }

    fn carry_out(self: &Rc<Self>, effect: SocketEffect) {
        match effect {
            SocketEffect::Dial { broker, shard, attempt } => {
                drop(spawn_local(dial(Rc::clone(self), broker, shard, attempt)))
            }
            SocketEffect::Write { connection, frame } => self.with(connection, |link| link.write(frame)),
            SocketEffect::Keepalives { connection, every } => self.with(connection, |link| link.keep_alive(every)),
            SocketEffect::Close { connection, why } => {
                tracing::debug!(connection, why, "closing a peer connection");
                self.with(connection, Link::close);
            }
        }
    }

    fn reset_overflowed(&self, connection: LinkId) {
        tracing::warn!(connection, "the queue to the peer sockets is full: a connection is reset");
        self.meters.given_up.increment(1);
        self.with(connection, Link::give_up);
    }

    async fn close_all(&self) {
        self.links.borrow().values().for_each(|link| link.close());
        while !self.links.borrow().is_empty() {
            tokio::time::sleep(POLL).await;
        }
    }
}

/// A handle to the running peer socket thread.
#[derive(Debug)]
pub(crate) struct PeerThread {
    queue: Arc<SocketQueue>,
    thread: JoinHandle<()>,
}

impl PeerThread {
    /// Starts the thread.
    ///
    /// # Errors
    /// The thread cannot be spawned, or the socket cannot be registered with the runtime.
    pub(crate) fn start(parts: Parts) -> io::Result<Self> {
        parts.listener.set_nonblocking(true)?;
        let handshakes = if parts.tls.mode().accepts_secured() { Handshakes::start()? } else { Handshakes::default() };
        // One blocking thread per broker is enough: only DNS lookups block, and each host name has one lookup at a
        // time.
        let names = parts.members.as_ref().map_or(0, |members| members.load().brokers.len()) + JOINED_NAMES;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(names).build()?;
        let queue = Arc::clone(&parts.queue);
        let thread = Builder::new().name("peers".to_owned()).spawn(move || run(runtime, parts, handshakes))?;
        Ok(Self { queue, thread })
    }

    /// Blocks until the thread has sent its queued frames, closed all connections and exited.
    pub(crate) fn stop(self) {
        self.queue.stop();
        if self.thread.join().is_err() {
            tracing::error!("the peer socket thread panicked");
        }
    }
}

fn run(runtime: Runtime, parts: Parts, handshakes: Handshakes) {
    let Parts {
        listener,
        members,
        visitors,
        queue,
        arrivals,
        meters,
        pulse,
        clock,
        ends,
        directory,
        tls,
        cluster_id,
        broker,
    } = parts;
    let io = Rc::new(Io {
        members,
        visitors,
        names: Names::of_system(),
        arrivals,
        meters,
        pulse,
        reception: Reception::new(tls, handshakes),
        accepted: Cell::new(0),
        links: RefCell::default(),
        last: Cell::new(0),
        clock,
        ends,
        directory,
        cluster_id,
    });
    LocalSet::new().block_on(&runtime, async move {
        let datagrams = Datagrams::bind(broker, listener.local_addr());
        let receiving = datagrams.clone().map(|datagrams| spawn_local(datagrams.receive(Rc::clone(&io))));
        let listening = match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => spawn_local(listen(Rc::clone(&io), listener)),
            Err(error) => return tracing::error!(%error, "cannot start the peer listener; no broker can connect"),
        };
        let watching = spawn_local(Rc::clone(&io).fall_silent());
        let verifying = spawn_local(Rc::clone(&io).end_distrusted());
        let mut batch = Batch::default();
        let mut more = true;
        while more {
            more = queue.take(&mut batch).await;
            std::mem::take(&mut batch.overflowed).into_iter().for_each(|connection| io.reset_overflowed(connection));
            batch.effects.drain(..).for_each(|effect| io.carry_out(effect));
            for (to, payload) in batch.datagrams.drain(..) {
                datagrams.as_ref().inspect(|datagrams| datagrams.send(&io, to, &payload));
            }
        }
        receiving.inspect(|receiving| receiving.abort());
        watching.abort();
        verifying.abort();
        listening.abort();
        let _late = tokio::time::timeout(DRAIN, io.close_all()).await;
    });
    // Shut down without waiting for pending DNS lookups, which may take long.
    runtime.shutdown_background();
}
