//! The connections, the clock and the random generator of a drill.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::{Decodable, Request, StrBytes};
use millrace_client::core::{ConnectionId, NetOutput};
use millrace_support::SeededRng;
use millrace_types::{ErrorCode, Instant, Now};

use crate::accounts::{ADMIN, WORKER};
use crate::broker::Clock;
use crate::options::Options;
use crate::workload::raw::{Raw, Reply};
use crate::workload::security::requests::text;
use crate::workload::wire::{Wire, interleaved};

/// The reason why a story ends early.
#[derive(Debug)]
pub(super) enum Stop {
    /// A fault has left the outcome of a request open, or has moved a coordinator or a leader.
    Disturbed,
    /// An answer violates the named invariant.
    Violated(&'static str, String),
}

/// Ends the story unless `code` is that of success.
pub(super) const fn succeeded(code: i16) -> Result<(), Stop> {
    if code == 0 { Ok(()) } else { Err(Stop::Disturbed) }
}

/// Whether `code` is one of `errors`.
pub(super) fn is_among(code: i16, errors: &[ErrorCode]) -> bool {
    errors.contains(&ErrorCode::from_code(code))
}

/// Returns the only item of a list in a response.
pub(super) fn only<T>(items: Vec<T>) -> Result<T, Stop> {
    items.into_iter().next().ok_or(Stop::Disturbed)
}

/// One of the two connections of a drill.
#[derive(Debug, Clone, Copy)]
pub(super) enum Line {
    /// Goes to a group's coordinator or to a partition's leader.
    Main,
    /// Goes to a transaction's coordinator. In a run with logins, it belongs to the administrator.
    Side,
}

#[derive(Debug)]
struct State {
    name: &'static str,
    round: u64,
    pause_ms: u64,
    lines: [Raw; 2],
    /// The number of the connection that has answered first since each line was moved.
    pinned: [Option<u64>; 2],
    now: Now,
    wake: Instant,
    has_asked: bool,
    rng: SeededRng,
}

/// A handle that a drill shares with its story.
#[derive(Debug, Clone)]
pub(super) struct Desk {
    pub(super) options: Rc<Options>,
    state: Rc<RefCell<State>>,
}

impl Desk {
    pub(super) fn new(name: &'static str, pause_ms: u64, options: &Options, rng: SeededRng) -> Self {
        let lines = [WORKER, ADMIN].map(|account| Raw::of(account, options));
        let now = Clock::default().now(0);
        let wake = Instant::NEVER;
        let state = State { name, round: 0, pause_ms, lines, pinned: [None; 2], now, wake, has_asked: false, rng };
        Self { options: Rc::new(options.clone()), state: Rc::new(RefCell::new(state)) }
    }

    /// Pauses, and takes a new name.
    pub(super) async fn begin(&self) {
        let pause_ms = self.state.borrow().pause_ms;
        self.sleep(1 + self.below(pause_ms)).await;
        let mut state = self.state.borrow_mut();
        state.round += 1;
        state.pinned = [None; 2];
    }

    /// Ends the wait of a story that is dropped.
    pub(super) fn close(&self) {
        self.state.borrow_mut().wake = Instant::NEVER;
    }

    /// The name of the story's group, topic or transactional id. Late requests of earlier stories have other names.
    /// A client that lasts for the whole run never calls [`Self::begin`], and keeps the plain name.
    pub(super) fn name(&self) -> StrBytes {
        let state = self.state.borrow();
        match state.round {
            0 => text(state.name),
            round => StrBytes::from_string(format!("{}-{round}", state.name)),
        }
    }

    pub(super) fn now(&self) -> Now {
        self.state.borrow().now
    }

    pub(super) fn wake(&self) -> Instant {
        self.state.borrow().wake
    }

    pub(super) fn take_has_asked(&self) -> bool {
        std::mem::take(&mut self.state.borrow_mut().has_asked)
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        self.state.borrow_mut().rng.below(bound)
    }

