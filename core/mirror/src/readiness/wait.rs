//! The check before a group moves: the mirrors have the records, and the groups the offsets, of this moment.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, LocalBoxFuture, select};
use millrace_ask::Brokers;
use millrace_metadata::adoption::AdoptionCommand;
use millrace_metadata::membership::Feature;
use millrace_mutation::mutation;
use millrace_types::Instant;

use super::condition::{Condition, Step};
use super::tally::{Tally, Unmet};
use super::{records, setup};
use crate::change::pending::Pending;
use crate::change::scope::{Scope, mirrors};
use crate::change::sweep::sweep;
use crate::change::{fresh_image, propose, raise_epoch};
use crate::error::{Error, Result};
use crate::host::Here;
use crate::source;
use crate::timing::Timing;

/// Reads the source afresh, waits for its records, and imports the offsets. The step holds if no result blocks.
pub fn level<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn Here,
    timing: Timing,
    waived: &'a [Condition],
) -> LocalBoxFuture<'a, Result<Vec<Unmet>>> {
    Box::pin(async move {
        fresh_image(here).await?.link().ok_or(Error::NoLink)?;
        let (mut tally, limit) = (Tally::new(Step::Wait, waived), 4 * (timing.markers + timing.patience));
        let result = within(here, limit, look(source, here, timing, &mut tally)).await;
        tally.ok(Condition::Source, result.and_then(|result| result));
        Ok(tally.unmet())
    })
}

/// Ends `work` with an error if it takes longer than `limit`.
pub(crate) async fn within<T>(here: &dyn Here, limit: Duration, work: impl Future<Output = T>) -> Result<T> {
    match select(pin!(work), here.sleep(limit)).await {
        Either::Left((result, _)) => Ok(result),
        Either::Right(_) => Err(Error::too_slow(limit)),
    }
}

async fn look(source: &dyn Brokers, here: &dyn Here, timing: Timing, tally: &mut Tally<'_>) -> Result<()> {
    let (scope, cluster) = (Scope::of_link(here)?, source::cluster(source).await?);
    setup::follow(source, here, timing, &scope, &cluster, None, tally).await?;
    tally.forget(Condition::Formats);
    let image = here.image();
    let unfed = image.topics().filter(|topic| topic.is_mirror() && !image.feeds(topic));
    tally.add(Condition::Stopped, unfed.map(|topic| format!("{} (it has another source)", topic.name)));
    let mut records = tally.fresh();
    let deadline = here.now().instant.after(timing.patience);
    records::catch_up(source, here, timing, deadline, &mirrors(&image), &mut records).await;
    records.forget(Condition::OpenTransactions);
    tally.merge(records);
    if tally.holds() && !mirrors(&image).is_empty() {
        let deadline = here.now().instant.after(timing.markers + timing.patience);
        let result = import(source, here, timing, deadline, tally).await;
        tally.ok(Condition::Offsets, result);
    }
    Ok(())
}

#[mutation(WaitWithoutImport => Ok(()))]
async fn import(
    source: &dyn Brokers,
    here: &dyn Here,
    timing: Timing,
    deadline: Instant,
    tally: &mut Tally<'_>,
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
                tally.add(Condition::Offsets, [format!("they wait for the records of {topic}-{number}")]);
                tally.fail(Condition::Offsets, errors.into_iter().chain(unread));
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
        tally.add(Condition::OpenTransactions, open);
    }
    if pending.is_complete {
        errors.extend(sweep(source, here, timing, &pending.image, &mirrors, &pending.groups).await);
    }
    for result in pending.import(here, timing, &reports).await {
        tally.add(Condition::MovedGroups, result.map_err(|error| errors.push(error)).ok().flatten());
    }
    if let Some(link) = pending
        .image
        .link()
        .filter(|_| errors.is_empty() && pending.image.membership().supports(Feature::OffsetImportTime))
    {
        propose(here, AdoptionCommand::OffsetsAt(link.cluster_id.clone(), pending.read_at.wall)).await?;
    }
    tally.fail(Condition::Offsets, errors);
    Ok(())
}
