//! Runs the slow work of logins outside the client's lock: it stretches passwords and fetches tokens.

use std::panic::AssertUnwindSafe;
use std::sync::Weak;
use std::time::Duration;

use futures_util::FutureExt;

use super::driven::DynClient;
use crate::core::login::Task;
use crate::error::{ClientError, Result};
use crate::security::Sasl;

/// Returns random bytes from the operating system, which are fit for nonces and salts.
pub(crate) fn entropy() -> Result<[u8; 32]> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|_| ClientError::State { reason: "the system has no random source" })?;
    Ok(bytes)
}

/// Starts `task`, and passes its result to the state machine later. A token must arrive within `limit`.
pub(super) fn spawn_task(host: Weak<dyn DynClient>, task: Task, sasl: Sasl, limit: Duration) {
    match task {
        Task::Stretch(stretch) => drop(tokio::task::spawn_blocking(move || {
            let salted = stretch.run();
            if let Some(host) = host.upgrade() {
                host.task_done(Box::new(move |cluster, now| cluster.stretched(now, stretch, salted)));
            }
        })),
        // The task must report even if the application's provider panics or hangs. No other task would be started.
        Task::FetchToken => drop(tokio::spawn(async move {
            let token = match tokio::time::timeout(limit, AssertUnwindSafe(sasl.fetch_token()).catch_unwind()).await {
                Ok(Ok(token)) => token,
                Ok(Err(_)) => Err("the token provider has panicked".to_owned()),
                Err(_) => Err("the token provider has not responded in time".to_owned()),
            };
            if let Some(host) = host.upgrade() {
                host.task_done(Box::new(move |cluster, now| cluster.token_fetched(now, token)));
            }
        })),
    }
}
