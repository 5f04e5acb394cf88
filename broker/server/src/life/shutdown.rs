//! Stops a broker after a signal. It is safe to end the process after each of these steps:
//!
//! ```text
//! hand over leadership -> redirect clients -> stop accepting -> answer pending requests -> close connections -> stop coordinators
//! -> close the sockets to other brokers -> stop replicas (flush) -> stop storage threads -> clean-shutdown marker -> stop arbiters
//! ```
//!
//! Clients learn the new leaders before their connections are closed. This broker's followers keep fetching until the
//! peer sockets are closed. If they stopped earlier, the leaders on other brokers would keep waiting for them.
//!
//! Another Ctrl-C ends the process at once; the next start then recovers as after a crash.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::task::JoinHandle;
use millrace_node::host::Stage;
use millrace_storage::restored::{Evidence, mark};
use millrace_storage::{DataDir, StorageThreads, joining};
use millrace_types::Timestamp;

use crate::actor::threads::Arbiters;
use crate::error::StartError;
use crate::inbox::countdown::{Countdown, countdown};
use crate::inbox::message::ArbiterMessage;
use crate::peer::thread::PeerThreads;
use crate::repeated_log;
use crate::state::{ArbiterState, RemovalReason, ServerState};

/// The time limit at shutdown for answering pending requests and closing the connections.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit at shutdown for handing over leaderships and learning the new leaders. Partitions not handed over in
/// time get a new leader through a normal election.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a stopping broker keeps answering clients once it knows the new leaders, to redirect them.
///
/// Common clients pause for 0.1 to 5 seconds after a closed connection, but follow a redirect at once. This time is
/// long enough for active producers and consumers to send a request and be redirected.
const REDIRECT_PERIOD: Duration = Duration::from_secs(1);

/// How often to check whether clients are still connected, and whether the new leaders are known.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The time limit at shutdown for passing on the replicas' last messages to the other brokers.
const PEER_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The time limit for flushing the replicas at shutdown. If it expires, the stop is not clean, and the next start runs
/// recovery.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

/// The parts of a running broker.
pub struct RunningBroker {
    /// The state that all threads of the broker share.
    pub shared: Arc<ServerState>,
    /// The tasks that accept connections.
    pub(crate) accepting: Vec<JoinHandle<()>>,
    /// The arbiters.
    pub(crate) arbiters: Arbiters,
    /// The storage threads.
    pub(crate) storage: StorageThreads,
    /// The threads of the peer sockets, unless `peer.listener` is off.
    pub(crate) peers: Option<PeerThreads>,
    /// The address at which other brokers reach this one.
    pub(crate) peer_address: Option<millrace_metadata::PeerAddress>,
    /// The data directory; its lock is held until the process ends.
    pub(crate) data_dir: DataDir,
}

impl RunningBroker {
    /// Records in the data directory why the cluster has expelled this broker, if it has, so that the next start knows.
    ///
    /// # Errors
    /// When the directory is outdated and cannot be marked as restored.
    pub fn set_removal_reason(&self) -> Result<Option<RemovalReason>, StartError> {
        let removal_reason = self.shared.life.removal_reason();
        if removal_reason == Some(RemovalReason::Removed) {
            note_removal(&self.data_dir);
        }
        if let Some(RemovalReason::Outdated { known }) = removal_reason {
            tracing::error!(
                "another broker knows a later state of this data directory; starting again as a restored one"
            );
            mark(&**self.data_dir.disk(), Evidence::Refused(known))?;
        }
        Ok(removal_reason)
    }

    /// Whether healing has removed this broker, so that it can join again after a restart.
    pub async fn may_return(&self) -> bool {
        let Some(own) = self.peer_address.as_ref() else { return false };
        super::returning::may_return(&self.shared, own).await
    }

    /// Stops the broker; returns whether the stop was clean. `stop_http` runs once the leaderships are handed over.
    pub async fn stop(self, stop_http: impl Future<Output = ()>) -> bool {
        self.shared.life.set_ready(false);
        if self.shared.peers.has_other_brokers() && self.shared.life.removal_reason().is_none() {
            leave(&self.shared).await;
        }
        for task in &self.accepting {
            task.abort();
        }
        stop_http.await;
        let drained = everywhere(&self.shared.arbiters, DRAIN_TIMEOUT, ArbiterMessage::StopConnections).await;
        if !drained {
            tracing::info!("closing connections with pending requests");
            send_to_all(&self.shared.arbiters, || ArbiterMessage::KillConnections);
        }
        let settled = everywhere(&self.shared.arbiters, DRAIN_TIMEOUT, |done| {
            ArbiterMessage::Stop(Stage::StopCoordinators, done)
        })
        .await;
        if let Some(peers) = self.peers {
            self.shared.life.set_left();
            close_peers(&self.shared.arbiters, peers).await;
        }
        let flushed =
            everywhere(&self.shared.arbiters, FLUSH_TIMEOUT, |done| ArbiterMessage::Stop(Stage::StopReplicas, done))
                .await
                && settled;
        self.shared.store.stop();
        let storage = self.storage;
        let stopped = actix_rt::task::spawn_blocking(move || storage.handle().stop()).await;
        // A log that is still not open may have unflushed records of an earlier process.
        let has_opened = self.shared.node.directory.observed().failures().is_empty();
        let durable = flushed && has_opened && self.shared.life.is_flushed() && matches!(stopped, Ok(Ok(())));
        let clean = durable && marked(&self.data_dir, self.shared.clock.now().wall);
        self.shared.arbiters.watchdog.stop();
        self.arbiters.stop();
        self.shared.audit.close();
        self.shared.replication.recoveries.settle(&self.shared.node.directory.image(), millrace_types::Instant::NEVER);
        repeated_log::write_counts();
        clean
    }
}

