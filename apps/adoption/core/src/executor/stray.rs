//! Watches the source for writes to promoted topics (rule E13).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Brokers, FetchLimits, Leader, LeaderClient, Read, RetryBudget};
use millrace_metadata::adoption::{AdoptionCommand, Returned};
use millrace_metadata::membership::Feature;
use millrace_metadata::{Image, ItemError, Topic};
use millrace_protocol::legacy::upgrade;
use millrace_types::{ErrorCode, Offset, TopicPartition};

use super::findings::Stray;
use crate::change::scope::names;
use crate::change::{fresh_image, propose};
use crate::error::{Error, Result};
use crate::fetcher::batches::{first, is_sources_own};
use crate::host::LocalCluster;
use crate::source::{self, End};

/// The most partitions in one note, so that its entry stays below 1 MiB.
const PARTITIONS_PER_NOTE: usize = 2_000;

#[derive(Default)]
pub(crate) struct Watch {
    /// A cut never changes, so the leaders are asked only until all are known. The source's own batches move it on.
    cuts: BTreeMap<TopicPartition, Offset>,
    /// Each finding, and whether it has grown in the last round. It stays while the source cannot be read.
    found: BTreeMap<TopicPartition, (Stray, bool)>,
}

impl Watch {
    pub(crate) fn found(&self) -> Vec<Stray> {
        let mut found: Vec<Stray> = self.found.values().map(|(stray, _)| stray.clone()).collect();
        found.sort_by(|one, other| one.topic.cmp(&other.topic));
        found
    }

