//! Sends and answers knocks while the broker runs. A knock is a single request between brokers without a session,
//! either to join the cluster or to announce an address (membership J3, G7).
//!
//! The broker announces its address to each member that it has no session with. It also detects its own removal from
//! the cluster, and serves the Kafka requests that brokers of old releases relay for their users.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use millrace_cluster::join::{Answer, BoundAnswer, Greeter, Knock, Member, Reply, Verdict};
use millrace_cluster::sessions::SessionsEvent;
use millrace_cluster::trust::Relay;
use millrace_metadata::{CommandResult, ItemError, PeerAddress};
use millrace_types::ErrorCode;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::own_client::local::LocalClient;
use crate::own_client::metadata::submit;
use crate::own_client::old_releases;
use crate::peer::knock::{self, ADMISSION, MAX_KNOCKS};
use crate::peer::reception::Visitor;
use crate::peer::tls::PeerTls;
use crate::state::{Expulsion, ServerState};

/// How often the broker checks for missing sessions and for its removal.
const TICK: Duration = Duration::from_millis(100);

/// The state shared by the task that answers join requests and address announcements (`serve`) and the task that sends
/// announcements (`greet`).
struct Door {
    shared: Arc<ServerState>,
    tls: PeerTls,
    me: Member,
}

/// Starts the tasks that answer and send knocks (join requests and address announcements). `visitors` delivers the
/// incoming knocks and relayed requests, which the peer socket thread has accepted.
pub(super) fn start(
    shared: &Arc<ServerState>,
    tls: PeerTls,
    me: Member,
    seeds: Vec<PeerAddress>,
    visitors: mpsc::Receiver<Visitor>,
) {
    let door = Rc::new(Door { shared: Arc::clone(shared), tls, me });
    actix_rt::spawn(Rc::clone(&door).greet(seeds));
    actix_rt::spawn(door.serve(visitors));
}

impl Door {
    async fn serve(self: Rc<Self>, mut visitors: mpsc::Receiver<Visitor>) {
        let client = LocalClient::new(Arc::clone(&self.shared));
        let mut serving = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(()) = serving.next() => {}
                visitor = visitors.recv(), if serving.len() < MAX_KNOCKS => match visitor {
                    Some(visitor) => serving.push(self.serve_one(&client, visitor)),
                    None => return,
                }
            }
        }
    }

    async fn serve_one(&self, client: &LocalClient, visitor: Visitor) {
        match Relay::read(&visitor.first) {
            Some(relay) => old_releases::serve(&self.shared, client, visitor, relay).await,
            None => knock::serve(&self.tls, visitor, async |knock| Some(self.answer(knock).await)).await,
        }
    }

    async fn answer(&self, knock: Knock) -> Answer {
        let directory = &self.shared.node.directory;
        let answer = match self.me.answer(directory, &knock) {
            Reply::Answer { answer, has_news } => {
                self.follow_contacts(has_news);
                answer
            }
            Reply::Submit(command) => {
                let late = |_| {
                    let text = "The metadata log has not decided in time. Most of its acceptors may be unreachable.";
                    CommandResult::Failed(ItemError::new(ErrorCode::RequestTimedOut, text))
                };
                let result = timeout(ADMISSION, submit(&self.shared, *command)).await.unwrap_or_else(late);
                self.me.admitted(directory, &result)
            }
        };
        if let Some(answer) = answer.bound() {
            log(&knock.address, answer);
        }
        answer
    }

    async fn greet(self: Rc<Self>, seeds: Vec<PeerAddress>) {
        let (shared, tls) = (&self.shared, &self.tls);
        let directory = &shared.node.directory;
        let mut greeter = Greeter::new(self.me.clone(), seeds);
        let greeting = &greeter.knock();
        let mut knocks = FuturesUnordered::new();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while shared.life.expulsion().is_none() {
            tokio::select! {
                _ = ticks.tick() => {
                    if directory.image().membership().has_removed(shared.directory_id) {
                        return shared.life.expel(Expulsion::Removed);
                    }
                    for to in greeter.due(shared.clock.instant(), directory) {
                        knocks.push(async move { (knock::knock(tls, &to, greeting).await, to) });
                    }
                }
                Some((answers, to)) = knocks.next() => {
                    let greeted = greeter.answered(shared.clock.instant(), directory, &to, &answers);
                    self.follow_contacts(greeted.has_news);
                    if let Some(why) = greeted.refusal {
                        tracing::warn!(at = %to, why, "another broker refuses this one");
                    }
                    if greeted.is_duplicate {
                        shared.life.set_refused_as_duplicate();
                    }
                    if greeted.is_removed {
                        shared.life.expel(Expulsion::Removed);
                    }
                }
            }
        }
    }

    fn follow_contacts(&self, has_news: bool) {
        if let Some((_, arrivals)) = self.shared.peers.queues.as_ref().filter(|_| has_news) {
            arrivals.push(SessionsEvent::BrokersChanged);
        }
    }
}

fn log(from: &PeerAddress, answer: &BoundAnswer) {
    match &answer.verdict {
        Verdict::Noted | Verdict::Healed => {}
        Verdict::Admitted(id) => tracing::info!(%id, peer = %from, "admitted a broker"),
        Verdict::Later(why) | Verdict::Duplicate(why) | Verdict::Refused(why) => {
            tracing::warn!(%from, why, "refused another broker's join or address request")
        }
        Verdict::Removed => tracing::warn!(%from, "refused a request from a broker that was removed from the cluster"),
    }
}
