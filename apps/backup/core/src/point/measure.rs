//! Finds one consistent state of the cluster (rule B19).
//!
//! The transaction coordinators pause their markers, so each transaction is in all its partitions or open in all. Then
//! come the offsets of groups, the ends of the logs, and the end of the schemas. Each can depend only on the later ones.
//!
//! The pause also waits for the commits that have begun writing their markers. The pause has a time limit, after which
//! the coordinators resume by themselves.
//!
//! The delivery state of queues is read with the offsets. So if the point counts a queue's job as dead, it has the
//! job's dead letter. If it counts a dead letter as redriven, it has the new job.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Host, RetryBudget};
use millrace_metadata::{CONSUMER_OFFSETS, Image, SCHEMAS, TRANSACTION_STATE};
use millrace_mutation::mutation;
use millrace_tier::point::{Extent, PausedCoordinator, PointAnswer, PointCall};
use millrace_types::TopicPartition;

use super::leaders::{self, Part};
use super::schedule::lacks_folder;
use super::survey::Survey;
use crate::error::{Error, Result};
use crate::groups::{self, Groups};
use crate::host::HostExt;

/// The state of the cluster at a point.
pub(super) struct ClusterSnapshot {
    pub(super) image: Arc<Image>,
    pub(super) groups: Groups,
    pub(super) logs: Vec<(Part, Extent)>,
    /// A store of keys, or the topic of the schemas, that had no folder yet.
    pub(super) untiered: Option<String>,
}

fn parts_of(image: &Image, name: &str) -> Vec<Part> {
    image.topic(name).into_iter().flat_map(Part::all_of).collect()
}

fn tiered(image: &Image, is_meant: impl Fn(&str) -> bool) -> Vec<Part> {
    let topics = image.topics().filter(|topic| topic.tiering.folder.is_some() && is_meant(&topic.name));
    topics.flat_map(Part::all_of).collect()
}

fn changed(what: &str) -> Error {
    Error::Interrupted(format!("{what} while the point was measured"))
}

/// Measures the cluster. Transactions end at most `pause` later for it.
pub(super) async fn measure(host: &dyn Host, survey: &mut Survey, pause: Duration) -> Result<ClusterSnapshot> {
    let image = host.latest_image().await?;
    check_restore(&image, &image)?;
    let all_coordinators = parts_of(&image, TRANSACTION_STATE);
    survey
        .take(host, [tiered(&image, |_| true), parts_of(&image, CONSUMER_OFFSETS), all_coordinators.clone()].concat())
        .await?;
    let coordinators = survey.sound(all_coordinators.clone());
    // The pause of an earlier attempt may still hold back the markers of acknowledged commits.
    ask_to_pause(host, &coordinators, Duration::ZERO).await?;
    let measured = async {
        let before = drain(host, survey, &coordinators, pause).await?;
        Ok::<_, Error>((read(host, survey, &image, &before).await?, before))
    };
    let measured = measured.await;
    let after = ask_to_pause(host, &coordinators, Duration::ZERO).await;
    let (measured, before) = measured?;
    let after = after?;
    check_restore(&image, &measured.image)?;
    // A deposed coordinator would have paused while its successor wrote markers.
    let leaders = leaders::measure(host, &coordinators).await?;
    let has_same_topic = parts_of(&measured.image, TRANSACTION_STATE).len() == all_coordinators.len();
    let mut states = before.iter().zip(&after).zip(&leaders);
    if !has_same_topic || !states.all(|((before, after), leader)| has_paused(before, after, leader)) {
        return Err(changed("transactions have ended"));
    }
    Ok(measured)
}

pub(super) const RESTORING: &str =
    "a restore has not ended: run `millrace restore` again, or give it up with `millrace backup create --end-restore`";

/// A cluster that is half restored is no state to return to, and its points would replace those of the lost cluster.
#[mutation(MeasureDuringRestore => Ok(()))]
fn check_restore(first: &Image, last: &Image) -> Result<()> {
    if last.tiering().is_restoring || first.tiering().generation != last.tiering().generation {
        return Err(Error::Interrupted(RESTORING.to_owned()));
    }
    Ok(())
}

#[mutation(MeasureWithoutPause => true)]
fn has_paused(before: &PausedCoordinator, after: &PausedCoordinator, leader: &Extent) -> bool {
    (before.epoch, before.stamp) == (after.epoch, after.stamp) && before.epoch == leader.epoch
}

#[mutation(MeasureWithoutPause => 0)]
fn millis(pause: Duration) -> u32 {
    u32::try_from(pause.as_millis()).unwrap_or(u32::MAX)
}

async fn ask_to_pause(host: &dyn Host, coordinators: &[Part], pause: Duration) -> Result<Vec<PausedCoordinator>> {
    let read = |answer| if let PointAnswer::Paused(paused) = answer { Some(paused) } else { None };
    leaders::ask(host, coordinators, PointCall::Pause(millis(pause)), read).await
}

