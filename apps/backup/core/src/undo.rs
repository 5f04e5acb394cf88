//! Brings one topic of a restore point back into the running cluster (rule B26).
//!
//! The order is in the metadata, so the next executor goes on with it. Each step can be repeated.
//!
//! If the topic is a key-value store or holds the schemas, it gets a generation (B21) above all earlier ones of the
//! cluster, so that no fencing token or schema id repeats.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use millrace_host::{Host, RetryBudget};
use millrace_metadata::config::{CONDITIONAL_APPEND_ENABLE, QUEUE_NAMES, derived};
use millrace_metadata::tiering::{StoreReport, TopicCopy, Undo, cluster_folder};
use millrace_metadata::{Command, CommandResult, Image, RestoreTopic, SCHEMAS, TopicIds};
use millrace_tier::restore::{PartitionCopy, RestoreError, Slice, SliceObjects, first_to_be_archived, pinned};
use millrace_tier::{Failure, PartitionPath, StoreError};
use millrace_types::{ErrorCode, Offset, Timestamp, generation_above, restore_epoch};

use crate::backup_folder::{self, BackupFolder};
use crate::error::{Error, Result};
use crate::format::{Backup, SavedGroup, SavedTopic};
use crate::host::HostExt;
use crate::restore::{OBJECT_MEBIBYTES, new_topic, register};
use crate::writer::{POLL_INTERVAL, WARNING_INTERVAL, interval};
use crate::{groups, point};

/// The most partitions that are copied at a time, and the most small calls for partitions or groups.
const PARTITIONS: usize = 4;
const CALLS: usize = 32;
/// The longest time for which consumers wait for their offsets.
const OFFSETS_TIMEOUT: Duration = Duration::from_mins(1);

/// The higher generations are kept for the restore of a lost cluster.
const MAX_GENERATION: u32 = 1_024;

/// The operator's choices.
#[derive(Debug, Clone, Default)]
pub struct Order {
    /// The name of the topic in the point.
    pub topic: String,
    /// The name of the new topic. Groups get their offsets only if it is the same.
    pub name: String,
    /// The id, name or path of the point. Without one, the newest with the topic counts.
    pub point: Option<String>,
    /// Without `point`: only the points up to this time count.
    pub before: Option<Timestamp>,
    /// Whether a topic with the new name is deleted when the copy is complete.
    pub replaces: bool,
    /// Whether the point may lack the newest records of some partitions.
    pub accepts_loss: bool,
    /// Replaces the number of replicas.
    pub replication_factor: Option<i16>,
    /// Settings for the topic.
    pub configs: Vec<(String, String)>,
    /// Only checks the order.
    pub dry_run: bool,
}

/// All that an undo brings back.
#[derive(Debug, Clone)]
pub struct Preview {
    /// The path of the point.
    pub point: String,
    /// Its time.
    pub taken_at: Timestamp,
    /// The offsets of each partition.
    pub partitions: Vec<Range<Offset>>,
    /// The groups that get their offsets.
    pub groups: Vec<String>,
    /// The number of offsets that are past the topic's retention.
    pub expired: Offset,
}

/// The state of the last undo or restore for a topic's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// The records are being copied, or the offsets put back.
    Running,
    /// The topic exists. Its partitions get leaders when their replicas have read the store.
    Done,
    /// The cluster has given it up, for this reason.
    Failed(String),
}

/// Returns the state for the new topic `name`, and the path of its point.
#[must_use]
pub fn state(image: &Image, name: &str) -> Option<(State, String)> {
    let Some(copy) = image.tiering().copies.get(name) else {
        return Some((State::Done, image.topic(name)?.tiering.folder.as_ref()?.source.as_ref()?.point.clone()));
    };
    let failure = copy.undo.as_ref().and_then(|undo| undo.failure.clone());
    Some((failure.map_or(State::Running, State::Failed), copy.source.point.clone()))
}

