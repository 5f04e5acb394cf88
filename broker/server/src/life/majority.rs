//! Checks whether a majority of the brokers is reachable. Without one the metadata cannot change, and clients should
//! use other brokers.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::BrokerId;

use super::reminder::WarningTimer;
use crate::state::ServerState;

/// How often to check whether a majority of the brokers is reachable.
const INTERVAL: Duration = Duration::from_millis(500);

/// How often a broker that has joined a cluster checks at startup whether it may begin to serve clients.
const OPENING_INTERVAL: Duration = Duration::from_millis(5);

/// Logs which brokers this broker is waiting for, and starts a task that logs when it reaches or loses a majority. The
/// task is silent while the broker is alone.
pub(crate) fn start(shared: &Arc<ServerState>) {
    if shared.peers.has_other_brokers() {
        tracing::info!(others = unreachable(shared), "waiting for a majority of the brokers");
    }
    if shared.peers.queues.is_some() {
        actix_rt::spawn(watch(Arc::clone(shared)));
    }
}

async fn watch(shared: Arc<ServerState>) {
    let mut reminder = Some(WarningTimer::new(shared.clock.instant()));
    loop {
        tokio::time::sleep(INTERVAL).await;
        let now = shared.clock.instant();
        let Some(why) = shared.without_majority() else {
            if reminder.take().is_some() && shared.peers.has_other_brokers() {
                tracing::info!("a majority of the brokers is reachable");
            }
            continue;
        };
        if reminder.get_or_insert_with(|| WarningTimer::new(now)).is_due(now) {
            let file = if shared.peers.members.is_some() { "every cluster file has" } else { "they can connect to" };
            tracing::warn!(
                unreachable = unreachable(&shared),
                own = address(&shared, shared.node.settings.broker_id),
                "{why}: topics and settings cannot change here. Check that these brokers run, that {file} this \
                 broker's own peer address, and that the data directory is not a copy of another one"
            );
        }
    }
}

/// Waits until this broker has registered and its cluster is open, that is, a majority of the founding brokers has
/// joined.
///
/// If clients were served earlier, they could see an empty cluster. They could also write to a cluster that is then
/// abandoned in favor of another one founded at the same time (membership J8).
pub(super) async fn until_open(shared: &ServerState) {
    let mut reminder = WarningTimer::new(shared.clock.instant());
    loop {
        let image = shared.node.directory.image();
        let why = if image.cluster_id().is_empty() {
            "this broker has an id, and has not yet reached a majority of the cluster to register"
        } else if !image.membership().is_open() {
            "the new cluster opens when most of its founders have joined, and enough for its acceptors. If its founder's disk is lost, start all \
             founders on empty directories: they hold nothing yet"
        } else {
            return;
        };
        if reminder.is_due(shared.clock.instant()) {
            tracing::warn!(why, unreachable = unreachable(shared), "waiting to serve clients");
        }
        tokio::time::sleep(OPENING_INTERVAL).await;
    }
}

/// Lists the brokers without a session, with their addresses.
pub(super) fn unreachable(shared: &ServerState) -> String {
    let report = shared.peers.report();
    let unreachable = report.sessions.iter().filter(|(_, status)| status.session.is_none()).map(|(broker, status)| {
        let refused = if status.refused > 0 { ", refused" } else { "" };
        format!("{broker} at {}{refused}", address(shared, *broker))
    });
    unreachable.collect::<Vec<_>>().join(", ")
}

fn address(shared: &ServerState, broker: BrokerId) -> String {
    let listed =
        shared.peers.members.as_ref().and_then(|members| members.load().address(broker).map(ToString::to_string));
    listed.or_else(|| Some(shared.node.directory.contacts().get(broker)?.address.to_string())).unwrap_or_default()
}
