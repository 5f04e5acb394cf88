//! A `ShareFetch` or `ShareAcknowledge` from its session to its response.
//!
//! ```text
//! read at the last known positions -> call the coordinator -> records, an error, or nothing to fetch -> respond
//!        ^                                                 -> the positions have moved: read again
//!        +-- a log grows, or the coordinator has records   <- wait
//! ```
//!
//! Clients treat a coordinator's errors in these responses as fatal. So a failed call is repeated here, and a fetch
//! that never reaches the coordinator returns no records.
//!
//! While the coordinator is unreachable, the leader repeats its call every 100 ms. Acknowledgements fail after 10 s
//! with `COORDINATOR_NOT_AVAILABLE`, and may have taken effect. Repeating a call is safe (D11). Each lock stores the
//! number of the fetch response that is to carry its record. If the coordinator's answer is lost, the leader's next
//! call shows that this response was not sent, and the coordinator takes its locks back.

use std::task::Poll;
use std::time::Duration;

use millrace_cluster::calls::RoutedAnswer;
use millrace_coordinator::{PartitionExchange, Refusal, ShareAnswer, ShareCall, ShareOrigin, SharePosition};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant};

use super::apps::planned;
use super::offer::{MAX_DECOMPRESSED, Offers, ReadSettings, Wanted};
use super::part::Part;
use super::records;
use super::session::{self, Opened, Request, to_coordinator};
use crate::api::access::Resource;
use crate::api::{Context, Event, Progress, Step, Waiting};
use crate::call::Answer;
use crate::connection_state::{ShareSessionKey, SharedPartition};
use crate::fetch_session::NO_SESSION;
use crate::policy::Policy;
use crate::wire::{Frame, WireError};

/// The pause after a failed call.
const RETRY: Duration = Duration::from_millis(100);
/// How long acknowledgements are repeated. It covers the election of a coordinator, and is well below the clients'
/// request timeout.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait of a fetch whose member must acknowledge other records first. Clients send nothing else over the
/// connection while the fetch waits.
const WITHHELD_WAIT: Duration = Duration::from_millis(20);
/// How many calls a fetch may make after its wait has ended. A new leader needs two before it gets records.
const MAX_LATE_CALLS: u32 = 3;
/// How often records are loaded into the page cache for one call. The pages can be evicted before they are read.
const MAX_WARM_ROUNDS: u32 = 3;

/// The result of a request: its group id and the partitions of its response in order, or an error of the whole.
pub(in crate::api) type Outcome<'a> = Result<(&'a str, &'a [Part]), Refusal>;

type Respond = fn(&Context<'_>, Outcome<'_>) -> Result<Frame, WireError>;

/// Serves a request. `wanted` is `None` for a `ShareAcknowledge`.
pub(in crate::api) fn serve(
    cx: &mut Context<'_>,
    request: Request,
    wanted: Option<Wanted>,
    respond: Respond,
) -> Result<Step, WireError> {
    let Opened { key, origin, closes, parts } = match session::open(cx, request, wanted.is_some()) {
        Ok(opened) => opened,
        Err(refusal) => {
            let is_full = refusal.error == ErrorCode::ShareSessionLimitReached;
            return match wanted.filter(|wanted| is_full && cx.now.instant < wanted.deadline) {
                Some(wanted) => Ok(Step::Wait(Box::new(NoRoom { deadline: wanted.deadline, refusal, respond }))),
                None => respond(cx, Err(refusal)).map(Step::Reply),
            };
        }
    };
    if cx.connection.watches.session() != NO_SESSION {
        let cancelled = cx.connection.watches.assign(NO_SESSION);
        cx.out.cancelled.extend(cancelled);
    }
    cx.connection.watches.take_fired();
    let mut sharing = PendingShareRequest {
        reading: ReadSettings::of(&cx.image(), &key.0, cx.now),
        wanted: wanted.filter(|wanted| wanted.max_records > 0 && parts.iter().any(|part| part.fetches)),
        key,
        origin,
        parts,
        respond,
        closes,
        asks_all: true,
        expires_at: cx.now.instant.after(TIMEOUT),
        stage: Stage::Idle,
        wait: None,
        late_calls: 0,
        warm_rounds: 0,
    };
    Ok(Step::first(sharing.go_on(cx)?, sharing))
}