/// Records in the data directory that the cluster has removed this broker. A later start is then refused even if the
/// removal never reached the local metadata journal.
fn note_removal(data_dir: &DataDir) {
    tracing::warn!(
        "this broker was removed from the cluster and stops; its data directory is kept, and may be deleted"
    );
    if let Err(error) = joining::mark_removed(&**data_dir.disk(), data_dir.identity().directory_id) {
        tracing::warn!(%error, "cannot note the removal in the data directory; the cluster refuses a later start");
    }
}

/// Hands over the leaderships, and gives clients time to move to the new leaders.
async fn leave(shared: &ServerState) {
    let directory = &shared.node.directory;
    let mut led = directory.partitions_where(|view| view.leader_epoch().is_some());
    let mut limit = pin!(tokio::time::sleep(HANDOVER_TIMEOUT));
    if !everywhere(&shared.arbiters, HANDOVER_TIMEOUT, |done| ArbiterMessage::Stop(Stage::HandOver, done)).await {
        tracing::warn!("not all partitions were handed over to other leaders");
    }
    // A handover ends with the resignation. The election follows, and its flushes can take longer than
    // `REDIRECT_PERIOD`.
    let elected = until(|| {
        led.retain(|view| {
            directory.leader(&view.partition).is_none() && directory.partition(&view.partition).is_some()
        });
        led.is_empty()
    });
    let redirected = async {
        tokio::select! {
            () = elected => {}
            () = &mut limit => {}
        }
        tokio::time::sleep(REDIRECT_PERIOD).await;
    };
    // Idle clients send no request, so they are not redirected and stay connected.
    tokio::select! {
        () = redirected => {}
        () = until(|| shared.clients.limits.total() == 0) => {}
    }
}

/// Waits until `condition` holds. Before each check, the other tasks of this thread handle their sockets' events.
///
/// The listeners are such tasks. A handover can end before they have run, and a client in the kernel's backlog is not
/// counted yet.
async fn until(mut condition: impl FnMut() -> bool) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        tokio::task::yield_now().await;
        if condition() {
            return;
        }
    }
}

/// Sends the last messages of the replicas, such as leader resignations, then closes the peer sockets.
async fn close_peers(arbiters: &ArbiterState, peers: PeerThreads) {
    // `ArbiterMessage::Sample` normally asks for metrics, but here it only serves as a barrier. Once an arbiter has
    // handled it, that arbiter has already passed on its replicas' messages.
    let sent = everywhere(arbiters, PEER_DRAIN_TIMEOUT, ArbiterMessage::Sample).await;
    let drained = everywhere(arbiters, PEER_DRAIN_TIMEOUT, ArbiterMessage::DrainSessions).await;
    let closed = actix_rt::task::spawn_blocking(move || peers.stop()).await.is_ok();
    if !(sent && drained && closed) {
        tracing::warn!("the last messages to other brokers may be lost");
    }
}

fn marked(data_dir: &DataDir, now: Timestamp) -> bool {
    match data_dir.mark_clean(Some(now)) {
        Ok(()) => true,
        Err(error) => {
            tracing::warn!(%error, "the clean-shutdown marker cannot be written");
            false
        }
    }
}

/// Sends the message that `message` builds to every arbiter, and waits until all have handled it. Returns `false` if
/// `limit` expires first.
async fn everywhere(arbiters: &ArbiterState, limit: Duration, message: impl Fn(Countdown) -> ArbiterMessage) -> bool {
    let (pending, done) = countdown();
    send_to_all(arbiters, || message(pending.clone()));
    drop(pending);
    tokio::time::timeout(limit, done.wait()).await.is_ok()
}

pub(super) fn send_to_all(arbiters: &ArbiterState, message: impl Fn() -> ArbiterMessage) {
    for arbiter in 0..arbiters.placement.arbiters() {
        arbiters.inbox(arbiter).send(message());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_in_the_backlog_is_accepted_before_the_clients_are_counted() {
        actix_rt::System::new().block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let accepting = actix_rt::spawn(async move { listener.accept().await });
            until(|| true).await;
            assert!(accepting.is_finished());
        });
    }
}
