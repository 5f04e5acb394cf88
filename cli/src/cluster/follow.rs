//! Polls cluster operations until they end, even while the broker named by `--admin` is unreachable.
//!
//! In that case the command asks the other brokers through their Kafka listeners. It cannot use their admin interfaces,
//! whose addresses it does not know. It asks without TLS and without a login, so a secured cluster does not answer. The
//! error then tells the user to name several admin interfaces.

use std::collections::VecDeque;
use std::time::Duration;

use kafka_protocol::messages::DescribeClusterRequest;
use millrace_http::operation::{Operation, OperationProgress, OperationState};
use millrace_http::status::ClusterStatus;
use millrace_node::api::reports::{self, OperationReport};
use millrace_server::clock::Clock;
use millrace_server::own_client::old_releases::call_at;

use super::display::Display;
use crate::admin::AdminFlags;
use crate::connect::{CliError, EXIT_UNREACHABLE};

/// The pause between two polls.
const INTERVAL: Duration = Duration::from_millis(200);

/// The seconds that a poll waits for the admin interface before it asks another broker.
const POLL_SECONDS: u64 = 2;

/// Polls the progress of operations: from the admin interface, or from the other brokers while that does not answer.
pub(super) struct Follower<'a> {
    flags: &'a AdminFlags,
    cluster_id: &'a str,
    /// The Kafka listener addresses of the other brokers. The first address is asked; if that fails, it moves to the
    /// end.
    others: VecDeque<&'a str>,
}

impl<'a> Follower<'a> {
    pub(super) fn new(flags: &'a AdminFlags, status: &'a ClusterStatus) -> Self {
        let others = status.brokers.iter().filter(|broker| broker.id != status.broker_id);
        let others = others.filter_map(|broker| broker.address.as_deref()).collect();
        Self { flags, cluster_id: &status.cluster_id, others }
    }

    /// Polls and shows the operations until all have ended. A drain counts as ended once no leadership is left to move.
    ///
    /// # Errors
    /// No broker has reported on the operations for the timeout, or the output is closed.
    pub(super) async fn follow(&mut self, operations: &mut [Operation], display: &mut Display) -> Result<(), CliError> {
        let clock = Clock::start();
        let (mut reported, mut was_away) = (clock.instant(), false);
        while !operations.iter().all(Operation::is_settled) {
            display.show(clock.instant(), operations)?;
            tokio::time::sleep(INTERVAL).await;
            let Err(cause) = self.ask_admin(operations).await else {
                (reported, was_away) = (clock.instant(), false);
                continue;
            };
            if !std::mem::replace(&mut was_away, true) {
                display.note(&format!("{cause}; asking the other brokers until it answers again"));
            }
            if self.ask_other(operations).await {
                reported = clock.instant();
            } else if clock.instant().since(reported) >= self.flags.timeout() {
                let text = format!(
                    "no broker has reported for {} s: {cause}\n  The operation continues. Brokers with TLS, logins or \
                     ACLs report only through their admin interfaces: name several in --admin.",
                    self.flags.timeout().as_secs()
                );
                return Err(CliError::with_code(EXIT_UNREACHABLE, text));
            }
        }
        Ok(())
    }

    async fn ask_admin(&self, operations: &mut [Operation]) -> Result<(), String> {
        let flags = self.flags.within(POLL_SECONDS);
        let asked = tokio::task::spawn_blocking(move || flags.ask::<Vec<Operation>>("GET", "cluster/operations", None));
        let answer = asked.await.map_err(|error| error.to_string())?;
        // Keep only the error's first line. The rest explains how to set `--admin`, which is misleading here: that
        // address has already answered once.
        let listed = answer.map_err(|error| error.to_string().lines().next().unwrap_or_default().to_owned())?;
        let key = |one: &Operation| (one.number, one.kind, one.broker);
        let find = |old: &Operation| listed.iter().find(|new| key(new) == key(old)).cloned();
        if update(operations, find) { Ok(()) } else { Err("the broker does not list the operation".to_owned()) }
    }

    async fn ask_other(&mut self, operations: &mut [Operation]) -> bool {
        let Some(address) = self.others.front() else { return false };
        let request = DescribeClusterRequest::default().with_unknown_tagged_fields(reports::asking());
        let response = call_at(address, &request, 0).await.filter(|one| one.cluster_id.as_str() == self.cluster_id);
        let listed = response.and_then(|one| OperationReport::read_all(&one.unknown_tagged_fields)).unwrap_or_default();
        let find = |old: &Operation| {
            let report = listed.iter().find(|report| report.number == old.number)?;
            let state = report.ended.map_or(OperationState::Running, OperationState::from);
            let progress = report.progress.clone().map(OperationProgress::from);
            Some(Operation { state, moved: report.moved, progress, ..old.clone() })
        };
        let has_reported = update(operations, find);
        if !has_reported {
            self.others.rotate_left(1);
        }
        has_reported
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
