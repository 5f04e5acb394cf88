//! The steps of a return.
//!
//! `return` needs our end offsets to stand still for 2 s, without open transactions or reading groups. It works on 24
//! partitions at a time, and repeats three steps for each: it records its progress in the metadata, produces up to 1
//! MiB to the source, and sets the groups' offsets there. Returned records belong to no transaction, so a consumer
//! could see a part of one: start the source's consumers only when `return` has finished. In a topic with
//! `LogAppendTime`, returned records get new timestamps.
//!
//! A later run lowers no group's offset at the source. But if compaction here has removed records since they were
//! returned, it may translate an offset too low, and that group then repeats records.
//!
//! While the link exists, replicas keep the tombstones and markers above the cut. Otherwise a late return would leave
//! deleted keys alive at the source.
//!
//! The metadata record the stage of each topic's return:
//!
//! - *begun* (set before the fence is lifted): The executor still watches for stray writes (E13), but ignores the
//!   batches of the return's producer.
//! - *unfenced* (set in place of *begun*, if there is a fence): As *begun*. If no broker reports a running return for
//!   three of the executor's rounds, the executor restores the fence. A new run of `return` waits for the claim on the
//!   fence (E12).
//! - *refenced* (set when the executor has restored the fence): As *begun*. If the operator now deletes the fence at
//!   the source, the executor does not restore it again.
//! - *done* (set after a run's last check): The watch for stray writes ends, and the topic refuses Produce while the
//!   link exists. The run then reads our ends again, since a leader takes writes until it learns of the stage.
//! - *relinked* (set by a new link to the same source): If an offset among the records to return has no record,
//!   `return` reports a gap. Compaction may have removed a tombstone there while no link existed.
//!
//! The progress is in the metadata log. Any broker can continue the return, also one begun in the web console, which
//! has no local file.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::InitProducerIdRequest;
use millrace_client::core::raw::Target;
use millrace_coordinator::Deliveries;
use millrace_host::together;
use millrace_metadata::adoption::{AdoptionCommand, FenceAcl, ReturnStage, Returned};
use millrace_metadata::config::{MAX_MESSAGE_BYTES, MESSAGE_TIMESTAMP_TYPE};
use millrace_metadata::{Image, is_internal};
use millrace_mutation::mutation;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, ProducerId, TopicId};

use super::carried::{self, Owed};
use super::check::{self, noted, refuse};
use super::stream::Stream;
use super::{deliveries, offsets, settings};
use crate::change::{propose, propose_if_supported};
use crate::error::{Error, Result, some_of};
use crate::fence::{lift_fence, restore_fence};
use crate::fence_lock::HeldFences;
use crate::job::context::{Job, Kind, Partition, Progress, names};
use crate::job::reader::Reader;
use crate::job::side::Side;
use crate::promotion::fences_of_deleted;
use crate::readiness::records::span;
use crate::readiness::{CheckResults, Condition, Step};
use crate::source::{self, End, Group, ask};

/// The partitions that are returned at a time. Their batches share one entry of the metadata log.
const MAX_CONCURRENCY: usize = 24;

const BATCH_BYTES: usize = 1 << 20;

/// Brings the committed records that the source lacks, and the offsets of groups, back to it: for the named topics, or
/// all promoted ones. It can be dropped at any time, and goes on from there when it is run again.
pub fn give_back<'a>(job: Job<'a>, topics: Option<&'a [String]>) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let _held = hold_fences(job, topics).await?;
        let mut checks = CheckResults::new(Step::Return, job.waived);
        let mut lifted = Vec::new();
        let result = run(job, topics, &mut checks, &mut lifted).await;
        let result = job.conclude(&checks).and(result);
        if result.is_err()
            && !lifted.is_empty()
            && let Err(error) = restore_fence(job.source, job.here, job.timing, &lifted).await
        {
            job.warn("the source may have no fence until the return is finished", &error.to_string());
        }
        result
    })
}

