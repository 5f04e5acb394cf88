//! Tracks the routed calls that involve another broker, and answers each of them exactly once.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use millrace_metadata::membership::Feature;
use millrace_mutation::mutation;
use millrace_replica::{Core, ReplyTo};
use millrace_types::{BrokerId, ErrorCode, Instant, Now};

use super::codec::Message;
use super::{CALL_TIMEOUT, CallsEffect, CallsEvent, Destination, Route, RoutedAnswer, RoutedCall, route};
use crate::directory::Directory;

/// The most calls that wait for an answer. Further calls fail with `REQUEST_TIMED_OUT`.
pub const MAX_CALLS: usize = 65_536;

/// The longest transactional id in bytes. The key of a record in `__transaction_state` cannot hold a longer one.
const MAX_TRANSACTIONAL_ID: usize = i16::MAX as usize;

/// The calls that this broker has sent to other brokers or received from them.
#[derive(Debug)]
pub struct Calls {
    me: BrokerId,
    directory: Arc<Directory>,
    /// The unanswered calls by token. Tokens ascend and all calls have one timeout, so the first call expires first.
    pending: BTreeMap<u64, Pending>,
    next_token: u64,
    /// The time of the pending `Timer` effect.
    timer: Instant,
}

#[derive(Debug)]
struct Pending {
    deadline: Instant,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// A local caller waits for the answer of `broker`, which may be this broker.
    Sent { from: ReplyTo, broker: BrokerId },
    /// A local caller's marker names an unknown partition, and waits for the latest metadata.
    Refreshing { from: ReplyTo, call: Box<RoutedCall> },
    /// Another broker waits for a replica or a coordinator of this broker. `token` was chosen by that broker. With
    /// `hides_data` it may run an earlier release, which would take a marker's result for a failure.
    Serving { broker: BrokerId, token: u64, hides_data: bool },
}

impl Calls {
    /// Creates the core of the broker `me`.
    #[must_use]
    pub const fn new(me: BrokerId, directory: Arc<Directory>) -> Self {
        Self { me, directory, pending: BTreeMap::new(), next_token: 0, timer: Instant::NEVER }
    }

    /// The number of calls that wait for an answer.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Registers a call and returns its token, or fails the call if too many are waiting.
    fn admit(&mut self, now: Instant, stage: Stage, out: &mut Vec<CallsEffect>) -> Option<u64> {
        if self.pending.len() >= MAX_CALLS {
            finish(stage, RoutedAnswer::Failed(ErrorCode::RequestTimedOut), out);
            return None;
        }
        self.next_token += 1;
        self.pending.insert(self.next_token, Pending { deadline: now.after(CALL_TIMEOUT), stage });
        Some(self.next_token)
    }

    /// Sends a local caller's call on its way. `is_refreshed` says that the metadata was refreshed for this call.
    fn start(&mut self, now: Instant, from: ReplyTo, call: RoutedCall, is_refreshed: bool, out: &mut Vec<CallsEffect>) {
        if matches!(&call, RoutedCall::Verify { transactional_id: id, .. } if id.len() > MAX_TRANSACTIONAL_ID) {
            return out.push(CallsEffect::Answer { to: from, answer: ErrorCode::InvalidProducerIdMapping.into() });
        }
        match route(&self.directory, &call) {
            Route::To(broker, destination) => {
                let Some(token) = self.admit(now, Stage::Sent { from, broker }, out) else { return };
                out.push(if broker == self.me {
                    CallsEffect::Deliver { token, destination, call }
                } else {
                    CallsEffect::Send { to: broker, message: Message::Call { token, destination, call }.encode() }
                });
            }
            Route::Unavailable => out.push(CallsEffect::Answer { to: from, answer: call.without_receiver() }),
            Route::UnknownPartition if is_deleted(is_refreshed) => {
                out.push(CallsEffect::Answer { to: from, answer: RoutedAnswer::TopicDeleted });
            }
            Route::UnknownPartition => {
                let token = self.admit(now, Stage::Refreshing { from, call: Box::new(call) }, out);
                out.extend(token.map(|token| CallsEffect::RefreshMetadata { token }));
            }
        }
    }

    /// Handles the answer of a replica, a coordinator or the metadata core of this broker.
    fn answered(&mut self, now: Instant, token: u64, answer: RoutedAnswer, out: &mut Vec<CallsEffect>) {
        match self.pending.remove(&token).map(|pending| pending.stage) {
            Some(Stage::Refreshing { from, call }) if answer == RoutedAnswer::Done => {
                self.start(now, from, *call, true, out);
            }
            Some(stage) => finish(stage, answer, out),
            None => {}
        }
    }

