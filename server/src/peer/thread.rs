//! The threads of the peer sockets. The control thread opens every connection and serves the control shards. It hands
//! the other shards, which carry the records, to the record threads.

use std::cell::Cell;
use std::io;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use arc_swap::ArcSwap;
use millrace_cluster::Directory;
use millrace_cluster::sessions::{LinkId, SocketEffect};
use millrace_types::BrokerId;
use tokio::sync::mpsc;
use tokio::task::{LocalSet, spawn_local};

use super::datagrams::Datagrams;
use super::dial::dial;
use super::handoff::{Batch, CONTROL_THREAD, SocketQueue};
use super::handshakes::Handshakes;
use super::links::{Common, Links, Opened};
use super::listen::listen;
use super::names::Names;
use super::reception::{Reception, Visitor};
use crate::config::{Members, PeerAddress};

/// The maximum number of concurrent DNS lookups for brokers that are not in the cluster file. Each lookup needs a
/// thread, which is started on demand.
const JOINED_NAMES: usize = 128;

/// Everything needed to start the threads.
pub(crate) struct Parts {
    /// The socket that other brokers connect to.
    pub(crate) listener: TcpListener,
    /// The brokers of the cluster file, if there is one.
    pub(crate) members: Option<Arc<ArcSwap<Members>>>,
    /// The queue to the task that answers knocks (join requests and address announcements) and relayed requests.
    pub(crate) visitors: mpsc::Sender<Visitor>,
    /// Socket effects from the sessions actor.
    pub(crate) queue: Arc<SocketQueue>,
    pub(crate) common: Common,
    /// The id of the cluster, which the metadata of a new broker does not have yet.
    pub(crate) cluster_id: String,
    /// The id of this broker.
    pub(crate) broker: BrokerId,
    /// `num.replica.fetchers`.
    pub(crate) shards: u8,
    /// The number of arbiters.
    pub(crate) arbiters: usize,
}

/// The state that the tasks of the control thread share.
pub(super) struct Io {
    members: Option<Arc<ArcSwap<Members>>>,
    pub(super) visitors: mpsc::Sender<Visitor>,
    pub(super) names: Names,
    pub(super) common: Common,
    /// Accepted connections that have not sent a hello yet.
    pub(super) reception: Reception,
    pub(super) cluster_id: String,
    links: Rc<Links>,
    queue: Arc<SocketQueue>,
    /// The number of connections so far.
    opened: Cell<u64>,
    broker: BrokerId,
    shards: u8,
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
    pub(super) fn address_of(&self, broker: BrokerId) -> Option<PeerAddress> {
        address_of(self.members.as_deref(), &self.common.directory, broker)
    }

    /// Returns the id for a new connection with `broker`. It is never reused, and decides the connection's thread.
    pub(super) fn new_link(&self, broker: BrokerId, shard: u8) -> LinkId {
        let thread = thread_for(self.broker, broker, shard, self.shards, self.queue.record_threads());
        self.opened.set(self.opened.get() + 1);
        self.queue.link_id(thread, self.opened.get())
    }

    /// Has a new connection served by its thread.
    pub(super) fn hand_over(&self, opened: Opened) {
        match self.queue.thread_of(opened.id) {
            CONTROL_THREAD => self.links.open(opened),
            thread => self.queue.of_thread(thread).send_opened(opened),
        }
    }
}

/// Returns the thread for a shard of the session with `peer`. The shards of peers with consecutive ids go round the
/// record threads, so that few peers still use all threads.
fn thread_for(me: BrokerId, peer: BrokerId, shard: u8, shards: u8, record_threads: usize) -> usize {
    let Some(number) = usize::from(shard).checked_sub(1) else { return CONTROL_THREAD };
    let rank = (peer.0.unsigned_abs() as usize).saturating_sub(usize::from(peer > me));
    1 + (rank % record_threads * usize::from(shards) + number) % record_threads
}

/// A handle to the running threads.
#[derive(Debug)]
pub(crate) struct PeerThreads {
    queue: Arc<SocketQueue>,
    threads: Vec<JoinHandle<()>>,
}

