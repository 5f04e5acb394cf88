//! Sends the new records of a topic as server-sent events.
//!
//! A tail asks the leaders for their end offsets a few times a second, and searches the offsets that are new. Unlike a
//! waiting fetch, that holds nothing between two rounds. The next round begins only when the socket has taken the last.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use millrace_client::core::kv;
use millrace_host::LATEST;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{Instant, Offset};
use serde_json::json;

use super::form::{Filter, Start};
use super::kv::gaps::{Watch, bounds, gone, position};
use super::kv::partition::KvPartition;
use super::reading::cursor::{Cursor, Order};
use super::reading::query::Query;
use super::reading::report::{Reasons, SkippedOffsets, Stopped, UnreachablePartition};
use super::reading::scan::{SearchGoal, scan};
use super::reading::source::Source;
use super::topic::{TIMEOUT, Topic};
use crate::caller::Caller;
use crate::capacity::{Place, Purpose};
use crate::error::{Reply, ServiceError, StatusCode};

/// The pause after a round that has reached the end. It grows by [`PAUSE_PER_PARTITION`], up to [`PAUSE_MAX`].
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_millis(800);

/// The longest silence. Only a write reveals that the client has gone, and proxies close a silent connection.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// The most records of one round, and their bytes.
const RECORDS_PER_ROUND: usize = 2_000;
const ANSWER_BYTES: usize = 1 << 20;

/// The bytes that one round unpacks, and its time.
const READ_BYTES: u64 = 16 << 20;
const TIME_LIMIT: Duration = Duration::from_secs(3);

/// With more partitions, only the last event of a round has an id. Otherwise the ids would outweigh the records.
const EXACT_PARTITIONS: usize = 64;

struct Tail {
    source: Source,
    client: Box<dyn Subscriber>,
    filter: Arc<Filter>,
    /// The position after the last event.
    cursor: Cursor,
    /// The first position in a partition whose leader has not answered yet.
    from: Start,
    /// Whether partitions that are added to the topic are read too.
    follows_topic: bool,
    /// The id and the unreachable partitions that the client knows.
    told: (String, Reasons),
    /// The memory of the events that the client has not taken.
    unsent: Option<Place>,
    watch: Option<Watch>,
}

/// The receiver of events.
pub trait Subscriber {
    /// Waits until the client has room for `events`. Returns `false` if it has gone or stalls.
    fn send<'a>(&'a self, events: &'a [u8]) -> LocalBoxFuture<'a, bool>;
    /// Whether the broker is about to close the connection.
    fn is_closing(&self) -> bool;
    /// Fails if the login is no longer valid. It is checked before and after each round.
    fn confirm_login(&self) -> Reply<'_, ()>;
}

/// A tail or a watch that is checked, but has not begun.
pub struct Subscription {
    topic: Topic,
    query: Query,
    cursor: Cursor,
    watch: Option<Watch>,
}

impl Subscription {
    /// A tail with the parameters `pairs`. It resumes after the event `last_id`.
    pub fn to_records(
        caller: Caller,
        name: &str,
        pairs: &[(String, String)],
        last_id: Option<String>,
    ) -> Result<Self, ServiceError> {
        let mut query = Query::of(pairs, caller.host.now().wall)?;
        query.cursor = last_id.or(query.cursor);
        let topic = Topic::open(caller, name)?;
        Ok(Self { cursor: query.cursor_in(&topic, None)?, topic, query, watch: None })
    }

