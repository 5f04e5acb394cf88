//! Sends the new records of a topic as server-sent events.
//!
//! A tail asks the leaders for their end offsets a few times a second, and searches the offsets that are new. Unlike a
//! waiting fetch, that holds nothing between two rounds. The next round begins only when the socket has taken the last.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::Path;
use actix_web::{HttpMessage, HttpRequest, HttpResponse, ResponseError, get};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{Instant, Offset};
use serde_json::json;

use super::form::{Filter, Start};
use super::outlet::Outlet;
use super::reading::cursor::{Cursor, Order};
use super::reading::query::{Query, SHARED, Shared};
use super::reading::report::{Reasons, SkippedOffsets, Stopped, UnreachablePartition};
use super::reading::scan::{Goal, scan};
use super::reading::source::Source;
use super::store::gaps::Watch;
use super::topic::Topic;
use crate::caller::Caller;
use crate::error::{ApiError, ErrorBody};
use crate::head::Head;
use crate::login;
use crate::offsets::LATEST;
use crate::route::{Need, Route};
use crate::server::Connection;

/// The pause after a round that has reached the end. It grows by [`PAUSE_PER_PARTITION`], up to [`PAUSE_MAX`].
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_millis(800);

/// The longest silence. Only a write reveals that the client has gone, and proxies close a silent connection.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// The most records of one round, and their bytes.
const ROUND_RECORDS: usize = 2_000;
const ANSWER_BYTES: usize = 1 << 20;

/// The bytes that one round unpacks, and its time.
const READ_BYTES: u64 = 16 << 20;
const TIME: Duration = Duration::from_secs(3);

/// With more partitions, only the last event of a round has an id. Otherwise the ids would outweigh the records.
const EXACT_PARTITIONS: usize = 64;

struct Tail {
    source: Source,
    /// Has the credentials, which are checked again before each round.
    request: HttpRequest,
    filter: Arc<Filter>,
    /// The position after the last event.
    cursor: Cursor,
    /// The first position in a partition whose leader has not answered yet.
    from: Start,
    /// Whether partitions that are added to the topic are read too.
    follows_topic: bool,
    /// The id and the unreachable partitions that the client knows.
    told: (String, Reasons),
    watch: Option<Watch>,
}

/// Returns the routes of this module.
pub(super) fn routes() -> Vec<Route> {
    vec![Route::new(follow, Need::Topic(Operation::Read))]
}

