//! The clients of a key-value store with locks.

mod call;
mod host;
mod user;
mod watcher;

pub use user::User;
pub use watcher::Watcher;

/// With a shorter backoff, retries would make up most of the events.
const BACKOFF: std::time::Duration = std::time::Duration::from_millis(25);

/// Identifies the leader whose response is being delivered.
fn source(cx: &super::Context<'_>) -> (Option<usize>, usize) {
    (cx.responder, cx.history.keys.leases.elected.len())
}