    pub(crate) async fn round(
        &mut self,
        source: &dyn Brokers,
        here: &dyn LocalCluster,
        errors: &mut Vec<Error>,
    ) -> Result<()> {
        let image = here.image();
        let stays = |at: &TopicPartition| image.topic_by_id(at.topic).is_some_and(|topic| is_watched(&image, topic));
        self.cuts.retain(|at, _| stays(at));
        self.found.retain(|at, (stray, _)| {
            stays(at) && image.topic_by_id(at.topic).is_some_and(|topic| !is_waived(topic, at.partition, stray.to))
        });
        let topics = watched(&image);
        for (at, stray) in topics.iter().flat_map(|topic| Stray::noted(topic)) {
            self.found.entry(at).or_insert((stray, false));
        }
        if topics.is_empty() {
            return Ok(());
        }
        if self.cuts.len() < topics.iter().map(|topic| topic.partitions.len()).sum() {
            for (at, report) in here.reports().await {
                report.cut.into_iter().for_each(|cut| _ = self.cuts.entry(at).or_insert(cut));
            }
        }
        let cluster = source::cluster(source).await?;
        let ends = source::ends(source, &cluster, &names(&topics), End::High).await;
        for topic in &topics {
            for index in (0..).take(cluster.topics.get(&*topic.name).map_or(0, |theirs| theirs.leaders.len())) {
                let at = TopicPartition::new(topic.id, index);
                let origin = cluster.origin_of(topic);
                let offsets = async {
                    let to = ends.of(&topic.name, index)?;
                    // All records are stray in a topic or partition that the source has created since the promotion.
                    let Some(origin) = origin.filter(|_| index < topic.partition_count()) else { return Ok(0..to) };
                    let text = || format!("{}-{index} has no leader here, so its cut is unknown", topic.name);
                    let cut =
                        self.cuts.get_mut(&at).ok_or_else(|| ItemError::new(ErrorCode::LeaderNotAvailable, text()))?;
                    *cut = (*cut).max(return_note(topic, index).map_or(0, |note| note.source_end));
                    while *cut < to
                        && !self.found.contains_key(&at)
                        && pass(source, origin.leader(index), topic, index, cut).await?
                    {}
                    Ok::<_, Error>(*cut..to)
                };
                let Ok(offsets) = offsets.await.map_err(|error| errors.push(error)) else { continue };
                if !offsets.is_empty() && is_unchanged(here, topic, index).await? {
                    self.add(
                        at,
                        Stray { topic: topic.name.to_string(), partition: index, from: offsets.start, to: offsets.end },
                    );
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, at: TopicPartition, stray: Stray) {
        if let Some((known, has_grown)) = self.found.get_mut(&at) {
            *has_grown = stray.to > known.to;
            known.to = known.to.max(stray.to);
            return;
        }
        let Stray { topic, partition, from, to } = &stray;
        tracing::error!(topic, partition, from, to, "the source has records that a promoted topic lacks");
        self.found.insert(at, (stray, false));
    }

    /// Writes the findings to the metadata. One that keeps growing gets an entry each time that it has doubled.
    pub(crate) async fn note(&self, here: &dyn LocalCluster) -> Result<()> {
        let image = here.image();
        let due = self.found.iter().filter_map(|(at, (Stray { from, to, .. }, has_grown))| {
            let noted = image.topic_by_id(at.topic)?.adopted.as_ref()?.stray.get(&at.partition);
            let is_due = noted.is_none_or(|old| old.end < *to && (!has_grown || to - from >= 2 * (old.end - from)));
            is_due.then_some((*at, *from..*to))
        });
        let due: Vec<_> = due.take(PARTITIONS_PER_NOTE).collect();
        if due.is_empty() || !image.membership().supports(Feature::StrayWrites) {
            return Ok(());
        }
        propose(here, AdoptionCommand::Stray(due)).await
    }
}

fn return_note(topic: &Topic, partition: i32) -> Option<Returned> {
    topic.adopted.as_ref()?.returned.get(&partition).copied()
}

/// Whether a return has gone on behind the stray writes below `end`.
fn is_waived(topic: &Topic, partition: i32, end: Offset) -> bool {
    return_note(topic, partition).is_some_and(|note| end <= note.source_end)
}

/// Whether no return has begun, advanced or ended since the metadata of `old`. Its records would look stray.
async fn is_unchanged(here: &dyn LocalCluster, old: &Topic, partition: i32) -> Result<bool> {
    let note = return_note(old, partition);
    let image = if note.is_some() { fresh_image(here).await? } else { here.image() };
    Ok(image.topic_by_id(old.id).is_some_and(|new| is_watched(&image, new) && return_note(new, partition) == note))
}

/// Moves `next` past some batches that the source itself or a return has written. Returns false at another one.
async fn pass(
    source: &dyn Brokers,
    leader: Option<Leader>,
    topic: &Topic,
    partition: i32,
    next: &mut Offset,
) -> Result<bool> {
    const MAX_BYTES: i32 = 64 << 10;
    let ask = LeaderClient { brokers: source, leaders: &|_, _| leader, retry_budget: RetryBudget::NONE };
    let from = *next;
    let reads = [Read { partition, offset: *next, last_epoch: -1, max_bytes: MAX_BYTES }];
    let limits = FetchLimits { max_bytes: MAX_BYTES, wait: Duration::ZERO, is_committed: false };
    let mut rest = match ask.fetch(&topic.name, &reads, limits).await.answers.remove(0) {
        Ok(data) => upgrade(data.records.unwrap_or_default()),
        // Records that cannot be read any longer count as stray.
        Err(failure) if matches!(failure.code(), ErrorCode::OffsetOutOfRange | ErrorCode::TopicAuthorizationFailed) => {
            return Ok(false);
        }
        Err(failure) => return Err(failure.into_cause().into()),
    };
    while let Some(header) = first(&rest, *next).unwrap_or_default() {
        let batch = rest.split_to(header.size());
        let is_returned = return_note(topic, partition).is_some_and(|note| note.producer == Some(header.producer_id));
        if header.last_offset() >= *next && !is_returned && !is_sources_own(topic, &header, &batch) {
            return Ok(false);
        }
        *next = (*next).max(header.last_offset() + 1);
    }
    let text = format!("the source serves no records at offset {from} of {}-{partition}", topic.name);
    if *next > from { Ok(true) } else { Err(ItemError::new(ErrorCode::OffsetNotAvailable, text).into()) }
}

fn watched(image: &Image) -> Vec<Arc<Topic>> {
    image.topics().filter(|topic| is_watched(image, topic)).cloned().collect()
}

impl Stray {
    /// The stray writes that the metadata hold for `topic`.
    pub fn noted(topic: &Topic) -> impl Iterator<Item = (TopicPartition, Self)> {
        let noted = topic.adopted.iter().filter(|adopted| !adopted.has_gone_back()).flat_map(|adopted| &adopted.stray);
        let noted = noted.filter(move |(partition, offsets)| !is_waived(topic, **partition, offsets.end));
        noted.map(|(&partition, offsets)| {
            let stray = Self { topic: topic.name.to_string(), partition, from: offsets.start, to: offsets.end };
            (TopicPartition::new(topic.id, partition), stray)
        })
    }
}

/// Once a topic has gone back, writes at the source are intended (rule E15).
fn is_watched(image: &Image, topic: &Topic) -> bool {
    let stays = topic.adopted.as_ref().is_some_and(|adopted| !adopted.has_gone_back());
    stays && !topic.is_mirror() && image.link_of(topic).is_some()
}