    /// A watch from the revision `named`. It is a tail that ends if it may have missed a deletion.
    pub fn to_keys(
        kv_store: KvPartition,
        filter: Filter,
        named: Option<Offset>,
        last_id: Option<String>,
    ) -> Reply<'static, Self> {
        Box::pin(async move {
            let query = Query {
                partitions: vec![kv_store.partition..=kv_store.partition],
                from: Some(Start::Beginning),
                cursor: last_id,
                is_committed: true,
                filter,
                ..Query::default()
            };
            let mut cursor = query.cursor_in(&kv_store.topic, None)?;
            if !cursor.unread.keys().eq([&kv_store.partition]) {
                return Err(ServiceError::bad(&"Last-Event-ID belongs to other partitions"));
            }
            let page = bounds(&kv_store).await?;
            let from = position(&cursor).or(named).unwrap_or(page.end);
            if from > page.end {
                return Err(ServiceError::bad(&format!(
                    "from: revision {from} is beyond the next one, which is {}",
                    page.end
                )));
            }
            kv::check_complete(from, &page).map_err(|error| gone(error.to_string()))?;
            cursor.unread.insert(kv_store.partition, (from > 0).then_some(from..from));
            let topic = kv_store.topic.clone();
            Ok(Self { topic, query, cursor, watch: Some(Watch { kv_store, complete_from: page.complete_from }) })
        })
    }

    /// Starts the task that writes the events.
    pub fn start(self, client: Box<dyn Subscriber>) -> Reply<'static, ()> {
        Box::pin(async move {
            let Self { topic, query, mut cursor, watch } = self;
            let place = topic.take(Purpose::Tail).await?;
            let from = query.from.unwrap_or(Start::End);
            let began = topic.caller.host.now().wall;
            let mut source = Source::new(topic, query.is_committed);
            source.begin(&mut cursor, query.cursor.is_none(), from, Start::Beginning).await?;
            // From now on, the next round is the next attempt.
            source.retry_budget = Duration::ZERO;
            // The end of a partition that answers later would hide the records that have arrived meanwhile.
            let from = if from == Start::End { Start::Time(began) } else { from };
            let filter = Arc::new(query.filter);
            let follows_topic = query.partitions.is_empty();
            let tail = Tail {
                source,
                client,
                filter,
                cursor,
                from,
                follows_topic,
                told: Default::default(),
                unsent: None,
                watch,
            };
            Arc::clone(&tail.source.topic.caller.host).spawn(Box::pin(async move {
                tail.run().await;
                drop(place);
            }));
            Ok(())
        })
    }
}

impl Tail {
    async fn run(mut self) {
        let mut events = String::new();
        let mut written = Instant::ZERO;
        let mut is_behind = true;
        // With an id from the start, a client that reconnects before the first record misses nothing.
        self.report_position(&mut events);
        let (reason, message) = loop {
            let now = self.source.topic.now();
            if events.is_empty() && now.since(written) >= HEARTBEAT {
                self.report_position(&mut events);
                events.push_str(":\n\n");
            }
            if !events.is_empty() {
                if !self.client.send(std::mem::take(&mut events).as_bytes()).await {
                    return;
                }
                written = now;
            }
            self.unsent = None;
            if !is_behind {
                let partitions = u32::try_from(self.cursor.unread.len()).unwrap_or(u32::MAX);
                self.source.topic.caller.host.sleep((PAUSE + PAUSE_PER_PARTITION * partitions).min(PAUSE_MAX)).await;
            }
            if let Some(ending) = self.ending().await {
                break ending;
            }
            match self.round(&mut events).await {
                Ok(stopped) => is_behind = stopped != Stopped::End,
                Err(error) => break ending_by(&error),
            }
        };
        self.report_position(&mut events);
        let _infallible = write!(events, "event: end\ndata: {}\n\n", json!({"reason": reason, "message": message}));
        self.client.send(events.as_bytes()).await;
    }

    /// Returns the reason and the message of the last event, if the tail must end.
    async fn ending(&self) -> Option<(&'static str, String)> {
        if self.client.is_closing() {
            return Some(("stopping", "the broker stops; resume at any other".to_owned()));
        }
        self.confirm().await.err().map(|error| ending_by(&error))
    }

    /// Fails if the login or the permission has ended.
    async fn confirm(&self) -> Result<(), ServiceError> {
        let Topic { caller, name, .. } = &self.source.topic;
        self.client.confirm_login().await?;
        // Only `require` writes to the audit log, which needs no line for each round that is allowed.
        let is_allowed = caller.may(Operation::Read, ResourceType::Topic, name);
        if is_allowed { Ok(()) } else { caller.require(Operation::Read, ResourceType::Topic, name) }
    }