/// Checks `order`, and enters it into the metadata. The caller has checked the user's rights.
///
/// # Errors
/// No point has the topic, the operator must decide something, or the new topic cannot be created.
pub async fn order(host: &dyn Host, order: &Order) -> Result<Preview> {
    let image = host.latest_image().await?;
    let Order { topic, name, .. } = order;
    let path = match &order.point {
        Some(given) => point::find(host, given).await?,
        None => newest_with(host, &image, topic, order.before).await?,
    };
    let point = point::read(host, &path).await?;
    let (saved, folder) = point
        .saved(topic)
        .ok_or_else(|| Error::Missing(format!("the point {path} has no records of topic {topic}")))?;
    if let Some(one) = point.lack(topic).filter(|_| !order.accepts_loss) {
        return Err(Error::Refused(format!(
            "the point {path} is incomplete: {one}. Choose another with --point, or add --accept-loss"
        )));
    }
    if name == SCHEMAS && topic != SCHEMAS {
        return Err(Error::Refused(format!("only the schemas can return as {SCHEMAS}")));
    }
    let slices = slices(&point, saved);
    let groups = offsets(&point, saved, name).into_keys().collect();
    let partitions = slices.iter().map(|slice| slice.offsets.clone()).collect();
    let mut preview = Preview { point: path.clone(), taken_at: point.taken_at, partitions, groups, expired: 0 };
    let source = saved.source(folder.to_owned(), path);
    let old = image.topic(name);
    let is_running =
        image.tiering().copies.get(name).is_some_and(|copy| copy.running_undo().is_some() && copy.source == source);
    if is_running {
        return Ok(preview);
    }
    if old.is_some() && !order.replaces {
        return Err(Error::Refused(format!(
            "the topic {name} exists. Choose another name with --as, or let --replace delete it"
        )));
    }
    // The newest point of a topic that still exists may well have the mistake.
    if order.point.is_none() && order.before.is_none() && old.is_some_and(|old| old.tiering.has(folder)) {
        return Err(Error::Refused(format!("choose the point that replaces {name}, with --point or --before")));
    }
    let mut new = SavedTopic { name: name.clone(), ..saved.clone() };
    new.replication_factor = order.replication_factor.unwrap_or(new.replication_factor);
    // No queue reads a copy with another name.
    new.overrides.retain(|key, _| name == topic || key != QUEUE_NAMES.name);
    derived::overrule(&mut new.overrides, order.configs.clone());
    let oldest = new.retention_ms().map_or(0, |limit| host.now().wall - limit);
    let checks = (0..).zip(&slices).map(|(number, slice)| {
        verify(host, PartitionPath::new(folder, number), slice, oldest, point.leaves_out(topic, number))
    });
    preview.expired = stream::iter(checks).buffer_unordered(CALLS).try_collect::<Vec<_>>().await?.into_iter().sum();
    check_retention(&new, &preview)?;
    let is_numbered = name == SCHEMAS || CONDITIONAL_APPEND_ENABLE.is_true_in(&new.overrides);
    let generation = first_generation(&image, &slices, is_numbered)?;
    // A restore after the loss of this cluster must begin above it.
    let generation = if is_numbered && !order.dry_run {
        register(host, cluster_folder(image.cluster_id()), generation).await?
    } else {
        generation
    };
    let undo = Undo { topic: new_topic(&new, &image), replaces: old.map(|old| old.id), is_numbered, failure: None };
    let copy = TopicCopy { source, folder: String::new(), generation, undo: Some(undo) };
    let command = Command::ReportStore(StoreReport::CopyBegins(name.clone(), Box::new(copy)));
    match millrace_metadata::plan(&image, &mut TopicIds::new(0), command.clone()).result {
        CommandResult::Failed(error) => Err(error.into()),
        _ if order.dry_run => Ok(preview),
        _ => host.commit(command).await.map(|()| preview),
    }
}

fn first_generation(image: &Image, slices: &[Slice], is_numbered: bool) -> Result<u32> {
    let epoch = slices.iter().filter_map(|slice| slice.manifest).map(|name| name.epoch).max();
    let generation = generation_above(epoch.unwrap_or(0));
    if generation.max(if is_numbered { image.tiering().generation } else { 0 }) >= MAX_GENERATION {
        return Err(Error::Refused(format!(
            "undos have used up their {MAX_GENERATION} generations; use `millrace restore --from`"
        )));
    }
    Ok(generation)
}

