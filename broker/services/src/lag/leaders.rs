//! Asks the leaders of partitions for the first unread records, with one question to each. Only offsets and timestamps
//! travel between the brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use millrace_ask::{EARLIEST, LATEST};
use millrace_node::remote::{BothTiers, Downloads};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{BrokerId, Instant, Offset, TopicPartition};
use tokio::sync::{Mutex, oneshot};

use super::coordinators::TIMEOUT;
use super::unread::{Found, PartitionLog, UnreadCache};
use crate::caller::{Caller, Question};
use crate::error::{ServiceError, StatusCode};
use crate::host::Pool;
use crate::offsets::{Partitions, offsets};
use crate::questions::{from_json, to_json};

const KIND: &str = "unread";

/// How long a leader reads logs for one question. Afterwards it answers with what it remembers.
const SEARCH_TIME: Duration = Duration::from_millis(800);
/// The last part of that time is not spent on waiting for the store, so that the local logs are read once more.
const LOCAL_SEARCH_RESERVE: Duration = Duration::from_millis(200);

/// The question: offsets by partition. An offset below the log's start means the start.
type OffsetQuery = Vec<(TopicPartition, BTreeSet<Offset>)>;
/// The answer, in the order of the question: the high watermark, and a finding for each offset.
type Answer = Vec<Option<(Offset, Vec<Found>)>>;

/// The findings of this broker. Its lock also lets only one question read logs at a time.
type Searcher = Arc<Mutex<UnreadCache>>;

/// The first unread record of a partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FirstUnread {
    pub(crate) high_watermark: Offset,
    pub(crate) found: Found,
}

/// Returns the questions of this module.
pub(crate) fn questions() -> Vec<Question> {
    vec![Question::describing(KIND, answer)]
}

/// Returns the first unread record after each place. Places whose leader does not answer are left out.
pub(super) async fn ask(
    caller: &Caller,
    places: impl Iterator<Item = (TopicPartition, Offset)>,
) -> BTreeMap<(TopicPartition, Offset), FirstUnread> {
    let mut by_partition: BTreeMap<TopicPartition, BTreeSet<Offset>> = BTreeMap::new();
    for (partition, offset) in places {
        by_partition.entry(partition).or_default().insert(offset);
    }
    let mut by_leader: BTreeMap<BrokerId, OffsetQuery> = BTreeMap::new();
    for (partition, offsets) in by_partition {
        if let Some(leader) = caller.node.directory.leader(&partition) {
            by_leader.entry(leader.broker).or_default().push((partition, offsets));
        }
    }
    let answers = join_all(by_leader.iter().map(|(leader, asked)| ask_leader(caller, *leader, asked))).await;
    let mut unread = BTreeMap::new();
    for (asked, answer) in by_leader.into_values().zip(answers) {
        for ((partition, offsets), answer) in asked.into_iter().zip(answer) {
            let Some((high_watermark, findings)) = answer else { continue };
            let entry = |(offset, found)| ((partition, offset), FirstUnread { high_watermark, found });
            unread.extend(offsets.into_iter().zip(findings).map(entry));
        }
    }
    unread
}

async fn ask_leader(caller: &Caller, leader: BrokerId, asked: &OffsetQuery) -> Answer {
    match caller.question_within(leader, KIND, to_json(asked), TIMEOUT).await {
        Ok(answer) => from_json(&answer).unwrap_or_default(),
        Err(error) if error.status() == StatusCode::CONFLICT => ask_older_release(caller, asked).await,
        Err(error) => {
            tracing::debug!(%leader, %error, "a leader has not told the lag of its partitions");
            Answer::new()
        }
    }
}

