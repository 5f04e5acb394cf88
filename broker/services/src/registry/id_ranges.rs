//! Records the ranges of the registry's ids in the cluster's metadata (`docs/internals/registry.md`, "Lost ids").

use std::time::Duration;

use millrace_metadata::membership::{Feature, MembershipCommand};
use millrace_metadata::{Command, CommandResult};
use millrace_types::SchemaIdRanges;

use super::refusal::Refusal;
use super::worker::Worker;
use crate::caller::Caller;

/// The time between two looks for ids that no change has recorded.
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn recorded(caller: &Caller) -> SchemaIdRanges {
    caller.node.directory.image().membership().schema_ids.clone()
}

/// Returns once the metadata has `ranges`. Before the upgrade is finalized, it has no place for them.
pub(super) async fn record(caller: &Caller, ranges: SchemaIdRanges) -> Result<(), Refusal> {
    let image = caller.node.directory.image();
    if !image.membership().supports(Feature::SchemaIdRanges) || image.membership().schema_ids.includes(&ranges) {
        return Ok(());
    }
    match caller.host.submit(Command::Membership(MembershipCommand::AddSchemaIds(ranges))).await {
        CommandResult::Failed(error) => {
            Err(Refusal::unavailable(format!("the metadata cannot record the range of its ids: {}", error.message)))
        }
        _ => Ok(()),
    }
}

/// Records the ids that came from a mirror, a moved log or an earlier release, for as long as the broker runs.
pub(super) async fn watch(broker: &Caller) {
    loop {
        broker.host.sleep(INTERVAL).await;
        let (Some(worker), known) = (Worker::of(broker), recorded(broker)) else { continue };
        if let Ok(ranges) = worker.run(|registry| registry.view().id_ranges(known, None)).await {
            let _tried_again = record(broker, ranges).await;
        }
    }
}