    /// Appends the events for the records that are new.
    async fn round(&mut self, events: &mut String) -> Result<Stopped, ServiceError> {
        let source = &self.source;
        let mut unreachable = Reasons::new();
        let known = self.cursor.unread.keys().next_back().map_or(0, |last| last + 1);
        let added = (known..source.topic.partitions()?).filter(|_| self.follows_topic);
        self.cursor.unread.extend(added.map(|partition| (partition, Some(0..0))));
        source.resolve(&mut self.cursor.unread, self.from, Start::Beginning, &mut unreachable).await?;
        let next =
            |(partition, range): (&i32, &Option<std::ops::Range<Offset>>)| Some((*partition, range.as_ref()?.start));
        let next: BTreeMap<i32, Offset> = self.cursor.unread.iter().filter_map(next).collect();
        let ends = source.list(next.keys().copied().collect(), LATEST, &mut unreachable).await?;
        let new = ends.into_iter().filter_map(|(partition, (end, _))| Some((partition, *next.get(&partition)?..end)));
        let new: BTreeMap<_, _> = new.filter(|(_, range)| !range.is_empty()).collect();
        if new.is_empty() {
            self.report_problem(unreachable, &[], events);
            return Ok(Stopped::End);
        }
        let topic = &source.topic;
        if self.watch.is_some() {
            // The confirmation of the scan would wait for this quota with the hits in memory. It reports a refusal.
            let _refused = topic.wait_for_quota(&topic.caller.records.reads, topic.now().after(TIMEOUT)).await;
        }
        // Without memory, the next round tries again.
        let Ok(mut place) = topic.take(Purpose::Other).await else { return Ok(Stopped::End) };
        let goal = SearchGoal {
            filter: Arc::clone(&self.filter),
            order: Order::Oldest,
            as_changes: self.watch.is_some(),
            records: RECORDS_PER_ROUND,
            answer_bytes: ANSWER_BYTES,
            read_bytes: READ_BYTES,
            deadline: source.topic.now().after(TIME_LIMIT),
        };
        let head = if goal.as_changes { "event: change\ndata: " } else { "event: record\ndata: " };
        let epoch = self.watch.as_ref().and_then(Watch::epoch);
        let mut found = match scan(source, &new, goal, &mut place).await {
            Err(error) if error.status() == StatusCode::TOO_MANY_REQUESTS => return Ok(Stopped::End),
            found => found?,
        };
        if let Some(watch) = &self.watch {
            watch.confirm(&self.cursor, epoch, &mut found).await?;
        }
        self.confirm().await?;
        unreachable.extend(found.unreachable);
        self.report_problem(unreachable, &found.skipped, events);
        let mut hits = found.hits.into_iter().peekable();
        while let Some((partition, offset, record)) = hits.next() {
            self.cursor.unread.insert(partition, Some(offset + 1..offset + 1));
            if self.cursor.unread.len() <= EXACT_PARTITIONS || hits.peek().is_none() {
                self.told.0 = self.cursor.text();
                let _infallible = writeln!(events, "id: {}", self.told.0);
            }
            events.extend([head, record.as_str(), "\n\n"]);
        }
        self.cursor
            .unread
            .extend(found.unread.into_iter().map(|(partition, it)| (partition, Some(it.start..it.start))));
        events.shrink_to_fit();
        place.set(events.len());
        self.unsent = Some(place);
        Ok(found.stopped)
    }

    /// Appends an event with only an id, if the tail has moved on. A client remembers it, but shows nothing.
    fn report_position(&mut self, events: &mut String) {
        let id = self.cursor.text();
        if id != self.told.0 {
            events.extend(["id: ", id.as_str(), "\n\n"]);
            self.told.0 = id;
        }
    }

    fn report_problem(&mut self, unreachable: Reasons, skipped: &[SkippedOffsets], events: &mut String) {
        if !unreachable.keys().eq(self.told.1.keys()) || !skipped.is_empty() {
            let notice = json!({"unreachable": UnreachablePartition::list(unreachable.clone()), "skipped": skipped});
            let _infallible = write!(events, "event: notice\ndata: {notice}\n\n");
            self.told.1 = unreachable;
        }
    }
}

fn ending_by(error: &ServiceError) -> (&'static str, String) {
    let reason = match error.status() {
        StatusCode::UNAUTHORIZED => "login_ended",
        StatusCode::FORBIDDEN => "permission_ended",
        StatusCode::NOT_FOUND => "topic_deleted",
        StatusCode::GONE => "revision_gone",
        _ => "error",
    };
    (reason, error.message().to_owned())
}
