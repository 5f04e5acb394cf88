//! Starts a broker on a restored data directory (`docs/design/damage.md#restored-data-directories`).
//!
//! A broker whose metadata list no other broker takes itself for a single broker, and ignores `restored.json`. If a
//! peer nevertheless refuses its hello, the directory is a copy from before the cluster was formed, and the start
//! fails. The mark is not ignored if a journal has lost records and other files show that the broker had peers, since
//! the metadata may have lost those brokers.
//!
//! A cluster of several brokers may have only one *acceptor*, a voter of the metadata log. That broker is a majority by
//! itself, so it could register its start in the metadata log before any peer tells it that its directory is a copy. So
//! it waits up to 1 s for a session with another broker, and does not register while a peer refuses it as a copy.

use std::time::Duration;

use millrace_metadata::membership::MembershipCommand;
use millrace_metadata::{Command, CommandResult};
use millrace_storage::DataDir;
use millrace_storage::restored::{self, Evidence};
use millrace_types::{ErrorCode, SchemaIdRanges, Timestamp};

use super::majority;
use super::reminder::WarningTimer;
use crate::clock::Clock;
use crate::config::Config;
use crate::error::StartError;
use crate::own_client::metadata::submit;
use crate::state::ServerState;

/// How often a restored broker checks whether the cluster has registered it.
const INTERVAL: Duration = Duration::from_millis(5);

/// A copy from an earlier stop is taken for a backup, whose original may have run since (rule M19).
const LONGEST_MOVE: Duration = Duration::from_hours(24);

/// Names the time of a copy's clean `stop`, and returns whether a move can have taken so long. No disk shows whether the
/// original has run since, so only the operator can tell a move from a loss.
pub(super) fn announce_stop(stop: Timestamp) -> bool {
    tracing::warn!(
        stopped_at = %jiff::Timestamp::from_millisecond(stop).unwrap_or_default(),
        "the data directory is a copy from a clean stop. If its original has run again since, the later records are \
         absent, unless another broker has them"
    );
    Duration::from_millis(Clock::start().now().wall.abs_diff(stop)) < LONGEST_MOVE
}

/// Logs that the directory is restored. A broker that `is_alone` has nobody to catch up with, and starts as it is.
///
/// # Errors
/// The broker knows no other one, but another one knows a later state of it: the copy is older than the cluster.
pub(super) fn announce(config: &Config, data_dir: &DataDir, is_alone: bool) -> Result<(), StartError> {
    let Some(evidence) = data_dir.restored()? else { return Ok(()) };
    if !is_alone {
        tracing::warn!(
            why = %evidence,
            "the data directory is restored and may have forgotten promises: it keeps its records, but counts for no \
             majority until it has caught up"
        );
        return Ok(());
    }
    if let Evidence::Refused(_) = evidence {
        restored::unmark(&**data_dir.disk())?;
        return Err(StartError::Superseded { path: config.absolute_data_dir() });
    }
    tracing::info!(why = %evidence, "the data directory is restored; the only broker continues from its state");
    Ok(())
}

/// Records that the only broker's copy may lack the newest schemas. Its registration does not show the restore,
/// and a copy without `_schemas` has no epochs to skip.
pub(super) async fn note_lost_schemas(shared: &ServerState, mut ranges: SchemaIdRanges) {
    ranges.lose_all();
    match submit(shared, Command::Membership(MembershipCommand::AddSchemaIds(ranges))).await {
        CommandResult::Failed(error) if error.code != ErrorCode::UnsupportedVersion => {
            tracing::warn!(cause = error.message, "cannot record the restore, so a new registry may repeat schema ids");
        }
        _ => {}
    }
}

/// Waits until the cluster has registered the restored broker, which publishes no metadata before that.
pub(super) async fn until_registered(shared: &ServerState) {
    let mut reminder = WarningTimer::new(shared.clock.instant());
    while shared.node.directory.image().cluster_id().is_empty() {
        if reminder.is_due(shared.clock.instant()) {
            tracing::warn!(
                unreachable = majority::unreachable(shared),
                "not serving clients: a restored data directory needs a majority of intact acceptors, or else all \
                 brokers. Its original must not run. If brokers are lost for good, `millrace cluster force` at this \
                 broker's admin address gives up the changes that only they know"
            );
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
