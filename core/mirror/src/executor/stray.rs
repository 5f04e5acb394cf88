//! Watches the source for writes to promoted topics (rule E13).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_ask::{Ask, Brokers, FetchLimits, Leader, Patience, Read};
use millrace_metadata::{Image, Topic};
use millrace_protocol::conditional::is_expiry;
use millrace_types::{Offset, TopicPartition};

use super::findings::Stray;
use crate::change::scope::names;
use crate::error::{Error, Result};
use crate::follower::batches::first;
use crate::host::Here;
use crate::source::{self, End};

#[derive(Default)]
pub(super) struct Watch {
    /// A cut never changes, so the leaders are asked only until all are known. Expiries at the source move it on.
    cuts: BTreeMap<TopicPartition, Offset>,
    /// A finding stays while the source cannot be read.
    found: BTreeMap<TopicPartition, Stray>,
}

impl Watch {
    pub(super) fn found(&self) -> Vec<Stray> {
        let mut found: Vec<Stray> = self.found.values().cloned().collect();
        found.sort_by(|one, other| one.topic.cmp(&other.topic));
        found
    }

    pub(super) async fn round(&mut self, source: &dyn Brokers, here: &dyn Here, errors: &mut Vec<Error>) -> Result<()> {
        let image = here.image();
        let stays = |at: &TopicPartition| image.topic_by_id(at.topic).is_some_and(|topic| is_watched(&image, topic));
        self.cuts.retain(|at, _| stays(at));
        self.found.retain(|at, _| stays(at));
        let topics = watched(&image);
        if topics.is_empty() {
            return Ok(());
        }
        if self.cuts.len() < topics.iter().map(|topic| topic.partitions.len()).sum() {
            self.cuts.extend(here.reports().await.into_iter().filter_map(|(at, report)| Some((at, report.cut?))));
        }
        let cluster = source::cluster(source).await?;
        let ends = source::ends(source, &cluster, &names(&topics), End::High).await;
        // A return may have begun during the read.
        let image = here.image();
        for topic in topics.iter().filter_map(|old| image.topic_by_id(old.id)).filter(|new| is_watched(&image, new)) {
            for index in (0..).take(cluster.topics.get(&*topic.name).map_or(0, |theirs| theirs.leaders.len())) {
                let at = TopicPartition::new(topic.id, index);
                // All records are stray in a topic or partition that the source has created since the promotion.
                let is_new = cluster.origin_of(topic).is_none() || index >= topic.partition_count();
                let Some(from) = is_new.then_some(0).or_else(|| self.cuts.get(&at).copied()) else { continue };
                let (end, mut from) = (ends.of(&topic.name, index), from);
                if !is_new && topic.settings.conditional_bytes.is_some() && end.as_ref().is_ok_and(|to| *to > from) {
                    let leader = cluster.origin_of(topic).and_then(|theirs| theirs.leader(index));
                    let read = after_expiries(source, leader, (&topic.name, index), from).await;
                    let Ok((next, is_stray)) = read.map_err(|error| errors.push(error)) else { continue };
                    self.cuts.insert(at, next);
                    if !is_stray {
                        continue;
                    }
                    from = next;
                }
                match end {
                    Ok(to) if to > from => {
                        self.add(at, Stray { topic: topic.name.to_string(), partition: index, from, to })
                    }
                    result => errors.extend(result.err()),
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, at: TopicPartition, stray: Stray) {
        if !self.found.contains_key(&at) {
            let Stray { topic, partition, from, to } = &stray;
            tracing::error!(topic, partition, from, to, "the source has records that a promoted topic lacks");
        }
        self.found.insert(at, stray);
    }
}

/// Passes the tombstones from offset `from` on by which the source's leader has ended leases. Returns the next offset,
/// and whether the records there are stray.
async fn after_expiries(
    source: &dyn Brokers,
    leader: Option<Leader>,
    (topic, partition): (&str, i32),
    from: Offset,
) -> Result<(Offset, bool)> {
    const MAX_BYTES: i32 = 1 << 20;
    let ask = Ask { brokers: source, leaders: &|_, _| leader, patience: Patience::NONE };
    let reads = [Read { partition, offset: from, last_epoch: -1, max_bytes: MAX_BYTES }];
    let limits = FetchLimits { max_bytes: MAX_BYTES, wait: Duration::ZERO, is_committed: false };
    let data = ask.fetch(topic, &reads, limits).await.answers.remove(0).map_err(millrace_ask::Failure::into_cause)?;
    let (mut rest, mut next) = (data.records.unwrap_or_default(), from);
    while let Ok(Some(header)) = first(&rest, next) {
        let batch = rest.split_to(header.size());
        if header.records > 0 && header.last_offset() >= next && !is_expiry(&batch) {
            return Ok((next, true));
        }
        next = next.max(header.last_offset() + 1);
    }
    Ok((next, false))
}

fn watched(image: &Image) -> Vec<Arc<Topic>> {
    image.topics().filter(|topic| is_watched(image, topic)).cloned().collect()
}

/// Once a topic is on its way back, writes at the source are intended (rule E15).
fn is_watched(image: &Image, topic: &Topic) -> bool {
    let stays = topic.adopted.as_ref().is_some_and(|adopted| adopted.returned.is_empty());
    stays && !topic.is_mirror() && image.link_of(topic).is_some()
}