/// Waits for this broker's other tasks on these fences, each of which has a time limit. The checks come afterwards, since
/// the source may change meanwhile.
async fn hold_fences<'a>(job: Job<'a>, topics: Option<&[String]>) -> Result<HeldFences<'a>> {
    loop {
        let ids: Vec<_> = Kind::Return.topics(&job.here.image(), topics)?.iter().map(|topic| topic.id).collect();
        if let Ok(held) = job.here.fence_lock().hold(ids) {
            return Ok(held);
        }
        job.here.sleep(job.timing.poll).await;
    }
}

/// `lifted` gets the topics whose fence this run lifts.
async fn run(
    job: Job<'_>,
    topics: Option<&[String]>,
    checks: &mut CheckResults<'_>,
    lifted: &mut Vec<TopicId>,
) -> Result<()> {
    let image = job.here.image();
    let topics_are_all = topics.is_none();
    let partitions = Partition::all(&Kind::Return.topics(&image, topics)?);
    let own = image.topics().filter(|topic| topics.is_none() && topic.adopted.is_none() && !is_internal(&topic.name));
    checks.add(Condition::LeftBehind, own.map(|topic| format!("topic {}, which was created here", topic.name)));
    let topics = names(&partitions);
    let sides @ [ours, theirs] = &Side::both(job).await?;
    refuse(partitions.iter().filter(|partition| !theirs.has(**partition)).map(|one| absent(theirs, *one)).collect())?;

    let ends = check::clients(ours, &partitions, checks).await?;
    let transactions = carried::settle(sides, &partitions, checks).await?;
    let starts = ours.ends(&partitions, End::Start).await?;
    let cuts = ours.cuts(&partitions).await?;
    let their_ends = theirs.ends(&partitions, End::High).await?;
    let (limits, old) = batch_limits(theirs, &topics).await?;
    let mut streams = Vec::new();
    for (at, (&partition, cut)) in partitions.iter().zip(cuts.into_iter().flatten()).enumerate() {
        let owed = Owed::read(ours, partition, transactions[at].clone(), cut, ends[at], checks).await?;
        let note = check::progress(theirs, partition, &owed, their_ends[at], checks).await?;
        let deleted = Some(note.upto..starts[at]).filter(|deleted| !deleted.is_empty());
        checks.add(Condition::Gaps, deleted.map(|deleted| format!("{partition} has lost {} here", span(&deleted))));
        checks.add(Condition::Gaps, check::lost_deletions(ours, partition, note.upto.max(starts[at])..ends[at]).await?);
        let reader = Reader::new(ours, partition, note.upto.max(starts[at])..ends[at], End::Stable);
        let batch_bytes = limits.get(&*partition.topic.name).copied().unwrap_or(BATCH_BYTES);
        streams.push(Stream { sides, partition, owed, note, reader, batch_bytes, waiting: vec![], due: vec![] });
    }
    let unwritable = streams.iter().filter(|stream| stream.left() > 0 && old.contains(&*stream.partition.topic.name));
    checks.add(Condition::Formats, unwritable.map(|stream| stream.partition.to_string()));
    if topics_are_all {
        fences_of_deleted(job.source, &image, checks).await;
    }
    checks.conclude()?;
    let groups = ours.groups(&topics).await?;
    begin(theirs, &mut streams, &groups, &check::their_groups(theirs, &topics).await?, checks).await?;

    set_stage(ours, &partitions, ReturnStage::Begun).await?;
    let fresh = streams.iter().filter(|stream| {
        noted(stream.partition)
            .is_none_or(|old| (old.upto, old.source_end) < (stream.note.upto, stream.note.source_end))
    });
    note(theirs, fresh.map(|stream| (stream.partition, stream.note)).collect()).await?;
    *lifted = fenced(&job.here.image(), &partitions);
    lift(job, &partitions).await?;
    let cuts: Vec<_> = streams.iter().map(|stream| deliveries::Cut::of(stream.partition, &stream.owed)).collect();
    streams.retain(|stream| stream.left() > 0);
    if !streams.is_empty() {
        send_all(theirs, streams, producer_id(theirs, &topics).await?).await?;
    }
    settings::carry(theirs, &topics, &groups, checks).await;
    deliveries::carry(sides, &topics, &cuts, &groups, checks).await?;

    let has_committed = progress(&ours.groups(&topics).await?) != progress(&groups);
    checks.add(Condition::Members, has_committed.then(|| "they committed here meanwhile, so return again".to_owned()));
    let mut is_written = ours.ends(&partitions, End::Stable).await? != ends;
    if checks.holds() && (!is_written || checks.is_waived(Condition::Written)) {
        set_stage(ours, &partitions, ReturnStage::Done).await?;
        // A leader takes writes until it learns of the stage.
        job.here.sleep(job.timing.poll).await;
        is_written = ours.ends(&partitions, End::Stable).await? != ends;
    }
    checks.add(Condition::Written, is_written.then(|| "clients wrote here meanwhile, so return again".to_owned()));
    Ok(())
}