/// A fetch for whose session the broker has no room. Clients repeat such a fetch without a pause, so it is refused only
/// at the end of its wait, as in Kafka.
struct NoRoom {
    deadline: Instant,
    refusal: Refusal,
    respond: Respond,
}

impl Waiting for NoRoom {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        match event {
            Event::Expired => (self.respond)(cx, Err(self.refusal.clone())).map(Step::Reply).map(Poll::Ready),
            _ => Ok(Poll::Pending),
        }
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }
}

struct PendingShareRequest {
    key: ShareSessionKey,
    origin: ShareOrigin,
    parts: Vec<Part>,
    reading: ReadSettings,
    /// `None` if the request fetches nothing.
    wanted: Option<Wanted>,
    respond: Respond,
    closes: bool,
    /// Whether the next call must have all partitions, because the coordinator may have released records of any.
    asks_all: bool,
    /// Until when failed acknowledgements are repeated.
    expires_at: Instant,
    stage: Stage,
    /// The token of the call that waits at the coordinator with the current positions.
    wait: Option<u64>,
    late_calls: u32,
    warm_rounds: u32,
}

enum Stage {
    /// The fetch waits for records.
    Idle,
    /// This many jobs are loading records into the page cache.
    Warming(usize),
    /// The call with this token has the partitions with these indexes.
    Calling(u64, Vec<usize>),
    /// A call has failed, and the next one is due at this time.
    Paused(Instant),
}

impl PendingShareRequest {
    /// The end of the wait for records; `None` if it has passed, or if the request fetches nothing.
    fn waits_until(&self, now: Instant) -> Option<Instant> {
        self.wanted.map(|wanted| wanted.deadline).filter(|deadline| now < *deadline)
    }

    /// Whether the coordinator has yet to confirm acknowledgements, or the end of the session.
    fn is_unconfirmed(&self) -> bool {
        (self.closes && self.asks_all) || self.parts.iter().any(|part| !part.pending.is_empty())
    }

    /// Reads the partitions, then calls the coordinator, waits or responds.
    fn go_on(&mut self, cx: &mut Context<'_>) -> Progress {
        if let Err(refusal) = cx.confirm(Operation::Read, Resource::Group(&self.key.0)) {
            return (self.respond)(cx, Err(refusal.into())).map(Step::Reply).map(Poll::Ready);
        }
        let until = self.waits_until(cx.now.instant);
        let (mut exchanges, offers) = self.read(cx, until.is_some() || self.late_calls < MAX_LATE_CALLS);
        if let Some(offers) = offers {
            if !offers.cold.is_empty() && self.warm_rounds < MAX_WARM_ROUNDS {
                self.stage = Stage::Warming(offers.cold.len());
                self.warm_rounds += 1;
                for job in offers.cold {
                    _ = cx.warm(job);
                }
                return Ok(Poll::Pending);
            }
            let is_too_little = self.wanted.is_some_and(|wanted| offers.bytes < wanted.min_bytes) && !offers.has_more;
            if is_too_little && until.is_some() {
                for (_, exchange) in &mut exchanges {
                    exchange.offer = None;
                }
            }
        }
        exchanges.retain(|(_, one)| {
            self.asks_all || !one.acknowledgements.is_empty() || !one.epochs.is_empty() || one.offer.is_some()
        });
        if !exchanges.is_empty() {
            self.call(cx, exchanges);
            self.late_calls += u32::from(until.is_none());
            return Ok(Poll::Pending);
        }
        match until {
            Some(until) if !self.parts.iter().any(Part::has_result) => self.await_records(cx, until),
            _ => return self.finish(cx),
        }
        Ok(Poll::Pending)
    }

    /// Sends the entries of the partitions with these indexes to the coordinator.
    fn call(&mut self, cx: &mut Context<'_>, exchanges: Vec<(usize, PartitionExchange)>) {
        for (at, exchange) in &exchanges {
            self.parts[*at].sent(exchange);
        }
        let (indexes, partitions) = exchanges.into_iter().unzip();
        let (max_records, is_exact) = self.wanted.map_or((0, false), |wanted| (wanted.max_records, wanted.is_exact));
        let member = self.key.1.clone();
        let origin = Some(self.origin);
        let closes = self.closes;
        let call = ShareCall::Exchange { member, origin, max_records, is_exact, closes, partitions };
        self.stage = Stage::Calling(cx.call(to_coordinator(&self.key.0, &call)), indexes);
        self.wait = None;
        self.warm_rounds = 0;
    }

