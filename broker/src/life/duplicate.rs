//! Keeps a copy of the only acceptor's data directory from serving clients.
//!
//! A copy of any other directory serves nothing, since it cannot register without the brokers that refuse it. The only
//! acceptor needs no other broker to register, so its copy would acknowledge writes that the cluster never has.

use std::time::Duration;

use super::reminder::Reminder;
use crate::server_state::ServerState;

/// How long the only acceptor waits at startup for another broker to accept or refuse it. The others may be down.
const PATIENCE: Duration = Duration::from_secs(1);

/// How often that wait checks the sessions.
const INTERVAL: Duration = Duration::from_millis(5);

/// Delays the start of the only acceptor until another broker has a session with it. Without a session it starts after
/// [`PATIENCE`], unless it was refused as a duplicate.
pub(super) async fn until_accepted(shared: &ServerState) {
    let (directory, start) = (&shared.node.directory, shared.clock.instant());
    let mut reminder = Reminder::new(start);
    while shared.is_only_acceptor() {
        let mut others = directory.contacts().brokers();
        others.remove(&shared.node.settings.broker_id);
        if others.is_empty() || others.iter().any(|other| directory.is_reachable(*other)) {
            return;
        }
        let now = shared.clock.instant();
        if !shared.was_refused_as_duplicate() && now >= start.after(PATIENCE) {
            return;
        }
        if reminder.is_due(now) {
            tracing::error!(
                "not serving clients: the other broker takes this data directory for a copy. If it is one, start on an \
                 empty directory. If it is a backup that must serve, stop the other broker and restart this one"
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