/// Checks that the store has the objects of `slice`. Returns the number of its first offsets that are before `oldest`.
async fn verify(
    host: &dyn Host,
    place: PartitionPath,
    slice: &Slice,
    oldest: Timestamp,
    skips_lost: bool,
) -> Result<Offset> {
    let lacks = |path| Error::Refused(format!("{path} is missing in the store. Choose another point with --point"));
    let store = |request| host.store(request);
    match slice.objects(&store, &place).await {
        Err(RestoreError::Missing(_) | RestoreError::Corrupt(..)) if skips_lost => Ok(0),
        Err(RestoreError::Missing(path)) => Err(lacks(path)),
        Ok(SliceObjects { lost: Some(name), .. }) if !skips_lost => Err(lacks(place.data(name))),
        objects => {
            let entries = objects?.entries;
            for name in first_to_be_archived(&entries) {
                host.get(place.data(name), Some(0..1)).await?;
            }
            let expired = entries.into_iter().take_while(|entry| (0..oldest).contains(&entry.max_timestamp));
            Ok(expired.last().map_or(0, |last| last.end - slice.offsets.start))
        }
    }
}

fn check_retention(topic: &SavedTopic, preview: &Preview) -> Result<()> {
    let all: Offset = preview.partitions.iter().map(|range| range.end - range.start).sum();
    topic.retention_ms().filter(|_| all > 0 && preview.expired == all).map_or(Ok(()), |limit| {
        Err(Error::Refused(format!(
            "retention.ms={limit} would delete the records of this point at once. Add --config retention.ms=-1"
        )))
    })
}

/// The newest point with the topic `name`. If several topics have had that name, the time `before` must choose one.
async fn newest_with(host: &dyn Host, image: &Image, name: &str, before: Option<Timestamp>) -> Result<String> {
    let mut folders = BTreeSet::new();
    let mut filled = Vec::new();
    let mut newest = None;
    let is_early = |path: &String| before.is_none() || backup_folder::taken_at(path) <= before;
    for path in BackupFolder::Points.list(host, image).await?.into_iter().rev().filter(is_early) {
        let point = backup_folder::read(host, &path).await?.unwrap_or_default();
        let Some((saved, folder)) = point.saved(name) else { continue };
        if before.is_some() {
            return Ok(path);
        }
        // A restored topic continues the one from which it was copied.
        let first = saved.copy_of.as_deref().unwrap_or(folder);
        if let Some(ends) = point.ends.get(folder).filter(|_| folders.insert(first.to_owned())) {
            filled.push((path.clone(), ends.values().map(|one| (one.end - one.start).max(0)).sum::<Offset>()));
        }
        newest.get_or_insert(path);
    }
    if filled.len() > 1 {
        let lines: String = filled.iter().map(|(path, count)| format!("\n  {path}: {count} offsets")).collect();
        return Err(Error::Refused(format!(
            "several topics have had the name {name}. Choose the last point of one with --point; the newest is first{lines}"
        )));
    }
    let when = if before.is_some() { " up to that time" } else { "" };
    filled
        .pop()
        .map(|(path, _)| path)
        .or(newest)
        .ok_or_else(|| Error::Missing(format!("no restore point{when} has the records of topic {name}")))
}

fn slices(point: &Backup, saved: &SavedTopic) -> Vec<Slice> {
    let ends = saved.folder.as_ref().and_then(|folder| point.ends.get(folder));
    let slice = |number| {
        let one = ends?.get(&number)?;
        Some(Slice { manifest: Some(one.name()), offsets: one.start.min(one.end)..one.end, undecided: one.undecided })
    };
    (0..saved.partitions).map(|number| slice(number).unwrap_or_default()).collect()
}

/// The groups with their offsets in the topic `saved`, if it returns under its own `name`.
fn offsets(point: &Backup, saved: &SavedTopic, name: &str) -> groups::Groups {
    let slices = slices(point, saved);
    point.restored_groups(&point.groups, |topic, number| {
        let slice = slices.get(number.unsigned_abs() as usize).filter(|_| topic == name && saved.name == name)?;
        Some(slice.offsets.end)
    })
}