    pub(super) async fn sleep(&self, millis: u64) {
        let until = self.now().instant.after(Duration::from_millis(millis));
        self.state.borrow_mut().wake = until;
        poll_fn(|_| if self.now().instant < until { Poll::Pending } else { Poll::Ready(()) }).await;
        self.close();
    }

    /// Sends `request` at once, and returns the future of its response. The caller must await it.
    ///
    /// All responses since the line was last moved come from one connection. A story therefore never compares the
    /// answers of a coordinator with those of its cut-off predecessor.
    pub(super) fn ask<R: Request>(
        &self,
        line: Line,
        version: i16,
        request: &R,
    ) -> impl Future<Output = Result<R::Response, Stop>> + use<R> {
        let shared = Rc::clone(&self.state);
        let at = line as usize;
        let state = &mut *self.state.borrow_mut();
        state.lines[at].ask(state.now, version, request);
        state.has_asked = true;
        poll_fn(move |_| {
            let state = &mut *shared.borrow_mut();
            let Some(reply) = state.lines[at].reply() else { return Poll::Pending };
            let connection = state.lines[at].connections();
            Poll::Ready(match reply {
                Reply::Body(mut body) if *state.pinned[at].get_or_insert(connection) == connection => {
                    R::Response::decode(&mut body, version)
                        .map_err(|error| Stop::Violated("simulator", error.to_string()))
                }
                _ => Err(Stop::Disturbed),
            })
        })
    }

    /// Lets `line` go to the broker `node`.
    pub(super) fn move_to(&self, line: Line, node: i32) -> Result<(), Stop> {
        let state = &mut *self.state.borrow_mut();
        let index = u64::try_from(node - 1).map_err(|_| Stop::Disturbed)?;
        let raw = &mut state.lines[line as usize];
        if !raw.is_connected() || raw.broker() != index {
            raw.move_to(index);
        }
        state.pinned[line as usize] = None;
        Ok(())
    }

    /// Moves `line` to the coordinator of [`Self::name`]: as a group for the main line, else as a transactional id.
    pub(super) async fn find_coordinator(&self, line: Line) -> Result<(), Stop> {
        self.state.borrow_mut().pinned[line as usize] = None;
        let request = FindCoordinatorRequest::default().with_key(self.name()).with_key_type(line as i8);
        let found = self.ask(line, 3, &request).await?;
        succeeded(found.error_code)?;
        self.move_to(line, found.node_id.0)
    }

    /// Returns the metadata of `topic`, as the broker of the main line has it.
    pub(super) async fn describe(&self, topic: &str) -> Result<MetadataResponseTopic, Stop> {
        let topics = vec![MetadataRequestTopic::default().with_name(Some(TopicName(text(topic))))];
        let request = MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false);
        only(self.ask(Line::Main, 12, &request).await?.topics)
    }

    fn with_line(&self, ConnectionId(id): ConnectionId, act: impl FnOnce(&mut Raw, ConnectionId)) {
        act(&mut self.state.borrow_mut().lines[usize::from(id % 2 == 1)], ConnectionId(id / 2));
    }
}

impl Wire for Desk {
    fn opened(&mut self, now: Now, connection: ConnectionId) {
        self.with_line(connection, |raw, connection| raw.opened(now, connection));
    }

    fn frame(&mut self, now: Now, connection: ConnectionId, frame: Bytes) {
        self.with_line(connection, |raw, connection| raw.frame(now, connection, frame));
    }

    fn closed(&mut self, now: Now, connection: ConnectionId) {
        self.with_line(connection, |raw, connection| raw.closed(now, connection));
    }

    fn advance(&mut self, now: Now) {
        let state = &mut *self.state.borrow_mut();
        state.now = now;
        state.lines.iter_mut().for_each(|raw| raw.advance(now));
    }

    fn deadline(&self, now: Now) -> Instant {
        self.state.borrow().lines.iter().map(|raw| raw.deadline(now)).fold(Instant::NEVER, Instant::min)
    }

    fn output(&mut self) -> Option<NetOutput> {
        self.state.borrow_mut().lines.iter_mut().zip(0..).find_map(|(raw, side)| Some(interleaved(raw.output()?, side)))
    }
}