/// The records of a topic as they arrive: server-sent events `record`, `notice` and `end`. `Last-Event-ID` resumes.
#[utoipa::path(tag = "records", params(("name" = String, Path, description = "The topic's name"), Shared),
    responses((status = 200, description = "The events", content_type = "text/event-stream", body = String),
        (status = "default", description = "An error", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/tail")]
async fn follow(caller: Caller, name: Path<String>, request: HttpRequest) -> Result<HttpResponse, ApiError> {
    let mut query = Query::of(&request, &SHARED)?;
    query.cursor = last_event_id(&request).or(query.cursor);
    let topic = Topic::open(caller, &name)?;
    let cursor = query.cursor_in(&topic, None)?;
    stream(topic, request, query, cursor, None).await
}

pub(super) fn last_event_id(request: &HttpRequest) -> Option<String> {
    login::header(request, "last-event-id").filter(|id| !id.is_empty()).map(str::to_owned)
}

/// Returns the response of a tail or a watch, and starts the task that writes its events.
pub(super) async fn stream(
    topic: Topic,
    request: HttpRequest,
    query: Query,
    mut cursor: Cursor,
    watch: Option<Watch>,
) -> Result<HttpResponse, ApiError> {
    let mut response = HttpResponse::Ok();
    // The second header keeps nginx from collecting the events.
    response.content_type("text/event-stream").insert_header(("x-accel-buffering", "no"));
    // Nothing would ever be written for HEAD, so the tail would not notice that its client has gone.
    if request.extensions().contains::<Head>() {
        return Ok(response.finish());
    }
    let place = topic.caller.records.tails.take().await?;
    let (from, began) = (query.from.unwrap_or(Start::End), topic.caller.shared.clock.now().wall);
    let mut source = Source::new(topic, query.is_committed);
    source.begin(&mut cursor, query.cursor.is_none(), (from, Start::Beginning)).await?;
    // From now on, the next round is the next attempt.
    source.patience = Duration::ZERO;
    // The end of a partition that answers later would hide the records that have arrived meanwhile.
    let from = if from == Start::End { Start::Time(began) } else { from };
    let (filter, follows_topic) = (Arc::new(query.filter), query.partitions.is_empty());
    let tail = Tail { source, request, filter, cursor, from, follows_topic, told: Default::default(), watch };
    let (outlet, body) = Outlet::open();
    actix_rt::spawn(async move {
        tail.run(&outlet).await;
        drop(place);
    });
    Ok(response.streaming(body))
}

impl Tail {
    async fn run(mut self, outlet: &Outlet) {
        let (mut events, mut written, mut is_behind) = (String::new(), Instant::ZERO, true);
        // With an id from the start, a client that reconnects before the first record misses nothing.
        self.tell_position(&mut events);
        let (reason, message) = loop {
            let now = self.source.topic.now();
            if events.is_empty() && now.since(written) >= HEARTBEAT {
                self.tell_position(&mut events);
                events.push_str(":\n\n");
            }
            if !events.is_empty() {
                if !outlet.send(std::mem::take(&mut events).as_bytes()).await {
                    return;
                }
                written = now;
            }
            if !is_behind {
                let partitions = u32::try_from(self.cursor.unread.len()).unwrap_or(u32::MAX);
                tokio::time::sleep((PAUSE + PAUSE_PER_PARTITION * partitions).min(PAUSE_MAX)).await;
            }
            if let Some(ending) = self.ending().await {
                break ending;
            }
            match self.round(&mut events).await {
                Ok(stopped) => is_behind = stopped != Stopped::End,
                Err(error) => break ending_by(&error),
            }
        };
        self.tell_position(&mut events);
        let _infallible = write!(events, "event: end\ndata: {}\n\n", json!({"reason": reason, "message": message}));
        outlet.send(events.as_bytes()).await;
    }

    /// Returns the reason and the message of the last event, if the tail must end.
    async fn ending(&self) -> Option<(&'static str, String)> {
        let Topic { caller, name, .. } = &self.source.topic;
        if self.request.conn_data::<Rc<Connection>>().is_some_and(|connection| connection.is_closing.get()) {
            return Some(("stopping", "the broker stops; resume at any other".to_owned()));
        }
        if let Err(error) = login::confirm(caller, &self.request).await {
            return Some(ending_by(&error));
        }
        // Only `require` writes to the audit log, which needs no line for each round that is allowed.
        let is_allowed = caller.may(Operation::Read, ResourceType::Topic, name);
        let refusal = (!is_allowed).then(|| caller.require(Operation::Read, ResourceType::Topic, name).err())?;
        refusal.map(|error| ending_by(&error))
    }

    /// Appends the events for the records that are new.
    async fn round(&mut self, events: &mut String) -> Result<Stopped, ApiError> {
        let (source, mut unreachable) = (&self.source, Reasons::new());
        let known = self.cursor.unread.keys().next_back().map_or(0, |last| last + 1);
        let added = (known..source.topic.partitions()?).filter(|_| self.follows_topic);
        self.cursor.unread.extend(added.map(|partition| (partition, Some(0..0))));
        source.resolve(&mut self.cursor.unread, (self.from, Start::Beginning), &mut unreachable).await?;
        let next =
            |(partition, range): (&i32, &Option<std::ops::Range<Offset>>)| Some((*partition, range.as_ref()?.start));
        let next: BTreeMap<i32, Offset> = self.cursor.unread.iter().filter_map(next).collect();
        let ends = source.list(next.keys().copied().collect(), LATEST, &mut unreachable).await?;
        let new = ends.into_iter().filter_map(|(partition, (end, _))| Some((partition, *next.get(&partition)?..end)));
        let new: BTreeMap<_, _> = new.filter(|(_, range)| !range.is_empty()).collect();
        if new.is_empty() {
            self.tell_trouble(unreachable, &[], events);
            return Ok(Stopped::End);
        }
        let goal = Goal {
            filter: Arc::clone(&self.filter),
            order: Order::Oldest,
            as_changes: self.watch.is_some(),
            records: ROUND_RECORDS,
            answer_bytes: ANSWER_BYTES,
            read_bytes: READ_BYTES,
            deadline: source.topic.now().after(TIME),
        };
        let head = if goal.as_changes { "event: change\ndata: " } else { "event: record\ndata: " };
        let epoch = self.watch.as_ref().and_then(Watch::epoch);
        let mut found = scan(source, &new, goal).await?;
        if let Some(watch) = &self.watch {
            watch.confirm(&self.cursor, epoch, &mut found).await?;
        }
        unreachable.extend(found.unreachable);
        self.tell_trouble(unreachable, &found.skipped, events);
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
        Ok(found.stopped)
    }

    /// Appends an event with only an id, if the tail has moved on. A client remembers it, but shows nothing.
    fn tell_position(&mut self, events: &mut String) {
        let id = self.cursor.text();
        if id != self.told.0 {
            events.extend(["id: ", id.as_str(), "\n\n"]);
            self.told.0 = id;
        }
    }

    fn tell_trouble(&mut self, unreachable: Reasons, skipped: &[SkippedOffsets], events: &mut String) {
        if !unreachable.keys().eq(self.told.1.keys()) || !skipped.is_empty() {
            let notice = json!({"unreachable": UnreachablePartition::list(unreachable.clone()), "skipped": skipped});
            let _infallible = write!(events, "event: notice\ndata: {notice}\n\n");
            self.told.1 = unreachable;
        }
    }
}

fn ending_by(error: &ApiError) -> (&'static str, String) {
    let reason = match error.status_code() {
        StatusCode::UNAUTHORIZED => "login_ended",
        StatusCode::FORBIDDEN => "permission_ended",
        StatusCode::NOT_FOUND => "topic_deleted",
        StatusCode::GONE => "revision_gone",
        _ => "error",
    };
    (reason, error.message().to_owned())
}
