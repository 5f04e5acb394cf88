//! Closes the connections of deleted users. A session ends at its next request, which a leaked connection never sends.

use std::rc::Rc;
use std::time::Duration;

use millrace_metadata::Image;
use millrace_replica::ConnectionId;
use millrace_types::{Principal, ScramMechanism};

use super::arbiter::ArbiterState;

/// The time between two checks. A connection stays for at least that long, so the deletion itself gets its answer.
const INTERVAL: Duration = Duration::from_secs(1);

/// Notes the SASL login of a connection. The arbiter's first login of a stored user starts the checks.
pub(super) fn follow(local: &Rc<ArbiterState>, id: ConnectionId, user: &Principal) {
    if exists(&local.shared.node.directory.image(), user) && local.connections.set_user(id, user.clone()) {
        actix_rt::spawn(check(Rc::clone(local)));
    }
}

async fn check(local: Rc<ArbiterState>) {
    let directory = &local.shared.node.directory;
    let mut checked = None;
    while !local.connections.is_stopping() {
        let before = directory.image();
        tokio::time::sleep(INTERVAL).await;
        if checked.replace(before.epoch()) != Some(before.epoch()) {
            let image = directory.image();
            local.connections.disconnect_users(|user| !exists(&before, user) && !exists(&image, user));
        }
    }
}

fn exists(image: &Image, user: &Principal) -> bool {
    let has = |mechanism| image.security().credential(user.name(), mechanism).is_some();
    has(ScramMechanism::Sha256) || has(ScramMechanism::Sha512)
}