/// Carries the undos out while this broker is the executor.
pub(crate) async fn run(host: &dyn Host) {
    let mut quiet_until = host.now().instant;
    loop {
        let pause = POLL_INTERVAL.min(interval(&host.directory().image()));
        host.sleep(pause).await;
        let image = host.directory().image();
        for (name, copy) in &image.tiering().copies {
            // Consumers and points wait for a topic that lacks only its offsets, so no long copy goes before it.
            let now = host.directory().image();
            let awaits = |name: &String| now.topic(name).is_some_and(|topic| now.tiering().awaits_offsets(topic));
            if copy.undo.is_none() || (!awaits(name) && now.tiering().copies.keys().any(awaits)) {
                continue;
            }
            let Some(undo) =
                copy.running_undo().filter(|_| host.is_executor() && host.directory().store().is_verified())
            else {
                continue;
            };
            let failure = match carry_out(host, copy, undo).await {
                Err(cause) if may_pass(&cause) => {
                    if quiet_until <= host.now().instant {
                        quiet_until = host.now().instant.after(WARNING_INTERVAL);
                        tracing::warn!(topic = undo.topic.name, %cause, "a topic cannot be restored yet; retrying");
                    }
                    continue;
                }
                result => result.err().map(|cause| cause.to_string()),
            };
            tracing::info!(
                topic = undo.topic.name,
                point = copy.source.point,
                failure,
                "the restore of a topic has ended"
            );
            let _repeated =
                host.commit(Command::ReportStore(StoreReport::UndoEnded(copy.folder.clone(), failure))).await;
        }
    }
}

fn may_pass(error: &Error) -> bool {
    match error {
        Error::Store(StoreError { failure, .. }) | Error::Archive(RestoreError::Store(StoreError { failure, .. })) => {
            *failure == Failure::Unavailable
        }
        Error::Metadata(error) => matches!(
            error.code,
            ErrorCode::RequestTimedOut
                | ErrorCode::BrokerNotAvailable
                | ErrorCode::KafkaStorageError
                | ErrorCode::ThrottlingQuotaExceeded
        ),
        other => matches!(other, Error::Interrupted(_)),
    }
}

async fn carry_out(host: &dyn Host, copy: &TopicCopy, undo: &Undo) -> Result<()> {
    let name = &undo.topic.name;
    let point = point::read(host, &copy.source.point).await?;
    let saved = point.topics.iter().find(|topic| topic.folder.as_ref() == Some(&copy.source.folder));
    let saved = saved.ok_or_else(|| Error::Missing("the topic was erased from the point".to_owned()))?;
    let exists = async || {
        Ok::<_, Error>(host.latest_image().await?.topic(name).is_some_and(|topic| topic.tiering.has(&copy.folder)))
    };
    if !exists().await? {
        let copies = (0..)
            .zip(slices(&point, saved))
            .map(|(number, slice)| copy_partition(host, copy, number, slice, point.leaves_out(&saved.name, number)));
        stream::iter(copies).buffer_unordered(PARTITIONS).try_collect::<()>().await?;
        let request = RestoreTopic {
            topic: undo.topic.clone(),
            path: copy.folder.clone(),
            generation: copy.generation,
            validate_only: false,
        };
        // An earlier attempt may have succeeded meanwhile.
        if let Err(error) = host.commit(Command::RestoreTopic(request)).await
            && !exists().await?
        {
            return Err(error);
        }
    }
    let retry_budget = RetryBudget::new(host, OFFSETS_TIMEOUT);
    let put_back =
        async |(id, group): (String, SavedGroup)| loop {
            match groups::put_back(host, &id, &group).await {
                Err(cause) if may_pass(&cause) && retry_budget.pause().await => {}
                result => return result.map_err(|cause| {
                    format!(
                        "the records are back, but not the offsets of group {id}: {cause}. Use `millrace group restore`"
                    )
                }),
            }
        };
    let results: Vec<_> =
        stream::iter(offsets(&point, saved, name).into_iter().map(&put_back)).buffer_unordered(CALLS).collect().await;
    let fenced = if undo.replaces.is_some() { groups::fence(host, retry_budget).await } else { Ok(()) };
    results.into_iter().try_for_each(|result| result.map_err(Error::Refused)).and(fenced)
}

async fn copy_partition(host: &dyn Host, copy: &TopicCopy, number: i32, slice: Slice, skips_lost: bool) -> Result<()> {
    let [from, to] = [&copy.source.folder, &copy.folder].map(|folder| PartitionPath::new(folder, number));
    let epoch = restore_epoch(copy.generation);
    let store = |request| host.store(request);
    if host.get(to.manifest(pinned(epoch)), Some(0..1)).await?.is_none() {
        PartitionCopy { from: (&store, from), to: (&store, to), epoch, mebibytes: OBJECT_MEBIBYTES, skips_lost }
            .run(&slice)
            .await?;
    }
    Ok(())
}