impl PeerThreads {
    /// Starts the threads.
    ///
    /// # Errors
    /// A thread cannot be spawned, or the socket cannot be registered with the runtime.
    pub(crate) fn start(parts: Parts) -> io::Result<Self> {
        parts.listener.set_nonblocking(true)?;
        let is_secured = parts.common.tls.mode().accepts_secured();
        let handshakes = if is_secured { Handshakes::start()? } else { Handshakes::default() };
        let (queue, mut threads) = (Arc::clone(&parts.queue), Vec::new());
        for number in 1..=queue.record_threads() {
            let (queue, common, arbiters) = (Arc::clone(&queue), parts.common.clone(), parts.arbiters);
            threads.push(spawn(format!("peers-{number}"), 1, async move || {
                let links = Links::new(common, Some(arbiters + number - 1));
                links.serve(queue.of_thread(number), |_| {}).await;
                links.close_all().await;
            })?);
        }
        // One blocking thread per broker is enough: only DNS lookups block, and each host name has one lookup at a
        // time.
        let names = parts.members.as_ref().map_or(0, |members| members.load().brokers.len()) + JOINED_NAMES;
        threads.push(spawn("peers".to_owned(), names, async move || control(parts, handshakes).await)?);
        Ok(Self { queue, threads })
    }

    /// Blocks until the threads have sent their queued frames, closed all connections and exited. The control thread
    /// is the last, since a peer drops the other shards when the control shard closes.
    pub(crate) fn stop(mut self) {
        let control = self.threads.pop();
        (1..=self.threads.len()).for_each(|number| self.queue.of_thread(number).stop());
        let has_panicked = self.threads.into_iter().filter_map(|thread| thread.join().err()).count() > 0;
        self.queue.of_thread(CONTROL_THREAD).stop();
        if control.is_some_and(|thread| thread.join().is_err()) || has_panicked {
            tracing::error!("a thread of the peer sockets panicked");
        }
    }
}

/// Runs `work` on a new thread with a runtime of its own.
fn spawn(name: String, blocking: usize, work: impl AsyncFnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(blocking).build()?;
    Builder::new().name(name).spawn(move || {
        LocalSet::new().block_on(&runtime, work());
        // Shut down without waiting for pending DNS lookups, which may take long.
        runtime.shutdown_background();
    })
}

async fn control(parts: Parts, handshakes: Handshakes) {
    let Parts { listener, members, visitors, queue, common, cluster_id, broker, shards, .. } = parts;
    let io = Rc::new(Io {
        members,
        visitors,
        names: Names::of_system(),
        reception: Reception::new(common.tls.clone(), handshakes),
        links: Links::new(common.clone(), None),
        common,
        cluster_id,
        queue,
        opened: Cell::new(0),
        broker,
        shards,
    });
    let datagrams = Datagrams::bind(broker, listener.local_addr());
    let receiving = datagrams.clone().map(|datagrams| spawn_local(datagrams.receive(Rc::clone(&io))));
    let listening = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => spawn_local(listen(Rc::clone(&io), listener)),
        Err(error) => return tracing::error!(%error, "cannot start the peer listener; no broker can connect"),
    };
    let dial_and_gossip = |batch: &mut Batch| {
        batch.effects.retain(|effect| {
            let &SocketEffect::Dial { broker, shard, attempt } = effect else { return true };
            spawn_local(dial(Rc::clone(&io), broker, shard, attempt));
            false
        });
        for (to, payload) in batch.datagrams.drain(..) {
            datagrams.as_ref().inspect(|datagrams| datagrams.send(&io, to, &payload));
        }
    };
    io.links.serve(io.queue.of_thread(CONTROL_THREAD), dial_and_gossip).await;
    receiving.inspect(|receiving| receiving.abort());
    listening.abort();
    io.links.close_all().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_three_brokers_uses_four_record_threads() {
        for me in 1..=3 {
            let peers = (1..=3).filter(|peer| *peer != me);
            let of = |peer, shard| thread_for(BrokerId(me), BrokerId(peer), shard, 2, 4);
            let mut threads: Vec<usize> = peers.flat_map(|peer| [of(peer, 0), of(peer, 1), of(peer, 2)]).collect();
            threads.sort_unstable();
            assert_eq!(threads, [CONTROL_THREAD, CONTROL_THREAD, 1, 2, 3, 4], "broker {me}");
        }
    }
}
