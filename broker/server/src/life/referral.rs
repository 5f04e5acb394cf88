//! Disconnects all clients once when this broker gets a handicap (rule V8). An idle admin client would otherwise keep
//! it as its controller, and librdkafka repeats no admin request.

use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::vitals::Handicap;
use tokio::time::sleep;

use crate::inbox::message::ArbiterMessage;
use crate::state::ServerState;

const POLL: Duration = Duration::from_secs(1);
/// A fault that comes and goes disconnects the clients at most once in this time.
const REST: Duration = Duration::from_secs(60);

/// Watches for as long as the broker runs.
pub(super) async fn run(shared: Arc<ServerState>) {
    let has_better = || shared.node.directory.vitals().handicap().is_some_and(|it| it != Handicap::Isolated(None));
    loop {
        while !has_better() {
            sleep(POLL).await;
        }
        tracing::warn!("closing the connections of clients, so that they turn to other brokers");
        super::shutdown::send_to_all(&shared.arbiters, || ArbiterMessage::DisconnectClients);
        sleep(REST).await;
        while has_better() {
            sleep(POLL).await;
        }
    }
}
