//! Records the ranges of the registry's ids in the cluster's metadata, and leaps over lost ones.
//!
//! The cluster's metadata lists the ranges that have had ids. A range is a million ids, so there are at most 2,148. The
//! leader records a new range before it writes the first schema in it. Every broker also looks once a second for ids
//! that came in another way: from a mirror, a moved log or an earlier release. Recording waits for feature level 4. The
//! metadata has ranges, and not the highest id, so that a restore can undo a mistaken import of the last possible id.
//!
//! After a possible loss, the first range and all recorded ones count as lost. The registry leaps whenever its next id
//! would lie in a lost range. An import or a moved log can lead it back into one, so the leader checks before each
//! change. Each item names a possible loss, and who marks the ranges:
//!
//! - `_schemas` is deleted, or replaced by an undo: the metadata entry that deletes it.
//! - A broker's data directory is restored from a copy: the metadata entry that registers that broker; a cluster's only
//!   broker marks them at its start.
//! - The metadata log is forced or repaired: the code that gives up its entries.
//! - A lost cluster is restored: `restore --from`, with the ranges of the newest backup.
//! - A mirror is promoted: its leader, while the log ends at the cut.
//! - The partition is forced, repaired or elects an unclean leader: its leader, whose epoch is at least 1,024 above
//!   that of the last record.

use std::time::Duration;

use millrace_metadata::membership::{Feature, MembershipCommand};
use millrace_metadata::{Command, CommandResult};
use millrace_schemas::registry::Registry;
use millrace_services::caller::Caller;
use millrace_types::{Random, SchemaIdRanges};

use super::follow::catch_up;
use super::log::Log;
use super::refusal::Refusal;
use super::worker::Worker;

/// The time between two looks for ids that no change has recorded.
const INTERVAL: Duration = Duration::from_secs(1);

fn recorded(caller: &Caller) -> SchemaIdRanges {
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

/// Lets the ids leap if the log may have lost some, and returns the ranges. The caller leads `log`, and has caught up.
pub(super) async fn leap(caller: &Caller, worker: Worker<'_>, log: &Log) -> Result<SchemaIdRanges, Refusal> {
    let known = recorded(caller);
    let epoch = log.leader.epoch;
    let cut = log.cut()?;
    let random = Random::seed(&caller.host.random().map(u64::from));
    let plan = move |registry: &mut Registry| {
        let view = registry.view();
        let mut ranges = view.id_ranges(known, Some(epoch));
        // The source of a promoted mirror may have given out later ids.
        if cut.is_some_and(|cut| registry.position().offset <= cut) {
            ranges.lose_all();
        }
        (view.plan_leap(&ranges, epoch, random), ranges)
    };
    let (leap, ranges) = worker.run(plan).await?;
    // After the leap, the log no longer shows that it has lost its end.
    record(caller, ranges.clone()).await?;
    if let Some(leap) = leap {
        log.append(leap.at, &leap.records).await?;
        catch_up(caller, worker).await?;
    }
    Ok(ranges)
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