/// Pauses the coordinators, and waits for the markers that have begun.
async fn drain(
    host: &dyn Host,
    survey: &Survey,
    coordinators: &[Part],
    pause: Duration,
) -> Result<Vec<PausedCoordinator>> {
    let retry_budget = RetryBudget::new(host, pause / 2);
    loop {
        let paused = ask_to_pause(host, coordinators, pause).await?;
        match unmarked(&paused, survey, &host.directory().image()) {
            None => return Ok(paused),
            Some(error) if !retry_budget.pause().await => return Err(error),
            Some(_) => {}
        }
    }
}

/// Names a partition of the point that lacks the marker of a commit. Other partitions may be down for long.
#[mutation(MeasureAmongMarkers => None)]
fn unmarked(paused: &[PausedCoordinator], survey: &Survey, image: &Image) -> Option<Error> {
    let is_saved =
        |name: &str| name == CONSUMER_OFFSETS || image.topic(name).is_some_and(|topic| topic.tiering.folder.is_some());
    let is_sick = |name: &str, number| {
        image.topic(name).is_some_and(|topic| survey.sick.contains_key(&TopicPartition::new(topic.id, number)))
    };
    let (topic, number) =
        paused.iter().flat_map(|one| &one.missing).find(|(topic, at)| is_saved(topic) && !is_sick(topic, *at))?;
    Some(Error::Interrupted(format!("partition {number} of {topic}: a committed transaction waits for its marker")))
}

async fn read(
    host: &dyn Host,
    survey: &mut Survey,
    first: &Image,
    paused: &[PausedCoordinator],
) -> Result<ClusterSnapshot> {
    let mut groups = offsets(host, survey, first).await?;
    let image = host.latest_image().await?;
    unmarked(paused, survey, &image).map_or(Ok(()), Err)?;
    let mut logs =
        survey.cut(host, survey.sound(tiered(&image, |name| (name == SCHEMAS) == are_schemas_first()))).await?;
    let image = host.latest_image().await?;
    let is_late = |name: &str| (name == SCHEMAS) != are_schemas_first();
    let known: BTreeSet<_> = logs.iter().map(|(part, _)| (part.id(), part.folder())).collect();
    let mut rest = survey.sound(tiered(&image, |_| true));
    rest.retain(|part| !known.contains(&(part.id(), part.folder())));
    let rest = ends(host, rest).await?;
    if let Some((part, _)) = rest.iter().find(|(part, extent)| extent.end > 0 && !is_late(&part.topic.name)) {
        return Err(part.interrupt("it is new, and has taken writes while the point was measured"));
    }
    logs.extend(rest);
    let is_unsettled = |image: &Image| {
        image.unsorted_topics().any(|one| image.tiering().is_folder_due(one) || image.tiering().awaits_offsets(one))
    };
    if is_unsettled(first) || is_unsettled(&image) {
        return Err(changed("a topic has waited for its folder or its offsets"));
    }
    if are_offsets_last() {
        groups = offsets(host, survey, first).await?;
    }
    let id = |image: &Image, name: &str| image.topic(name).map(|topic| topic.id);
    if id(first, CONSUMER_OFFSETS) != id(&image, CONSUMER_OFFSETS) {
        return Err(changed("the first group has come"));
    }
    // An offset in a topic that was created meanwhile may be that of a deleted one with the same name.
    for group in groups.values_mut() {
        group.offsets.retain(|(name, ..)| id(first, name).is_none_or(|own| Some(own) == id(&image, name)));
    }
    let untiered =
        first.topics().chain(image.topics()).find(|topic| lacks_folder(topic)).map(|topic| topic.name.to_string());
    Ok(ClusterSnapshot { image, groups, logs, untiered })
}

#[mutation(SchemasBeforeRecords => true)]
fn are_schemas_first() -> bool {
    false
}

#[mutation(OffsetsAfterEnds => true)]
fn are_offsets_last() -> bool {
    false
}

async fn ends(host: &dyn Host, parts: Vec<Part>) -> Result<Vec<(Part, Extent)>> {
    let extents = leaders::measure(host, &parts).await?;
    Ok(parts.into_iter().zip(extents).collect())
}

/// Reads the offsets from coordinators that lead before and after, since a deposed one would have older offsets.
async fn offsets(host: &dyn Host, survey: &Survey, image: &Image) -> Result<Groups> {
    let parts = survey.sound(parts_of(image, CONSUMER_OFFSETS));
    let before = leaders::measure(host, &parts).await?;
    let (groups, result) = groups::gather(host, &before.iter().map(|leader| leader.broker).collect()).await;
    let result = if parts.len() < parts_of(image, CONSUMER_OFFSETS).len() { Ok(()) } else { result };
    let after = result.and(leaders::measure(host, &parts).await)?;
    let is_same = before.iter().zip(&after).all(|(before, after)| before.epoch == after.epoch);
    if is_same { Ok(groups) } else { Err(changed("a coordinator of groups has moved")) }
}
