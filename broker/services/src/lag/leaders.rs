//! Asks the leaders of partitions for the first unread records, with one question to each. Only offsets and timestamps
//! travel between the brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use millrace_host::{EARLIEST, LATEST, Pool};
use millrace_metadata::membership::Feature;
use millrace_node::remote::{BothTiers, Downloads};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{BrokerId, Instant, Now, Offset, TopicPartition};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, oneshot};

use super::backlog::{Backlog, Place, Scans};
use super::coordinators::TIMEOUT;
use super::unread::{Found, PartitionLog, ReadRemote, UnreadCache};
use crate::caller::{Caller, Question};
use crate::error::{ServiceError, StatusCode};
use crate::offsets::{Partitions, offsets};
use crate::questions::{from_json, to_json};

const KIND: &str = "unread";
const BACKLOG_KIND: &str = "backlog";

/// How long a leader reads logs for one question. Afterwards it answers with what it remembers.
const SEARCH_TIME: Duration = Duration::from_millis(800);
/// The last part of that time is not spent on waiting for the store, so that the local logs are read once more.
const LOCAL_SEARCH_RESERVE: Duration = Duration::from_millis(200);

/// The question: places by partition. An offset below the log's start means the start.
type Query<P> = Vec<(TopicPartition, BTreeSet<P>)>;
/// The answer, in the order of the question: the high watermark, and a finding for each place.
type Answer<F = Found> = Vec<Option<(Offset, Vec<F>)>>;

/// The findings of this broker. Its lock also lets only one question read logs at a time.
type Searcher = Arc<Mutex<Findings>>;

#[derive(Default)]
struct Findings {
    unread: UnreadCache,
    scans: Scans,
}

/// The log of a partition that this broker leads, while a question reads it.
struct Reading<'a> {
    findings: &'a mut Findings,
    log: PartitionLog<'a>,
    remote: ReadRemote<'a>,
    time_left: &'a dyn Fn() -> Duration,
    now: Now,
    start: Offset,
    end: Offset,
    is_scheduled: bool,
    refusal: Option<Arc<String>>,
}

/// The first unread record of a partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FirstUnread {
    pub(crate) high_watermark: Offset,
    pub(crate) found: Found,
}

/// Returns the questions of this module.
pub(crate) fn questions() -> Vec<Question> {
    vec![
        Question::describing(KIND, |caller, body| answer(caller, body, first_unread)),
        Question::describing(BACKLOG_KIND, |caller, body| answer(caller, body, backlog)),
    ]
}

fn by_leader<P: Ord>(
    caller: &Caller,
    places: impl Iterator<Item = (TopicPartition, P)>,
) -> BTreeMap<BrokerId, Query<P>> {
    let mut by_partition: BTreeMap<TopicPartition, BTreeSet<P>> = BTreeMap::new();
    for (partition, place) in places {
        by_partition.entry(partition).or_default().insert(place);
    }
    let mut by_leader: BTreeMap<BrokerId, Query<P>> = BTreeMap::new();
    for (partition, places) in by_partition {
        if let Some(leader) = caller.node.directory.leader(&partition) {
            by_leader.entry(leader.broker).or_default().push((partition, places));
        }
    }
    by_leader
}

fn by_place<P: Ord, F, T>(
    queries: BTreeMap<BrokerId, Query<P>>,
    answers: Vec<Answer<F>>,
    entry: impl Fn(Offset, F) -> T,
) -> BTreeMap<(TopicPartition, P), T> {
    let mut all = BTreeMap::new();
    for (asked, answer) in queries.into_values().zip(answers) {
        for ((partition, places), answer) in asked.into_iter().zip(answer) {
            let Some((end, findings)) = answer else { continue };
            all.extend(places.into_iter().zip(findings).map(|(place, found)| ((partition, place), entry(end, found))));
        }
    }
    all
}

