//! Checks whether a majority of the brokers is reachable. Without one the metadata cannot change, and clients should
//! use other brokers.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::Instant;

use crate::server_state::ServerState;

/// How often to check whether a majority of the brokers is reachable.
const INTERVAL: Duration = Duration::from_millis(500);

/// How long a majority may be unreachable before the first warning. Brokers that start together need a moment to
/// connect.
const PATIENCE: Duration = Duration::from_secs(3);

/// How often the warning about an unreachable majority is repeated.
const REPEAT: Duration = Duration::from_secs(30);

/// Logs which brokers this broker is waiting for, and starts a task that logs when it reaches or loses a majority. Does
/// nothing for a standalone broker.
pub(crate) fn start(shared: &Arc<ServerState>) {
    let Some(members) = shared.members.as_ref().map(|members| members.load_full()) else { return };
    let me = shared.node.settings.broker_id;
    let others = members.brokers.iter().filter(|(id, _)| **id != me);
    let others: Vec<String> = others.map(|(id, member)| format!("{id} at {}", member.peer)).collect();
    if others.is_empty() {
        return;
    }
    tracing::info!(others = others.join(", "), "waiting for a majority of the brokers");
    actix_rt::spawn(watch(Arc::clone(shared)));
}

async fn watch(shared: Arc<ServerState>) {
    let mut since = shared.clock.instant();
    let mut warned: Option<Instant> = None;
    let mut has_majority = false;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let now = shared.clock.instant();
        match shared.without_majority() {
            None => {
                if !has_majority {
                    tracing::info!("a majority of the brokers is reachable");
                }
                (has_majority, warned) = (true, None);
            }
            Some(why) => {
                if has_majority {
                    (has_majority, since) = (false, now);
                }
                let due = warned.map_or_else(|| now.since(since) >= PATIENCE, |last| now.since(last) >= REPEAT);
                if due {
                    warn(&shared, &why);
                    warned = Some(now);
                }
            }
        }
    }
}

fn warn(shared: &ServerState, why: &str) {
    let Some(members) = shared.members.as_ref().map(|members| members.load_full()) else { return };
    let report = shared.peer_report();
    let unreachable = report.sessions.iter().filter(|(_, status)| status.session.is_none());
    let unreachable: Vec<String> = unreachable
        .map(|(broker, status)| {
            let address = members.address(*broker).map(ToString::to_string).unwrap_or_default();
            let refused = if status.refused > 0 { ", refused" } else { "" };
            format!("{broker} at {address}{refused}")
        })
        .collect();
    tracing::warn!(
        unreachable = unreachable.join(", "), own = %members.bind,
        "{why}: topics and settings cannot change here. Check that these brokers run, that every cluster file has this broker's own \
         peer address, and that the data directory is not a copy of another one"
    );
}
