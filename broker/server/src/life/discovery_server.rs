//! Runs the state machines that contact the seeds (the addresses in `--join`) before the broker starts.
//!
//! They send discovery requests, which need no session.
//!
//! The state machines run inside the startup task, so a signal can cancel them at any moment.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use millrace_cluster::join::{
    Answer, Binding, DiscoveryRequest, JoinEffect, JoinEvent, JoinOptions, Joiner, SoleBroker, SoleBrokerDecision,
};
use millrace_replica::Core;
use millrace_storage::Disk;
use millrace_storage::joining::{self, Unformatted};
use millrace_types::Instant;
use tokio::time::sleep;

use super::peer_port::PeerPort;
use super::reminder::WarningTimer;
use crate::clock::Clock;
use crate::config::Config;
use crate::error::StartError;
use crate::net::bind::Acceptor;
use crate::peer::discovery::{self, MAX_DISCOVERY_REQUESTS};
use crate::peer::handshakes::Handshakes;
use crate::peer::peer_acceptor::PeerAcceptor;
use crate::peer::tls::PeerTls;

/// The pause between two rounds of [`ask_seeds`], and after a failed accept.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs the `Joiner` of a broker without a cluster until it has founded or joined one. Returns the cluster id and
/// broker id, which the caller must store.
pub(super) async fn join(disk: &dyn Disk, port: &PeerPort, options: JoinOptions) -> Result<Binding, StartError> {
    let directory_id = options.directory;
    let joiner = RefCell::new(Joiner::new(options));
    let drive = async {
        let clock = Clock::start();
        let mut discoveries = FuturesUnordered::new();
        let mut event = JoinEvent::Start;
        let mut timer = Instant::ZERO;
        loop {
            let mut effects = Vec::new();
            joiner.borrow_mut().step(clock.now(), event, &mut effects);
            // `JoinEffect::Name` stores which broker this one has chosen as the cluster's founder. That choice must be
            // durable before another broker learns of it. The `for` loop below never yields, so no other broker's
            // request is answered until the choice is stored.
            for effect in effects {
                match effect {
                    JoinEffect::DiscoveryRequest { token, to, discovery } => discoveries.push(async move {
                        JoinEvent::Answered { token, answers: discovery::discovery(&port.tls, &to, &discovery).await }
                    }),
                    JoinEffect::Name(founder) => {
                        joining::store_unformatted(disk, Unformatted { directory_id, names: Some(founder) })?
                    }
                    JoinEffect::Bind(binding) => return Ok(binding),
                    JoinEffect::GiveUp(why) => return Err(StartError::NotAdmitted(why)),
                    JoinEffect::Report(why) => tracing::warn!(%why, "waiting to join a cluster"),
                    JoinEffect::Timer(at) => timer = at,
                }
            }
            event = tokio::select! {
                Some(answered) = discoveries.next() => answered,
                () = sleep(timer.since(clock.instant())) => JoinEvent::Timer,
            };
        }
    };
    answering(port, |discovery| joiner.borrow_mut().answer(discovery), drive).await?
}

/// Queries the seeds until `sole_broker`, a broker that has founded a cluster alone, has decided whether to keep that
/// cluster.
pub(super) async fn ask_seeds(
    config: &Config,
    port: &PeerPort,
    sole_broker: &SoleBroker,
) -> Result<SoleBrokerDecision, StartError> {
    let ask = async {
        let clock = Clock::start();
        let discovery = sole_broker.discovery();
        let seeds = &config.peering.seeds;
        let mut reminder = WarningTimer::new(clock.instant());
        loop {
            let answers = join_all(seeds.iter().map(|seed| discovery::discovery(&port.tls, seed, &discovery))).await;
            match sole_broker.decide(&seeds.iter().cloned().zip(answers).collect::<Vec<_>>()) {
                SoleBrokerDecision::Wait(why) if reminder.is_due(clock.instant()) => {
                    tracing::warn!(%why, "waiting to join a cluster");
                }
                SoleBrokerDecision::Wait(_) => {}
                decision => return decision,
            }
            sleep(PAUSE).await;
        }
    };
    answering(port, |_| Some(sole_broker.answer()), ask).await
}

/// Runs `work`, and meanwhile uses `answer` to answer other brokers' discovery requests.
///
/// Connections that arrive after `work` has ended wait in the socket's backlog until the broker has started and accepts
/// them.
async fn answering<T>(
    port: &PeerPort,
    answer: impl Fn(&DiscoveryRequest) -> Option<Answer>,
    work: impl Future<Output = T>,
) -> Result<T, StartError> {
    let bind_error = |source| StartError::Bind { address: port.address.to_string(), source };
    let mut listener = Acceptor::new(&port.sockets).map_err(bind_error)?;
    tokio::select! {
        result = work => Ok(result),
        never = accept(&port.tls, &mut listener, &answer) => match never {},
    }
}

async fn accept(
    tls: &PeerTls,
    listener: &mut Acceptor,
    answer: &impl Fn(&DiscoveryRequest) -> Option<Answer>,
) -> Infallible {
    // There are no sessions yet whose keepalives a handshake could delay, so the handshakes need no thread.
    let peer_acceptor = PeerAcceptor::new(tls.clone(), Handshakes::default());
    let mut receiving = FuturesUnordered::new();
    let mut serving = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = serving.next() => {}
            Some(inbound) = receiving.next() => {
                if let Some(inbound) = Option::filter(inbound, |_| serving.len() < MAX_DISCOVERY_REQUESTS) {
                    serving.push(discovery::serve(tls, inbound, async |discovery| answer(&discovery)));
                }
            }
            accepted = listener.accept() => match accepted {
                Ok((stream, from)) => receiving.push(peer_acceptor.receive(stream, from)),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a peer connection; retrying after a pause");
                    sleep(PAUSE).await;
                }
            },
        }
    }
}