fn topic_ids<'a>(partitions: impl Iterator<Item = Partition<'a>>) -> Vec<TopicId> {
    partitions.filter(|one| one.number == 0).map(|one| one.topic.id).collect()
}

/// The topics that have a fence in `image`. Another broker may have raised it since the return began.
fn fenced(image: &Image, partitions: &[Partition<'_>]) -> Vec<TopicId> {
    let mut ids = topic_ids(partitions.iter().copied());
    let adopted = |id| image.topic_by_id(id)?.adopted.as_ref();
    ids.retain(|id| adopted(*id).is_some_and(|adopted| adopted.fence.contains(&FenceAcl::DenyWrite)));
    ids
}

#[mutation(ReturnWithoutStages => Ok(()))]
async fn set_stage(side: &Side<'_>, partitions: &[Partition<'_>], stage: ReturnStage) -> Result<()> {
    let command = || AdoptionCommand::Stage(topic_ids(partitions.iter().copied()), stage);
    side.retry(async || propose_if_supported(side.job.here, command()).await).await
}

/// The commits of the groups. The deliveries of a share group also change when a job becomes due.
fn progress(groups: &[Group]) -> BTreeSet<(&str, &str, i32, i64, &str)> {
    let mut all = BTreeSet::new();
    for group in groups {
        for ((topic, number), one) in &group.offsets {
            let state = Deliveries::decode(one.metadata.as_bytes()).filter(|_| group.is_share);
            let (offset, text) = state.map_or((one.offset, one.metadata.as_str()), |state| (state.finished(), ""));
            all.insert((group.id.as_str(), topic.as_str(), *number, offset, text));
        }
    }
    all
}

#[mutation(ReturnKeepsFence => Ok(()))]
async fn lift(job: Job<'_>, partitions: &[Partition<'_>]) -> Result<()> {
    lift_fence(job.source, job.here, job.timing, &topic_ids(partitions.iter().copied())).await
}

fn absent(theirs: &Side<'_>, partition: Partition<'_>) -> String {
    if theirs.cluster().origin_of(partition.topic).is_some() {
        format!("{partition} exists only here: add the partition at the source")
    } else {
        format!("{partition}: the source has deleted the topic, created it anew, or hides it from the link's user")
    }
}

/// Returns the size of a batch for each topic, and the topics that have an old format.
async fn batch_limits<'a>(
    theirs: &Side<'_>,
    topics: &[&'a str],
) -> Result<(BTreeMap<&'a str, usize>, BTreeSet<&'a str>)> {
    let mut limits = BTreeMap::new();
    let mut old = BTreeSet::new();
    for topics in topics.chunks(source::ITEMS_PER_REQUEST) {
        let configs = theirs.retry(async || source::configs(theirs.brokers, &theirs.cluster(), topics).await).await?;
        for (topic, config) in topics.iter().zip(configs) {
            let config = config?;
            old.extend(config.has_old_format().then_some(*topic));
            let config = config.values;
            if config.get(MESSAGE_TIMESTAMP_TYPE.name).is_some_and(|kind| kind == "LogAppendTime") {
                theirs.job.warn(topic, "the source gives the records new timestamps, by LogAppendTime");
            }
            let limit = config.get(MAX_MESSAGE_BYTES.name).and_then(|limit| limit.parse().ok()).unwrap_or(BATCH_BYTES);
            // Compression can enlarge a batch.
            limits.insert(*topic, BATCH_BYTES.min(limit - limit / 8));
        }
    }
    Ok((limits, old))
}