    /// Returns the index and the entry for a call of each partition that this broker leads, or whose acknowledgements
    /// it repeats. The entries have offers if the request fetches and `may_offer`.
    fn read(&mut self, cx: &mut Context<'_>, may_offer: bool) -> (Vec<(usize, PartitionExchange)>, Option<Offers>) {
        let image = cx.image();
        let mut offers =
            if may_offer { self.wanted.map(|wanted| Offers::new(&self.key.0, self.reading, &wanted)) } else { None };
        let mut exchanges = Vec::new();
        for (at, part) in self.parts.iter_mut().enumerate() {
            if !part.is_permitted(cx, &image) {
                continue;
            }
            let Some((view, mut exchange)) = part.survey(cx.directory, &image) else {
                exchanges.extend(part.unanswered.clone().map(|exchange| (at, exchange)));
                continue;
            };
            if part.fetches
                && let Some(offers) = &mut offers
            {
                let has_due_times = Policy::of_partition(&image, part.own).is_some_and(Policy::has_due_times);
                let now = has_due_times.then_some(cx.now.wall);
                offers.add(cx.tiers(&view), now, part, &mut exchange);
            }
            exchanges.push((at, exchange));
        }
        (exchanges, offers)
    }

    /// Watches the logs for new records, and asks the coordinator to report released ones.
    fn await_records(&mut self, cx: &mut Context<'_>, until: Instant) {
        self.stage = Stage::Idle;
        let readable = self.parts.iter().filter(|part| {
            part.fetches && part.error == ErrorCode::None && part.position != Some(SharePosition::Withheld)
        });
        for part in readable.clone().filter(|part| part.position != Some(SharePosition::Blocked)) {
            cx.watch(part.own, part.seen, None);
        }
        if self.wait.is_none() {
            let seen = readable.filter_map(|part| Some((part.own, part.position?))).collect();
            let member = self.key.1.clone();
            let broker = cx.settings.broker_id;
            let timeout = until.since(cx.now.instant);
            self.wait = Some(cx.call(to_coordinator(&self.key.0, &ShareCall::Wait { member, broker, timeout, seen })));
        }
    }

    fn exchanged(&mut self, cx: &mut Context<'_>, indexes: Vec<usize>, answer: ShareAnswer) -> Progress {
        self.asks_all = false;
        let mut budget = MAX_DECOMPRESSED;
        for (at, result) in indexes.into_iter().zip(answer.0) {
            if let Some(part) = self.parts.get_mut(at) {
                if let Some(plan) = &result.plan {
                    planned::note_room(cx, &self.key.0, part.own, plan);
                }
                part.exchanged(cx, result, &mut budget);
                if part.plan.is_none()
                    && let Some(size) = self.wanted.and_then(|wanted| wanted.batch_size)
                {
                    part.acquired = records::split(&part.records, &part.acquired, size);
                }
            }
        }
        let is_withheld = self.parts.iter().any(|part| {
            part.position == Some(SharePosition::Withheld) || part.plan.as_ref().is_some_and(|plan| plan.awaits_member)
        });
        if is_withheld && let Some(wanted) = &mut self.wanted {
            let wait = self.parts.iter().filter_map(|part| part.plan.as_ref()?.max_wait()).min();
            wanted.deadline = wanted.deadline.min(cx.now.instant.after(wait.unwrap_or(WITHHELD_WAIT)));
        }
        if self.wanted.is_none() || self.parts.iter().any(Part::has_result) { self.finish(cx) } else { self.go_on(cx) }
    }

    /// Pauses after a failed call, or responds if no time is left for another one.
    fn failed(&mut self, cx: &mut Context<'_>, error: ErrorCode) -> Progress {
        // A coordinator that cannot renew locks refuses such a call as invalid.
        let now = cx.now.instant;
        let is_gone = matches!(error, ErrorCode::GroupIdNotFound | ErrorCode::InvalidRequest);
        self.origin.is_repeat = true;
        if is_gone || now >= self.expires_at {
            let error = if is_gone { ErrorCode::InvalidRecordState } else { ErrorCode::CoordinatorNotAvailable };
            for part in &mut self.parts {
                part.fail_pending(error);
            }
            self.closes = false;
        }
        let next = match self.waits_until(now) {
            _ if self.is_unconfirmed() => now.after(RETRY),
            Some(until) if is_gone => until,
            Some(until) => until.min(now.after(RETRY)),
            None => return self.finish(cx),
        };
        self.stage = Stage::Paused(next);
        self.asks_all = true;
        Ok(Poll::Pending)
    }