    fn received(&mut self, now: Instant, from: BrokerId, body: Bytes, out: &mut Vec<CallsEffect>) {
        match Message::decode(body) {
            Ok(Message::Call { token, destination, call }) => {
                let hides_data = matches!(call, RoutedCall::WriteMarker { .. })
                    && !self.directory.image().membership().supports(Feature::MarkerHistory);
                let stage = Stage::Serving { broker: from, token, hides_data };
                if !leads(&self.directory, destination) {
                    return finish(stage, call.without_receiver(), out);
                }
                let token = self.admit(now, stage, out);
                out.extend(token.map(|token| CallsEffect::Deliver { token, destination, call }));
            }
            Ok(Message::Answer { token, error }) if self.was_sent_to(token, from) => {
                self.answered(now, token, error.into(), out);
            }
            Ok(Message::Data { token, body }) if self.was_sent_to(token, from) => {
                self.answered(now, token, RoutedAnswer::Data(body), out);
            }
            Ok(Message::Answer { .. } | Message::Data { .. }) => {}
            Err(error) => tracing::warn!(broker = %from, %error, "dropped a routed call that cannot be decoded"),
        }
    }

    /// Whether the call `token` waits for an answer of the broker `to`.
    fn was_sent_to(&self, token: u64, to: BrokerId) -> bool {
        let stage = self.pending.get(&token).map(|pending| &pending.stage);
        matches!(stage, Some(Stage::Sent { broker, .. }) if *broker == to)
    }

    /// Fails the calls to `ended`, and forgets the calls from it.
    fn session_ended(&mut self, ended: BrokerId, out: &mut Vec<CallsEffect>) {
        let is_affected = |_: &u64, pending: &mut Pending| match pending.stage {
            Stage::Sent { broker, .. } => broker == ended,
            Stage::Serving { broker, .. } => ends_with_session(broker, ended),
            Stage::Refreshing { .. } => false,
        };
        for (_, pending) in self.pending.extract_if(.., is_affected) {
            if let Stage::Sent { from, .. } = pending.stage {
                out.push(CallsEffect::Answer { to: from, answer: ErrorCode::NetworkException.into() });
            }
        }
    }

    fn expire(&mut self, now: Instant, out: &mut Vec<CallsEffect>) {
        self.timer = Instant::NEVER;
        while let Some(first) = self.pending.first_entry().filter(|first| first.get().deadline <= now) {
            finish(first.remove().stage, ErrorCode::RequestTimedOut.into(), out);
        }
    }
}

/// Sends `answer` to the caller, which is a core of this broker or another broker.
fn finish(stage: Stage, answer: RoutedAnswer, out: &mut Vec<CallsEffect>) {
    out.push(match stage {
        Stage::Sent { from, .. } | Stage::Refreshing { from, .. } => CallsEffect::Answer { to: from, answer },
        Stage::Serving { broker, token, hides_data } => {
            let message = match answer {
                RoutedAnswer::Done => Message::Answer { token, error: ErrorCode::None },
                RoutedAnswer::Data(_) if hides_data => Message::Answer { token, error: ErrorCode::None },
                RoutedAnswer::Data(body) => Message::Data { token, body },
                // Only the caller's own broker decides that a topic is deleted.
                RoutedAnswer::TopicDeleted => Message::Answer { token, error: ErrorCode::UnknownTopicOrPartition },
                RoutedAnswer::Failed(error) => Message::Answer { token, error },
            };
            CallsEffect::Send { to: broker, message: message.encode() }
        }
    });
}

/// Whether a partition that is missing in this broker's metadata counts as deleted (transactions T3).
///
/// A broker whose metadata is behind also misses new topics. If it skipped their markers, consumers with
/// `read_committed` would stop at the open transaction forever.
#[mutation(DeletedWithoutRefresh => true)]
fn is_deleted(is_refreshed: bool) -> bool {
    is_refreshed
}

/// Whether this broker leads the partition in the epoch that a received call names (transactions T4).
///
/// A call for another epoch was delayed across an election, and its sender has probably given up on it. Such a marker
/// could end the producer's next transaction.
#[mutation(CallOfAnyEpoch => true)]
fn leads(directory: &Directory, destination: Destination) -> bool {
    directory.partition(&destination.partition).and_then(|view| view.leader_epoch()) == Some(destination.leader_epoch)
}

/// Whether a call from `caller` is forgotten when the session with `ended` ends.
///
/// A restarted broker uses the same tokens again. It would take a late answer for the answer to one of its new calls.
#[mutation(AnswerInNextSession => false)]
fn ends_with_session(caller: BrokerId, ended: BrokerId) -> bool {
    caller == ended
}

impl Core for Calls {
    type Event = CallsEvent;
    type Effect = CallsEffect;

    fn step(&mut self, now: Now, event: CallsEvent, out: &mut Vec<CallsEffect>) {
        let now = now.instant;
        match event {
            CallsEvent::Call { from, call } => self.start(now, from, *call, false, out),
            CallsEvent::Answer { token, answer } => self.answered(now, token, answer, out),
            CallsEvent::Subsystem { from, body } => self.received(now, from, body, out),
            CallsEvent::SessionEnded(broker) => self.session_ended(broker, out),
            CallsEvent::Timer => self.expire(now, out),
        }
        let deadline = self.pending.first_key_value().map_or(Instant::NEVER, |(_, first)| first.deadline);
        if deadline < self.timer {
            self.timer = deadline;
            out.push(CallsEffect::Timer(deadline));
        }
    }
}
