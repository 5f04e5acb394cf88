//! The connections that one thread serves, and its loop.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use millrace_cluster::sessions::{LinkId, SocketEffect};
use tokio::task::{spawn_local, yield_now};

use super::common::PeerContext;
use super::handoff::{Batch, ThreadQueue};
use super::link::Link;
use super::opened::OpenedConnection;
use crate::watchdog::CHECK_INTERVAL;

/// How long the connections get to send their queued frames when the thread stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// How often to check whether all connections have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How often to check whether the cluster keys or the trusted CAs have changed.
const TRUST_INTERVAL: Duration = Duration::from_millis(250);

/// The connections of one thread.
pub(super) struct Links {
    pub(super) common: PeerContext,
    links: RefCell<BTreeMap<LinkId, Rc<Link>>>,
    /// The number under which `watchdog` watches this thread. A record thread can hang on the pages of a segment.
    watched_as: Option<usize>,
}

impl Links {
    pub(super) fn new(common: PeerContext, watched_as: Option<usize>) -> Rc<Self> {
        watched_as.inspect(|number| common.watchdog.begin(*number));
        Rc::new(Self { common, links: RefCell::default(), watched_as })
    }

    /// Carries out the work of `queue` until it is stopped. `other` takes the dials and datagrams out of a batch.
    pub(super) async fn serve(self: &Rc<Self>, queue: &ThreadQueue, mut other: impl FnMut(&mut Batch)) {
        let watching = spawn_local(Rc::clone(self).fall_silent());
        let verifying = spawn_local(Rc::clone(self).end_distrusted());
        let mut batch = Batch::default();
        let mut more = true;
        while more {
            more = queue.take(&mut batch).await;
            other(&mut batch);
            for mut opened in batch.opened.drain(..) {
                // Otherwise the thread that has opened the socket would wake for each of its reads.
                if let Err(error) = opened.stream.move_here() {
                    tracing::warn!(%error, "cannot move a peer connection to its thread; it stays slower");
                }
                self.open(opened);
            }
            std::mem::take(&mut batch.overflowed).into_iter().for_each(|connection| self.reset_overflowed(connection));
            batch.effects.drain(..).for_each(|effect| self.carry_out(effect));
        }
        watching.abort();
        self.watched_as.inspect(|number| self.common.watchdog.end(*number));
        verifying.abort();
    }

    /// Serves a new connection. The sessions actor learns of it only now, so no effect can arrive before it.
    pub(super) fn open(self: &Rc<Self>, OpenedConnection { id, broker, stream, event, permit }: OpenedConnection) {
        let link = Link::new(id, broker, self.common.outlets.add(id, broker, self.common.meters.bytes_out.clone()));
        let links = Rc::clone(self);
        self.links.borrow_mut().insert(id, Rc::clone(&link));
        self.common.meters.connections.increment(1);
        self.common.arrivals.push(event);
        spawn_local(async move {
            link.run(&links.common, stream, || links.forget(id)).await;
            drop(permit);
        });
    }

    /// Removes a connection that has ended.
    fn forget(&self, id: LinkId) {
        self.common.ends.remove(id);
        self.common.outlets.remove(id);
        if self.links.borrow_mut().remove(&id).is_some() {
            self.common.meters.connections.decrement(1);
        }
    }

    /// Closes all connections after their queued frames, and waits a limited time for that.
    pub(super) async fn close_all(&self) {
        self.links.borrow().values().for_each(|link| link.close());
        let closed = async {
            while !self.links.borrow().is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let _late = tokio::time::timeout(DRAIN_TIMEOUT, closed).await;
    }

    /// Resets all connections when an arbiter hangs. No new connection is made until the arbiter resumes, so that the
    /// other brokers treat this one as dead.
    async fn fall_silent(self: Rc<Self>) {
        loop {
            self.watched_as.inspect(|number| self.common.watchdog.beat(*number));
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.common.is_mute() {
                self.links.borrow().values().for_each(|link| link.give_up());
            }
        }
    }

    /// Ends the connections whose certificates stem from a cluster key or CA that has been removed.
    async fn end_distrusted(self: Rc<Self>) {
        while self.common.tls.mode().accepts_secured() {
            tokio::time::sleep(TRUST_INTERVAL).await;
            let links: Vec<Rc<Link>> = self.links.borrow().values().cloned().collect();
            for link in links {
                // Verifying the certificates of a large cluster in one go would delay keepalives.
                if link.end_if_distrusted(&self.common.tls) {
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

    fn carry_out(&self, effect: SocketEffect) {
        match effect {
            SocketEffect::Dial { .. } => debug_assert!(false, "the control thread takes the dials out of its batches"),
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
        self.common.meters.given_up.increment(1);
        self.with(connection, Link::give_up);
    }
}