/// A leader of an older release knows no questions. It can tell only the ends of its logs.
async fn ask_older_release(caller: &Caller, asked: &OffsetQuery) -> Answer {
    let image = caller.node.directory.image();
    let named = |at: &TopicPartition| Some((image.topic_by_id(at.topic)?.name.to_string(), at.partition));
    let mut wanted = Partitions::new();
    for (topic, partition) in asked.iter().filter_map(|(partition, _)| named(partition)) {
        wanted.entry(topic).or_default().push(partition);
    }
    let (starts, ends) = join(offsets(caller, &wanted, EARLIEST), offsets(caller, &wanted, LATEST)).await;
    let answer = |(partition, offsets): &(TopicPartition, BTreeSet<Offset>)| {
        let key = named(partition)?;
        let (start, end) = (*starts.get(&key)?, *ends.get(&key)?);
        let found = |offset: &Offset| Found { next: start.max(*offset).min(end), timestamp: None };
        Some((end, offsets.iter().map(found).collect()))
    };
    asked.iter().map(answer).collect()
}

/// Answers for the topics that the caller may describe, which is also the permission for a search by timestamp.
async fn answer(caller: Caller, body: Bytes) -> Result<Bytes, ServiceError> {
    let mut findings = Arc::clone(caller.state::<Searcher>()).lock_owned().await;
    let deadline = caller.host.instant().after(SEARCH_TIME);
    let asked = Arc::new(caller.host.work(Pool::Blocking, move || from_json::<OffsetQuery>(&body)).await??);
    loop {
        let (user, asked) = (caller.clone(), Arc::clone(&asked));
        let round = move || {
            let (image, mut downloads) = (user.node.directory.image(), Downloads::default());
            let one = |(partition, offsets): &(TopicPartition, BTreeSet<Offset>)| {
                let topic = image.topic_by_id(partition.topic)?;
                user.may(Operation::Describe, ResourceType::Topic, &topic.name).then_some(())?;
                search(&user, &mut findings, &mut downloads, partition, offsets, || user.host.instant() < deadline)
            };
            let answer: Answer = asked.iter().map(one).collect();
            // The downloads begin here, since the asker may give up during the round.
            if downloads.awaited.is_some() {
                user.node.remote.calls(user.host.instant()).into_iter().for_each(|call| user.host.store(call));
            }
            (to_json(&answer), downloads, findings)
        };
        let (answer, downloads);
        (answer, downloads, findings) = caller.host.work(Pool::Blocking, round).await?;
        if !await_store(&caller, downloads, deadline).await {
            return Ok(answer);
        }
    }
}

/// Waits for the first download of a round of searches. Returns whether another round may find more.
async fn await_store(caller: &Caller, downloads: Downloads, deadline: Instant) -> bool {
    /// No connection has this id, and only one question reads logs at a time.
    const WAITER: u64 = u64::MAX;
    let Some(awaited) = downloads.awaited else { return false };
    let (reader, now) = (&caller.node.remote, caller.host.instant());
    let Some(time) = deadline.since(now).checked_sub(LOCAL_SEARCH_RESERVE).filter(|_| !awaited.is_empty()) else {
        return false;
    };
    let (wake, woken) = oneshot::channel();
    !reader.wait(WAITER, &awaited, move || _ = wake.send(())) || caller.host.within(time, woken).await == Some(Ok(()))
}

fn search(
    caller: &Caller,
    findings: &mut UnreadCache,
    downloads: &mut Downloads,
    partition: &TopicPartition,
    offsets: &BTreeSet<Offset>,
    has_time: impl Fn() -> bool,
) -> Option<(Offset, Vec<Found>)> {
    let view = caller.node.directory.partition(partition)?;
    // A high watermark that is read before this flag may be from before the leader knew it.
    let is_known = view.leader_epoch().is_some() && view.reports_latest();
    let (now, start, end) = (caller.host.instant(), view.log.log_start(), view.log.high_watermark());
    if !is_known || view.hides(end) {
        return None;
    }
    let log = PartitionLog { partition: *partition, view: &view.log, is_compacted: view.compacts() };
    let mut tiers = BothTiers { front: &caller.node, view: &view, consumer: u64::MAX, client: None, now, downloads };
    let mut remote = |from, upto, max_bytes| tiers.read(from, upto, max_bytes, true, true).ok();
    let find = |offset: &Offset| findings.find(now, log, start.max(*offset), end, &has_time, &mut remote);
    Some((end, offsets.iter().map(find).collect()))
}