    fn finish(&mut self, cx: &mut Context<'_>) -> Progress {
        for part in self.parts.iter_mut().filter(|part| part.store_fails && part.error == ErrorCode::None) {
            part.error = ErrorCode::KafkaStorageError;
        }
        if let Some(session) = cx.connection.share_sessions.get_mut(&self.key) {
            let acquired = self.parts.iter().flat_map(|part| &part.acquired);
            let count: u64 = acquired.map(|(offsets, _)| offsets.end().abs_diff(*offsets.start()) + 1).sum();
            if count > 0 {
                session.response = cx.out.token().max(session.response.saturating_add(1));
                session.held = session.held.saturating_add(count);
            } else if self.parts.iter().any(|part| part.acknowledged == ErrorCode::CoordinatorNotAvailable) {
                session.disown();
            }
            for part in self.parts.iter().filter(|part| part.fetches) {
                session.partitions.insert(
                    part.partition,
                    SharedPartition { position: part.position, plan: part.plan.clone(), error: part.error },
                );
            }
        }
        self.parts.retain(|part| {
            part.is_named || !part.acquired.is_empty() || (part.fetches && part.error != ErrorCode::None)
        });
        self.parts.sort_by_key(|part| part.partition);
        (self.respond)(cx, Ok((&self.key.0, &self.parts))).map(Step::Reply).map(Poll::Ready)
    }

    fn answered(&mut self, cx: &mut Context<'_>, token: u64, answer: Answer) -> Progress {
        match &mut self.stage {
            Stage::Calling(called, indexes) if *called == token => {
                let indexes = std::mem::take(indexes);
                match read_answer(answer) {
                    Ok(answer) if answer.0.len() == indexes.len() => self.exchanged(cx, indexes, answer),
                    other => self.failed(cx, other.err().unwrap_or(ErrorCode::UnknownServerError)),
                }
            }
            stage if self.wait == Some(token) => {
                let is_idle = matches!(stage, Stage::Idle);
                self.wait = None;
                self.asks_all = self.waits_until(cx.now.instant).is_some();
                match read_answer(answer) {
                    _ if !is_idle => Ok(Poll::Pending),
                    Ok(_) => self.go_on(cx),
                    Err(error) => self.failed(cx, error),
                }
            }
            _ => Ok(Poll::Pending),
        }
    }

    fn warmed(&mut self, cx: &mut Context<'_>) -> Progress {
        match &mut self.stage {
            Stage::Warming(1) => return self.go_on(cx),
            Stage::Warming(jobs) => *jobs -= 1,
            _ => {}
        }
        Ok(Poll::Pending)
    }
}

/// Reads the answer to a call.
fn read_answer(answer: Answer) -> Result<ShareAnswer, ErrorCode> {
    match answer.routed() {
        RoutedAnswer::Data(body) => ShareAnswer::decode(&body).map_err(|_| ErrorCode::UnknownServerError),
        RoutedAnswer::Failed(error) => Err(error),
        RoutedAnswer::Done | RoutedAnswer::TopicDeleted => Err(ErrorCode::UnknownServerError),
    }
}

impl Waiting for PendingShareRequest {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        let is_idle = matches!(self.stage, Stage::Idle);
        match event {
            Event::Answer { token, answer } => self.answered(cx, token, answer),
            Event::Advanced(partition) if is_idle && self.parts.iter().any(|part| part.own == partition) => {
                self.go_on(cx)
            }
            Event::Downloaded if is_idle => self.go_on(cx),
            Event::Warmed(_) => self.warmed(cx),
            Event::Expired => self.go_on(cx),
            _ => Ok(Poll::Pending),
        }
    }

    /// An exchange has no deadline here. Its answer may bring records that are locked for the member, and the call has
    /// a timeout of its own.
    fn deadline(&self) -> Instant {
        match self.stage {
            Stage::Idle => self.wanted.map_or(Instant::NEVER, |wanted| wanted.deadline),
            Stage::Paused(until) => until,
            Stage::Warming(_) | Stage::Calling(..) => Instant::NEVER,
        }
    }
}