/// Returns the first unread record after each place. Places whose leader does not answer are left out.
pub(super) async fn ask(
    caller: &Caller,
    places: impl Iterator<Item = (TopicPartition, Offset)>,
) -> BTreeMap<(TopicPartition, Offset), FirstUnread> {
    let queries = by_leader(caller, places);
    let answers = join_all(queries.iter().map(|(leader, asked)| ask_leader(caller, *leader, asked))).await;
    by_place(queries, answers, |high_watermark, found| FirstUnread { high_watermark, found })
}

/// Returns the jobs after each place. Places whose leader does not answer are left out.
pub(super) async fn backlogs(
    caller: &Caller,
    places: Vec<(TopicPartition, Place)>,
) -> BTreeMap<(TopicPartition, Place), Backlog> {
    if !caller.node.directory.image().membership().supports(Feature::SlowJobs) {
        // A leader may be too old for the question.
        let due = places.iter().filter_map(|(at, place)| Some((*at, place.first_due?)));
        let unread = ask(caller, places.iter().map(|(at, place)| (*at, place.next)).chain(due)).await;
        let one = |(at, place): (TopicPartition, Place)| {
            let FirstUnread { high_watermark, found } = *unread.get(&(at, place.next))?;
            let first_due = place.first_due.and_then(|offset| unread.get(&(at, offset))).map(|it| it.found);
            let ends = Backlog { stable: high_watermark, high_watermark, ..Backlog::default() };
            Some(((at, place), ends.with(found, first_due)))
        };
        return places.into_iter().filter_map(one).collect();
    }
    let queries = by_leader(caller, places.into_iter());
    let answers = queries.iter().map(|(leader, asked)| async move {
        let answer = caller.question_within(*leader, BACKLOG_KIND, to_json(asked), TIMEOUT).await;
        answer.and_then(|answer| from_json::<Answer<Backlog>>(&answer)).unwrap_or_default()
    });
    let answers = join_all(answers).await;
    by_place(queries, answers, |_, backlog| backlog)
}

async fn ask_leader(caller: &Caller, leader: BrokerId, asked: &Query<Offset>) -> Answer {
    match caller.question_within(leader, KIND, to_json(asked), TIMEOUT).await {
        Ok(answer) => from_json(&answer).unwrap_or_default(),
        Err(error) if error.status() == StatusCode::CONFLICT => ask_older_release(caller, asked).await,
        Err(error) => {
            tracing::debug!(%leader, %error, "a leader has not told the lag of its partitions");
            Vec::new()
        }
    }
}

/// A leader of an older release knows no questions. It can tell only the ends of its logs.
async fn ask_older_release(caller: &Caller, asked: &Query<Offset>) -> Answer {
    let image = caller.node.directory.image();
    let named = |at: &TopicPartition| Some((image.topic_by_id(at.topic)?.name.to_string(), at.partition));
    let mut wanted = Partitions::new();
    for (topic, partition) in asked.iter().filter_map(|(partition, _)| named(partition)) {
        wanted.entry(topic).or_default().push(partition);
    }
    let (starts, ends) = join(offsets(caller, &wanted, EARLIEST), offsets(caller, &wanted, LATEST)).await;
    let answer = |(partition, offsets): &(TopicPartition, BTreeSet<Offset>)| {
        let key = named(partition)?;
        let start = *starts.get(&key)?;
        let end = *ends.get(&key)?;
        let found = |offset: &Offset| Found { next: start.max(*offset).min(end), timestamp: None };
        Some((end, offsets.iter().map(found).collect()))
    };
    asked.iter().map(answer).collect()
}

