//! Sends and answers discovery requests while the broker runs. They need no session, and serve
//! to join the cluster or to announce an address (membership J3, G7).
//!
//! The broker announces its address to each member that it has no session with. It also detects its own removal from
//! the cluster, and serves the Kafka requests that brokers of old releases relay for their users.
//!
//! A broker that learns of its removal from the cluster writes `removed.json`, exits with code 0, and keeps its data. A
//! broker can start on that directory again only if the removal was automatic, by healing.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use millrace_cluster::join::{AddressFinder, Answer, BoundAnswer, DiscoveryRequest, JoinDecision, Member, Reply};
use millrace_cluster::sessions::SessionsEvent;
use millrace_cluster::trust::Relay;
use millrace_metadata::{CommandResult, ItemError, PeerAddress};
use millrace_types::ErrorCode;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::own_client::local::LocalClient;
use crate::own_client::metadata::submit;
use crate::own_client::old_releases;
use crate::peer::discovery::{self, ADMISSION_TIMEOUT, MAX_DISCOVERY_REQUESTS};
use crate::peer::peer_acceptor::InboundConnection;
use crate::peer::tls::PeerTls;
use crate::state::{RemovalReason, ServerState};

/// How often the broker checks for missing sessions and for its removal.
const TICK: Duration = Duration::from_millis(100);

/// The state shared by the task that answers join requests and address announcements (`serve`) and the task that sends
/// announcements (`greet`).
struct DiscoveryState {
    shared: Arc<ServerState>,
    tls: PeerTls,
    me: Member,
}

/// Starts the tasks that answer and send discovery requests. `inbound_connections` delivers the
/// incoming discovery requests and relayed requests, which the peer socket thread has accepted.
pub(super) fn start(
    shared: &Arc<ServerState>,
    tls: PeerTls,
    me: Member,
    seeds: Vec<PeerAddress>,
    inbound_connections: mpsc::Receiver<InboundConnection>,
) {
    let state = Rc::new(DiscoveryState { shared: Arc::clone(shared), tls, me });
    actix_rt::spawn(Rc::clone(&state).greet(seeds));
    actix_rt::spawn(state.serve(inbound_connections));
}

impl DiscoveryState {
    async fn serve(self: Rc<Self>, mut inbound_connections: mpsc::Receiver<InboundConnection>) {
        let client = LocalClient::new(Arc::clone(&self.shared));
        let mut serving = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(()) = serving.next() => {}
                inbound = inbound_connections.recv(), if serving.len() < MAX_DISCOVERY_REQUESTS => match inbound {
                    Some(inbound) => serving.push(self.serve_one(&client, inbound)),
                    None => return,
                }
            }
        }
    }

    async fn serve_one(&self, client: &LocalClient, inbound: InboundConnection) {
        match Relay::read(&inbound.first) {
            Some(relay) => old_releases::serve(&self.shared, client, inbound, relay).await,
            None => discovery::serve(&self.tls, inbound, async |discovery| Some(self.answer(discovery).await)).await,
        }
    }

    async fn answer(&self, discovery: DiscoveryRequest) -> Answer {
        let directory = &self.shared.node.directory;
        let answer = match self.me.answer(directory, &discovery) {
            Reply::Answer { answer, has_changes } => {
                self.follow_contacts(has_changes);
                answer
            }
            Reply::Submit(command) => {
                let late = |_| {
                    let text = "The metadata log has not decided in time. Most of its acceptors may be unreachable.";
                    CommandResult::Failed(ItemError::new(ErrorCode::RequestTimedOut, text))
                };
                let result = timeout(ADMISSION_TIMEOUT, submit(&self.shared, *command)).await.unwrap_or_else(late);
                self.me.admitted(directory, &result)
            }
        };
        if let Some(answer) = answer.bound() {
            log(&discovery, answer);
        }
        answer
    }

    async fn greet(self: Rc<Self>, seeds: Vec<PeerAddress>) {
        let shared = &self.shared;
        let tls = &self.tls;
        let directory = &shared.node.directory;
        let mut address_finder = AddressFinder::new(self.me.clone(), seeds);
        let greeting = &address_finder.discovery();
        let mut discoveries = FuturesUnordered::new();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while shared.life.removal_reason().is_none() {
            tokio::select! {
                _ = ticks.tick() => {
                    if directory.image().membership().has_removed(shared.directory_id) {
                        return shared.life.expel(RemovalReason::Removed);
                    }
                    for to in address_finder.due(shared.clock.instant(), directory) {
                        discoveries.push(async move { (discovery::discovery(tls, &to, greeting).await, to) });
                    }
                }
                Some((answers, to)) = discoveries.next() => {
                    let greeted = address_finder.answered(shared.clock.instant(), directory, &to, &answers);
                    self.follow_contacts(greeted.has_changes);
                    if let Some(why) = greeted.refusal {
                        tracing::warn!(at = %to, why, "another broker refuses this one");
                    }
                    if greeted.is_duplicate {
                        shared.life.set_refused_as_duplicate();
                    }
                    if greeted.is_replaced {
                        shared.life.expel(RemovalReason::Replaced);
                    }
                    if greeted.is_removed {
                        shared.life.expel(RemovalReason::Removed);
                    }
                }
            }
        }
    }

    fn follow_contacts(&self, has_changes: bool) {
        if let Some((_, arrivals)) = self.shared.peers.queues.as_ref().filter(|_| has_changes) {
            arrivals.push(SessionsEvent::BrokersChanged);
        }
    }
}

fn log(discovery: &DiscoveryRequest, answer: &BoundAnswer) {
    let from = &discovery.address;
    match &answer.verdict {
        // The other broker asks again, and warns by itself if its wait lasts.
        JoinDecision::Later(why) if discovery.asks_to_join(&answer.cluster_id) => {
            tracing::info!(peer = %from, why, "another broker has to wait for its admission")
        }
        JoinDecision::Noted | JoinDecision::Healed => {}
        JoinDecision::Admitted(id) => tracing::info!(%id, peer = %from, "admitted a broker"),
        JoinDecision::Later(why) | JoinDecision::Duplicate(why) | JoinDecision::Refused(why) => {
            tracing::warn!(%from, why, "refused another broker's join or address request")
        }
        JoinDecision::Removed => {
            tracing::warn!(%from, "refused a request from a broker that was removed from the cluster")
        }
    }
}
