//! The check before a group moves: the mirrors have the records, and the groups the offsets, of this moment.
//!
//! `status --wait` copies the settings, and waits until each partition has reached the source's present end and a fetch
//! has shown that it has not diverged (E8). It then imports the groups' offsets. `verify` waits for those ends too.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, LocalBoxFuture, select};
use millrace_host::Brokers;
use millrace_metadata::adoption::AdoptionCommand;
use millrace_metadata::membership::Feature;
use millrace_mutation::mutation;
use millrace_types::Instant;

use super::checks::{CheckResults, FailedCondition};
use super::condition::{Condition, Step};
use super::{records, setup};
use crate::change::pending::Pending;
use crate::change::scope::{Scope, mirrors};
use crate::change::sweep::sweep;
use crate::change::{fresh_image, propose, raise_epoch};
use crate::error::{Error, Result};
use crate::host::LocalCluster;
use crate::source;
use crate::timing::Timing;

/// Reads the source afresh, waits for its records, and imports the offsets. The step holds if no result blocks.
pub fn level<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn LocalCluster,
    timing: Timing,
    waived: &'a [Condition],
) -> LocalBoxFuture<'a, Result<Vec<FailedCondition>>> {
    Box::pin(async move {
        fresh_image(here).await?.link().ok_or(Error::NoLink)?;
        let mut checks = CheckResults::new(Step::Wait, waived);
        let limit = 4 * (timing.markers + timing.retry_budget);
        let result = within(here, limit, look(source, here, timing, &mut checks)).await;
        checks.ok(Condition::Source, result.and_then(|result| result));
        Ok(checks.unmet())
    })
}

/// Ends `work` with an error if it takes longer than `limit`.
pub(crate) async fn within<T>(here: &dyn LocalCluster, limit: Duration, work: impl Future<Output = T>) -> Result<T> {
    match select(pin!(work), here.sleep(limit)).await {
        Either::Left((result, _)) => Ok(result),
        Either::Right(_) => Err(Error::too_slow(limit)),
    }
}

async fn look(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    checks: &mut CheckResults<'_>,
) -> Result<()> {
    let scope = Scope::of_link(here)?;
    let cluster = source::cluster(source).await?;
    setup::follow(source, here, timing, &scope, &cluster, None, checks).await?;
    checks.forget(Condition::Formats);
    let image = here.image();
    let unfed = image.topics().filter(|topic| topic.is_mirror() && !image.feeds(topic));
    checks.add(Condition::Stopped, unfed.map(|topic| format!("{} (it has another source)", topic.name)));
    let mut records = checks.fresh();
    let deadline = here.now().instant.after(timing.retry_budget);
    records::catch_up(source, here, timing, deadline, &mirrors(&image), &mut records).await;
    records.forget(Condition::OpenTransactions);
    checks.merge(records);
    if checks.holds() && !mirrors(&image).is_empty() {
        let deadline = here.now().instant.after(timing.markers + timing.retry_budget);
        let result = import(source, here, timing, deadline, checks).await;
        checks.ok(Condition::Offsets, result);
    }
    Ok(())
}

#[mutation(WaitWithoutImport => Ok(()))]
async fn import(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    deadline: Instant,
    checks: &mut CheckResults<'_>,
) -> Result<()> {
    // Older offsets may still wait in the executor, and would replace these if they had their epoch.
    raise_epoch(here, &mirrors(&here.image()), None).await?;
    let mut errors = Vec::new();
    let mut pending = Pending::read(source, here, &mut errors).await?;
    let mirrors = mirrors(&pending.image);
    let reports = loop {
        let mut unread = Vec::new();
        pending.read_ends(source, here, timing, &mut unread).await?;
        let reports = here.reports().await;
        let holder = mirrors.iter().find_map(|topic| Some((&topic.name, pending.behind(topic, &reports)?)));
        match holder {
            None => break reports,
            Some((topic, number)) if here.now().instant >= deadline => {
                checks.add(Condition::Offsets, [format!("they wait for the records of {topic}-{number}")]);
                checks.fail(Condition::Offsets, errors.into_iter().chain(unread));
                return Ok(());
            }
            Some(_) => here.sleep(timing.round / 16).await,
        }
    };
    if pending.is_late() {
        let open = reports.values().filter(|report| report.stable < report.end);
        let name = |at: millrace_types::TopicPartition| {
            Some(format!("{}-{}", pending.image.topic_by_id(at.topic)?.name, at.partition))
        };
        let open = open.filter_map(|report| Some(format!("{} from offset {}", name(report.partition)?, report.stable)));
        checks.add(Condition::OpenTransactions, open);
    }
    if pending.is_complete {
        errors.extend(sweep(source, here, timing, &pending.image, &mirrors, &pending.groups).await);
    }
    for result in pending.import(here, timing, &reports).await {
        checks.add(Condition::MovedGroups, result.map_err(|error| errors.push(error)).ok().flatten());
    }
    if let Some(link) = pending
        .image
        .link()
        .filter(|_| errors.is_empty() && pending.image.membership().supports(Feature::OffsetImportTime))
    {
        propose(here, AdoptionCommand::OffsetsAt(link.cluster_id.clone(), pending.read_at.wall)).await?;
    }
    checks.fail(Condition::Offsets, errors);
    Ok(())
}