/// Answers for the topics that the caller may describe, which is also the permission for a search by timestamp.
async fn answer<P, F>(caller: Caller, body: Bytes, find: fn(&mut Reading<'_>, P) -> F) -> Result<Bytes, ServiceError>
where
    P: DeserializeOwned + Ord + Copy + Send + Sync + 'static,
    F: Serialize + 'static,
{
    let mut findings = Arc::clone(caller.state::<Searcher>()).lock_owned().await;
    findings.scans.expire(caller.host.instant());
    let deadline = caller.host.instant().after(SEARCH_TIME);
    let asked = Arc::new(caller.host.work(Pool::Blocking, move || from_json::<Query<P>>(&body)).await??);
    loop {
        let user = caller.clone();
        let asked = Arc::clone(&asked);
        let round = move || {
            let mut downloads = Downloads::default();
            let one = |(partition, places): &(TopicPartition, BTreeSet<P>)| {
                search(&user, &mut findings, &mut downloads, partition, deadline, |reading| {
                    places.iter().map(|place| find(reading, *place)).collect()
                })
            };
            let answer: Answer<F> = asked.iter().map(one).collect();
            // The downloads begin here, since the asker may give up during the round.
            if downloads.awaited.is_some() {
                user.node
                    .remote
                    .calls(user.host.instant())
                    .into_iter()
                    .for_each(|call| user.host.start_store_call(call));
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
    let reader = &caller.node.remote;
    let now = caller.host.instant();
    let Some(time) = deadline.since(now).checked_sub(LOCAL_SEARCH_RESERVE).filter(|_| !awaited.is_empty()) else {
        return false;
    };
    let (wake, woken) = oneshot::channel();
    !reader.wait(WAITER, &awaited, move || _ = wake.send(())) || caller.host.within(time, woken).await == Some(Ok(()))
}

fn search<F>(
    caller: &Caller,
    findings: &mut Findings,
    downloads: &mut Downloads,
    partition: &TopicPartition,
    deadline: Instant,
    read: impl FnOnce(&mut Reading<'_>) -> Vec<F>,
) -> Option<(Offset, Vec<F>)> {
    let image = caller.node.directory.image();
    let view = caller.node.directory.partition(partition)?;
    let topic = image.topic_by_id(partition.topic)?;
    // A high watermark that is read before this flag may be from before the leader knew it.
    let is_known = view.leader_epoch().is_some() && view.reports_latest();
    let now = caller.host.instant();
    let start = view.log.log_start();
    let end = view.log.high_watermark();
    if !is_known || view.hides(end) || !caller.may(Operation::Describe, ResourceType::Topic, &topic.name) {
        return None;
    }
    let mut tiers = BothTiers { front: &caller.node, view: &view, consumer: u64::MAX, client: None, now, downloads };
    let found = read(&mut Reading {
        findings,
        log: PartitionLog { partition: *partition, view: &view.log, is_compacted: view.compacts() },
        remote: &mut |from, upto, max_bytes| tiers.read(from, upto, max_bytes, true, true).ok(),
        time_left: &|| deadline.since(caller.host.instant()),
        now: caller.host.now(),
        start,
        end,
        is_scheduled: topic.settings.is_scheduled,
        refusal: view.queue_refusal(),
    });
    Some((end, found))
}

fn first_unread(reading: &mut Reading<'_>, offset: Offset) -> Found {
    let Reading { log, time_left, now, start, end, .. } = *reading;
    reading.findings.unread.find(now.instant, log, start.max(offset), end, || !time_left().is_zero(), reading.remote)
}

fn backlog(reading: &mut Reading<'_>, place: Place) -> Backlog {
    let Reading { log, time_left, now, start, end, .. } = *reading;
    let mut from = start.max(place.next);
    let stable = log.view.last_stable_offset().min(end);
    let mut scanned = Backlog::default();
    if reading.is_scheduled || place.letters_of.is_some() {
        // Half of the time is left for the first jobs of the other partitions.
        let has_time = || time_left() > SEARCH_TIME / 2;
        let in_log = Place { next: from, ..place };
        let scan = reading.findings.scans.advance(now, log, in_log, stable, has_time, reading.remote);
        from = scan.next;
        scanned = scan.backlog();
    }
    let rest = first_unread(reading, from);
    let first_due = place.first_due.map(|offset| first_unread(reading, offset));
    let is_unreadable = scanned.due == 0 && rest.timestamp.is_none() && rest.next < end && !time_left().is_zero();
    let refusal = reading.refusal.as_deref().cloned();
    Backlog { log_start: start, stable, high_watermark: end, is_unreadable, refusal, ..scanned }.with(rest, first_due)
}
