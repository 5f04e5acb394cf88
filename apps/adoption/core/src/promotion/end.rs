//! Ends the link, after a last look at the source (rule E13).

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_client::core::raw::Target;
use millrace_host::Brokers;
use millrace_metadata::adoption::{AdoptionCommand, FenceAcl, Promotion};
use millrace_metadata::{Image, Topic, check_end};
use millrace_mutation::mutation;
use millrace_types::TopicPartition;
use millrace_types::acl::Acl;

use crate::change::scope::{Scope, names};
use crate::change::security::{fence_acl, fence_of};
use crate::change::{fresh_image, propose};
use crate::error::{Error, Result};
use crate::executor::{Stray, Watch};
use crate::fence::is_unfenced;
use crate::host::LocalCluster;
use crate::readiness::records::span;
use crate::readiness::{CheckResults, Condition, FailedCondition, Step, within};
use crate::source::{self, End};
use crate::timing::Timing;

/// Ends the link, and returns the things that it leaves. Mirrors prevent that, unless they are to be kept.
pub fn end<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn LocalCluster,
    timing: Timing,
    keep_mirrors: bool,
    waived: &'a [Condition],
) -> LocalBoxFuture<'a, Result<Vec<FailedCondition>>> {
    Box::pin(async move {
        let image = fresh_image(here).await?;
        image.link().ok_or(Error::NoLink)?;
        check_end(&image, keep_mirrors)?;
        let topics: Vec<Arc<Topic>> = image.topics().filter(|topic| image.link_of(topic).is_some()).cloned().collect();
        // After a disaster the source is gone, or has the records whose loss the operator has accepted.
        let is_checked =
            |topic: &Arc<Topic>| topic.adopted.as_ref().is_some_and(|it| it.promotion == Some(Promotion::Checked));
        let mut checks = CheckResults::new(if topics.iter().any(is_checked) { Step::End } else { Step::Force }, waived);
        look_for_strays(source, here, timing, &topics, &mut checks).await;
        if topics.iter().any(|topic| !topic.is_mirror()) && !checks.has(Condition::Source) {
            let result =
                within(here, 4 * timing.retry_budget, look_at_topics(source, here, keep_mirrors, &mut checks)).await;
            checks.ok(Condition::Source, result.and_then(|result| result));
        }
        let fenced = topics.iter().filter(|topic| fence_of(topic).next().is_some() || is_unfenced(topic));
        checks.add(Condition::LeftBehind, fenced.map(|topic| format!("the fence around {} at the source", topic.name)));
        let unmet = checks.conclude()?;
        propose(here, AdoptionCommand::End { keep_mirrors }).await?;
        Ok(unmet)
    })
}

/// Adds the source's topics that have no copy here.
async fn look_at_topics(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    keep_mirrors: bool,
    checks: &mut CheckResults<'_>,
) -> Result<()> {
    let scope = Scope::of_link(here)?;
    let cluster = source::cluster(source).await?;
    let young = scope.followed(&cluster).into_iter().filter(|name| !keep_mirrors || scope.image.topic(name).is_none());
    checks.add(Condition::Behind, young.map(|name| format!("{name} is new at the source")));
    checks.add(Condition::Names, scope.existing(&cluster));
    fences_of_deleted(source, &scope.image, checks).await;
    Ok(())
}

/// Adds the fences around promoted topics that were deleted here, and so have taken their notes along.
pub(crate) async fn fences_of_deleted(source: &dyn Brokers, image: &Image, checks: &mut CheckResults<'_>) {
    let acls = match source::acls(source, Target::Any).await {
        // Such a user cannot have raised a fence.
        Err(Error::Forbidden(..)) => None,
        acls => checks.ok(Condition::LeftBehind, acls).flatten(),
    };
    let is_fence = |acl: &Acl| *acl == fence_acl(&acl.resource_name, FenceAcl::DenyWrite);
    let fences = acls.into_iter().flatten().filter(|acl| image.is_retired(&acl.resource_name) && is_fence(acl));
    checks
        .add(Condition::LeftBehind, fences.map(|acl| format!("the fence around {} at the source", acl.resource_name)));
}

/// Adds the records that only this cluster has although a return has begun. The applications then have not gone back,
/// so new records at the source are stray.
async fn look_at_returned(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    topics: &[Arc<Topic>],
    checks: &mut CheckResults<'_>,
) -> Result<()> {
    let notes = topics
        .iter()
        .flat_map(|topic| topic.adopted.iter().flat_map(move |it| it.returned.iter().map(move |row| (topic, row))));
    let notes: Vec<_> = notes.collect();
    if notes.is_empty() {
        return Ok(());
    }
    let reports = here.reports().await;
    let cluster = source::cluster(source).await?;
    let ends = source::ends(source, &cluster, &names(topics), End::High).await;
    for (topic, (&number, note)) in notes {
        let name = format!("{}-{number}", topic.name);
        match reports.get(&TopicPartition::new(topic.id, number)).map(|report| note.upto..report.end) {
            None => {
                checks.add(Condition::LeftBehind, [format!("{name}, which has no leader to show that it has returned")])
            }
            Some(ours) if ours.is_empty() => {}
            Some(ours) => {
                checks.add(Condition::LeftBehind, [format!("{} of {name}, which have not returned", span(&ours))]);
                let theirs = note.sending.map_or(note.source_end, |(_, end)| end)..ends.of(&topic.name, number)?;
                // Otherwise the watch names them, and also finds those in front of the batch that was being sent.
                let is_unwatched = topic.adopted.as_ref().is_some_and(|adopted| adopted.has_gone_back());
                checks.add(
                    Condition::Stray,
                    (is_unwatched && !theirs.is_empty()).then(|| format!("{name} has {}", span(&theirs))),
                );
            }
        }
    }
    Ok(())
}

/// Adds the records that the source has above the cuts of `topics`, now or by an earlier note.
#[mutation(EndWithoutLook)]
pub(crate) async fn look_for_strays(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    timing: Timing,
    topics: &[Arc<Topic>],
    checks: &mut CheckResults<'_>,
) {
    if topics.iter().all(|topic| topic.is_mirror()) {
        return;
    }
    let mut watch = Watch::default();
    let mut errors = Vec::new();
    let look = async {
        watch.round(source, here, &mut errors).await?;
        look_at_returned(source, here, topics, checks).await
    };
    let result = within(here, 4 * timing.retry_budget, look).await;
    checks.fail(Condition::Source, errors.into_iter().chain(result.and_then(|result| result).err()));
    let names: std::collections::BTreeSet<&str> = topics.iter().map(|topic| &*topic.name).collect();
    let found = watch.found().into_iter().filter(|stray| names.contains(stray.topic.as_str()));
    checks.add(
        Condition::Stray,
        found.map(|Stray { topic, partition, from, to }| format!("{topic}-{partition} has {}", span(&(from..to)))),
    );
}
