//! The threads of the peer sockets. The control thread opens every connection and serves the control channels. It hands
//! the other channels, which carry the records, to the record threads.

use std::cell::Cell;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;

use arc_swap::ArcSwap;
use millrace_cluster::sessions::SocketEffect;
use millrace_types::BrokerId;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::{LocalSet, spawn_local};

use super::common::PeerContext;
use super::control::Io;
use super::datagrams::Datagrams;
use super::dial::dial;
use super::handoff::{Batch, CONTROL_THREAD, SocketQueue};
use super::handshakes::Handshakes;
use super::links::Links;
use super::listen::listen;
use super::names::DnsCache;
use super::peer_acceptor::{InboundConnection, PeerAcceptor};
use crate::config::Members;
use crate::net::bind::Acceptor;

/// The maximum number of concurrent DNS lookups for brokers that are not in the cluster file. Each lookup needs a
/// thread, which is started on demand.
const MAX_DNS_LOOKUPS: usize = 128;

/// Everything needed to start the threads.
pub(crate) struct Parts {
    /// The sockets that other brokers connect to.
    pub(crate) sockets: Vec<TcpListener>,
    /// The brokers of the cluster file, if there is one.
    pub(crate) members: Option<Arc<ArcSwap<Members>>>,
    /// The queue to the task that answers discovery requests and relayed requests.
    pub(crate) inbound_connections: mpsc::Sender<InboundConnection>,
    /// Socket effects from the sessions actor.
    pub(crate) queue: Arc<SocketQueue>,
    pub(crate) common: PeerContext,
    /// The id of the cluster, which the metadata of a new broker does not have yet.
    pub(crate) cluster_id: String,
    /// The id of this broker.
    pub(crate) broker: BrokerId,
    /// `num.replica.fetchers`.
    pub(crate) channels: u8,
}

/// A handle to the running threads.
#[derive(Debug)]
pub(crate) struct PeerThreads {
    queue: Arc<SocketQueue>,
    threads: Vec<JoinHandle<()>>,
    /// The runtime of each thread.
    pub(crate) runtimes: Vec<Handle>,
}

impl PeerThreads {
    /// Starts the threads.
    ///
    /// # Errors
    /// A thread cannot be spawned, or the socket cannot be registered with the runtime.
    pub(crate) fn start(parts: Parts) -> io::Result<Self> {
        let is_secured = parts.common.tls.mode().accepts_secured();
        let handshakes = if is_secured { Handshakes::start()? } else { Handshakes::default() };
        let queue = Arc::clone(&parts.queue);
        let mut threads = Vec::new();
        for number in 1..=queue.record_threads() {
            let queue = Arc::clone(&queue);
            let common = parts.common.clone();
            let arbiters = common.placement.arbiters();
            threads.push(spawn(format!("peers-{number}"), 1, async move || {
                let links = Links::new(common, Some(arbiters + number - 1));
                links.serve(queue.of_thread(number), |_| {}).await;
                links.close_all().await;
            })?);
        }
        // One blocking thread per broker is enough: only DNS lookups block, and each host name has one lookup at a
        // time.
        let names = parts.members.as_ref().map_or(0, |members| members.load().brokers.len()) + MAX_DNS_LOOKUPS;
        threads.push(spawn("peers".to_owned(), names, async move || control(parts, handshakes).await)?);
        let (threads, runtimes) = threads.into_iter().unzip();
        Ok(Self { queue, threads, runtimes })
    }

    /// Blocks until the threads have sent their queued frames, closed all connections and exited. The control thread
    /// is the last, since a peer drops the other channels when the control channel closes.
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
fn spawn(
    name: String,
    blocking: usize,
    work: impl AsyncFnOnce() + Send + 'static,
) -> io::Result<(JoinHandle<()>, Handle)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(blocking).build()?;
    let handle = runtime.handle().clone();
    let thread = crate::metrics::spawn(&name, move || {
        LocalSet::new().block_on(&runtime, work());
        // Shut down without waiting for pending DNS lookups, which may take long.
        runtime.shutdown_background();
    })?;
    Ok((thread, handle))
}

/// Gossip has one socket. The wildcard of IPv6 serves both families.
fn gossip_address(sockets: &[TcpListener]) -> io::Result<SocketAddr> {
    let first = sockets[0].local_addr()?;
    match sockets {
        [_, twin] if first.ip().is_unspecified() => twin.local_addr(),
        _ => Ok(first),
    }
}

async fn control(parts: Parts, handshakes: Handshakes) {
    let Parts { sockets, members, inbound_connections, queue, common, cluster_id, broker, channels } = parts;
    let io = Rc::new(Io {
        members,
        inbound_connections,
        names: DnsCache::of_system(),
        peer_acceptor: PeerAcceptor::new(common.tls.clone(), handshakes),
        links: Links::new(common.clone(), None),
        common,
        cluster_id,
        queue,
        opened: Cell::new(0),
        broker,
        channels,
    });
    let datagrams = Datagrams::bind(broker, gossip_address(&sockets));
    let receiving = datagrams.clone().map(|datagrams| spawn_local(datagrams.receive(Rc::clone(&io))));
    let listening = match Acceptor::new(&sockets) {
        Ok(listener) => spawn_local(listen(Rc::clone(&io), listener)),
        Err(error) => return tracing::error!(%error, "cannot start the peer listener; no broker can connect"),
    };
    drop(sockets);
    let dial_and_gossip = |batch: &mut Batch| {
        batch.effects.retain(|effect| {
            let &SocketEffect::Dial { broker, channel, attempt } = effect else { return true };
            spawn_local(dial(Rc::clone(&io), broker, channel, attempt));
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
