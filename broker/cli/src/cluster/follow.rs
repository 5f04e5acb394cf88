//! Polls cluster operations until they end, even while the named broker is unreachable: it may be the one that leaves.
//!
//! In that case the command asks the other brokers through their Kafka listeners, with the same TLS and login.

use std::time::Duration;

use millrace_server::clock::Clock;
use millrace_services::operation::Operation;
use millrace_services::status::ClusterStatus;

use super::display::ProgressDisplay;
use crate::admin::AdminFlags;
use crate::error::CliError;
use crate::exit_code::EXIT_UNREACHABLE;

/// The pause between two polls.
const INTERVAL: Duration = Duration::from_millis(200);

/// The seconds that a poll waits for the named broker before it asks another broker.
const POLL_SECONDS: u64 = 2;

/// Polls the progress of operations: from the named broker, or from the others while that does not answer.
pub(super) struct ProgressPoller<'a> {
    flags: &'a AdminFlags,
    /// The flags for the other brokers; `None` if there is none.
    others: Option<AdminFlags>,
    cluster_id: &'a str,
}

impl<'a> ProgressPoller<'a> {
    pub(super) fn new(flags: &'a AdminFlags, status: &'a ClusterStatus) -> Self {
        let others = status.brokers.iter().filter(|broker| broker.id != status.broker_id);
        let others: Vec<&str> = others.filter_map(|broker| broker.address.as_deref()).collect();
        Self {
            flags,
            others: (!others.is_empty()).then(|| flags.through(others.join(","))),
            cluster_id: &status.cluster_id,
        }
    }

    /// Polls and shows the operations until all have ended. A drain counts as ended once no leadership is left to move.
    ///
    /// # Errors
    /// No broker has reported on the operations for the timeout, or the output is closed.
    pub(super) async fn follow(
        &self,
        operations: &mut [Operation],
        display: &mut ProgressDisplay,
    ) -> Result<(), CliError> {
        let clock = Clock::start();
        let mut reported = clock.instant();
        let mut was_away = false;
        while !operations.iter().all(Operation::is_settled) {
            display.show(clock.instant(), operations)?;
            tokio::time::sleep(INTERVAL).await;
            let Err(cause) = self.poll(self.flags, operations).await else {
                reported = clock.instant();
                was_away = false;
                continue;
            };
            if !std::mem::replace(&mut was_away, true) {
                display.note(&format!("{cause}; asking the other brokers until it answers again"));
            }
            if let Some(others) = &self.others
                && self.poll(others, operations).await.is_ok()
            {
                reported = clock.instant();
            } else if clock.instant().since(reported) >= self.flags.timeout() {
                let text = format!(
                    "no broker has reported for {} s: {cause}\n  The operation continues. Name other brokers in --bootstrap \
                     or --admin.",
                    self.flags.timeout().as_secs()
                );
                return Err(CliError::with_code(EXIT_UNREACHABLE, text));
            }
        }
        Ok(())
    }

    async fn poll(&self, flags: &AdminFlags, operations: &mut [Operation]) -> Result<(), String> {
        let answer = flags.within(POLL_SECONDS).get::<ClusterStatus>("cluster/status").await;
        // Keep only the error's first line. The rest explains how to name a broker, which is misleading here: that
        // address has already answered once.
        let status = answer.map_err(|error| error.to_string().lines().next().unwrap_or_default().to_owned())?;
        if status.cluster_id != self.cluster_id {
            return Err("the broker belongs to another cluster".to_owned());
        }
        let listed = [status.operations, status.ended_operations].concat();
        let key = |one: &Operation| (one.number, one.kind, one.broker);
        let find = |old: &Operation| listed.iter().find(|new| key(new) == key(old)).cloned();
        if update(operations, find) { Ok(()) } else { Err("the broker does not list the operation".to_owned()) }
    }
}

/// Replaces each unfinished operation by the state that `find` returns for it, and returns whether all were found.
///
/// Finished operations are skipped, since a lagging broker may still report them as running.
fn update(operations: &mut [Operation], find: impl Fn(&Operation) -> Option<Operation>) -> bool {
    let mut has_all = true;
    for operation in operations.iter_mut().filter(|operation| !operation.is_settled()) {
        match find(operation) {
            Some(newer) => *operation = newer,
            None => has_all = false,
        }
    }
    has_all
}