/// Gives each stream its positions, and sets those that wait for no record.
async fn begin<'a>(
    theirs: &Side<'_>,
    streams: &mut [Stream<'a>],
    here: &'a [Group],
    there: &[Group],
    checks: &mut CheckResults<'_>,
) -> Result<()> {
    let mut positions = offsets::positions(here, there);
    let mut busy = BTreeSet::new();
    for stream in &mut *streams {
        (theirs.job.progress)(Progress::Planned(stream.left()));
        let Partition { topic, number } = stream.partition;
        stream.waiting = positions.remove(&(&*topic.name, number)).unwrap_or_default();
        stream.waiting.iter_mut().for_each(|position| position.offset = position.offset.min(stream.reader.unread.end));
        stream.waiting.sort_by_key(|position| Reverse(position.offset));
        stream.resume().await?;
        let changed = stream.due.iter().filter(|position| position.theirs != Some(position.offset));
        busy.extend(changed.chain(&stream.waiting).filter(|one| one.has_members_there).map(|one| &*one.group.id));
        stream.due.retain(|one| !one.has_members_there);
        stream.waiting.retain(|one| !one.has_members_there);
    }
    checks.add(Condition::Members, busy.into_iter().map(offsets::has_members));
    checks.conclude()?;
    set_due(theirs, streams).await
}

async fn set_due(theirs: &Side<'_>, streams: &mut [Stream<'_>]) -> Result<()> {
    offsets::set(theirs, streams.iter_mut().flat_map(|stream| stream.due.drain(..)).collect()).await
}

async fn send_all(theirs: &Side<'_>, streams: Vec<Stream<'_>>, producer: ProducerId) -> Result<()> {
    let mut waiting = streams.into_iter();
    let mut active = Vec::new();
    let mut notes = Vec::new();
    loop {
        active.extend(waiting.by_ref().take(MAX_CONCURRENCY - active.len()));
        let batches = together(active.iter_mut().map(|stream| stream.next_batch(producer))).await;
        let batches = batches.into_iter().collect::<Result<Vec<_>>>()?;
        notes.extend(active.iter().map(|stream| (stream.partition, stream.note)));
        note(theirs, notes).await?;
        if active.is_empty() {
            return Ok(());
        }
        let sent = together(active.iter_mut().zip(batches).map(|(stream, batch)| stream.send(batch))).await;
        sent.into_iter().collect::<Result<()>>()?;
        set_due(theirs, &mut active).await?;
        notes = active.extract_if(.., |stream| stream.left() == 0).map(|done| (done.partition, done.note)).collect();
    }
}

/// Writes the progress to the metadata, which keep the notes of a run that has overtaken this one.
async fn note(side: &Side<'_>, notes: Vec<(Partition<'_>, Returned)>) -> Result<()> {
    for notes in notes.chunks(2_000) {
        let rows = || notes.iter().map(|(partition, note)| (partition.id(), *note)).collect();
        side.retry(async || propose(side.job.here, AdoptionCommand::Returned(rows())).await).await?;
    }
    let image = side.job.here.image();
    let stored = |old: Partition<'_>| noted(Partition { topic: image.topic(&old.topic.name)?, number: old.number });
    let overtaken = notes.iter().filter(|(partition, note)| stored(*partition) != Some(*note));
    refuse(overtaken.map(|(partition, _)| format!("{partition} was deleted, or another run returns it")).collect())
}

async fn producer_id(theirs: &Side<'_>, topics: &[&str]) -> Result<ProducerId> {
    let asked = theirs.retry(async || {
        let request =
            InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(i32::MAX);
        let response = ask!(theirs.brokers, Target::Any, InitProducerId, request)?;
        if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
            let lacking = format!("topic {} (before Kafka 2.8, IDEMPOTENT_WRITE on the cluster)", some_of(topics));
            return Err(Error::Forbidden(Operation::Write, lacking));
        }
        source::check("InitProducerId", response.error_code, Operation::Write, "")?;
        Ok(response.producer_id.0)
    });
    asked.await
}
