//! Sends the calls of all cores, and carries out the effects of calls that involve another broker.

use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::calls::{
    CALL_TIMEOUT, Calls, CallsEffect, CallsEvent, Destination, Route, RoutedAnswer, RoutedCall, route,
};
use millrace_cluster::sessions::SessionsEvent;
use millrace_coordinator::transaction::{AddPartitions, TransactionImport, TransactionRequest};
use millrace_coordinator::{BacklogQuery, GroupRequest, Import, ShareCall, ShareRequest};
use millrace_metadata::{CONSUMER_OFFSETS, Command, DeleteTopics};
use millrace_replica::{Caller, Core, PartitionOp, ReplyTo};
use millrace_tier::point::PointCall;
use millrace_types::{ErrorCode, Now, TopicPartition, TransactionFlow};

use super::message::reply;
use super::{Address, Host, Message, MetadataInput};
use crate::call::{Answer, Call};
use crate::hanging::lacks_marker;

/// Sends `call` to the core that handles it. The answer will go to `from`.
///
/// A routed call to a leader on this broker goes there directly, without a visit to the thread of the sessions.
pub fn send_call(now: Now, from: ReplyTo, call: Call, host: &mut impl Host) {
    let Call::Routed(call) = call else { return host.send(Message::call(from, call)) };
    // The producer writes to a partition in which its transaction from an earlier leader is still open. If that has
    // lost its marker, the coordinator refuses the write until an examination restores the marker (transactions T15).
    // So ask for one now, ahead of the periodic search.
    if let RoutedCall::Verify { producer, partition, inherited: Some(open), .. } = &call {
        let at = TopicPartition::new(open.first.topic, *partition);
        host.send(Message::Metadata(MetadataInput::ExamineTransaction(at, producer.id)));
    }
    let context = host.context();
    let answer = match route(&context.front.directory, &call) {
        Route::To(broker, destination) if broker == context.me.key.broker => {
            return deliver(now, from, destination, call, host);
        }
        Route::To(..) | Route::UnknownPartition if context.has_peers => {
            return host.send(Message::call(from, Call::Routed(call)));
        }
        // A standalone broker decides all metadata itself, so its metadata cannot be behind.
        Route::UnknownPartition => RoutedAnswer::TopicDeleted,
        Route::To(..) | Route::Unavailable => call.without_receiver(),
    };
    reply(from, Answer::Routed(answer), host);
}

/// Passes a routed call to the replica or the coordinator on this broker.
fn deliver(now: Now, from: ReplyTo, destination: Destination, call: RoutedCall, host: &mut impl Host) {
    let number = destination.partition.partition;
    // If the partition has lost the producer's previous marker, this one would also decide the earlier transaction,
    // perhaps with the wrong outcome. So the coordinator must retry until an examination has restored the lost marker.
    if let RoutedCall::WriteMarker { marker, after: Some(previous), .. } = &call {
        let view = host.context().front.directory.partition(&destination.partition);
        if view.is_some_and(|view| lacks_marker(&view, marker.producer.id, previous)) {
            host.send(Message::Metadata(MetadataInput::ExamineTransaction(destination.partition, marker.producer.id)));
            return reply(from, Answer::Routed(ErrorCode::ConcurrentTransactions.into()), host);
        }
    }
    let call = match call {
        // A group coordinator must see every marker of its partition, so it appends them itself.
        RoutedCall::WriteMarker { topic, marker, .. } if &*topic == CONSUMER_OFFSETS => {
            Call::Group(number, GroupRequest::WriteMarker(marker, None))
        }
        RoutedCall::WriteMarker { marker, .. } => {
            let deadline = now.instant.after(CALL_TIMEOUT);
            Call::Partition(destination.partition, PartitionOp::WriteMarker { marker, token: None, deadline })
        }
        RoutedCall::Verify { transactional_id: id, producer, flow, topic, partition, inherited } => {
            let request = AddPartitions { id, producer, partitions: vec![(topic, partition)], flow, connection: None };
            let request = match (inherited, flow) {
                (Some(open), _) => TransactionRequest::Continue(request, open),
                (None, TransactionFlow::V1) => TransactionRequest::Verify(request),
                (None, TransactionFlow::V2) => TransactionRequest::Add(request),
            };
            Call::Transaction(number, request)
        }
        RoutedCall::Share { group, body } => match share_request(group, &body) {
            Some(request) => Call::Group(number, GroupRequest::Share(request)),
            None => return reply(from, Answer::Gone(ErrorCode::InvalidRequest), host),
        },
        RoutedCall::Import { group, body } => match Import::decode(&body) {
            Ok(import) => Call::Group(number, GroupRequest::Import(group, import)),
            Err(_) => return reply(from, Answer::Gone(ErrorCode::InvalidRequest), host),
        },
        RoutedCall::ImportTransactions(_, body) => match TransactionImport::decode(&body) {
            Some(import) => Call::Transaction(number, TransactionRequest::Import(import)),
            None => return reply(from, Answer::Gone(ErrorCode::InvalidRequest), host),
        },
        RoutedCall::ListImports { epoch, .. } => Call::Group(number, GroupRequest::ListImports(epoch)),
        RoutedCall::Fence { epoch, is_forced, .. } => Call::Group(number, GroupRequest::Fence { epoch, is_forced }),
        RoutedCall::HighWatermark(partition) => {
            // A new leader's high watermark may be below that of its predecessor.
            let view = host.context().front.directory.partition(&partition);
            let view = view.filter(|view| view.leader_epoch().is_some() && view.reports_latest());
            // Release 0.1.3 sends and reads only the first offset.
            let offsets = view.map(|view| [view.log.high_watermark(), view.log.log_start()]);
            let found = offsets.map(|it| RoutedAnswer::Data(it.map(i64::to_be_bytes).concat().into()));
            return reply(from, Answer::Routed(found.unwrap_or_else(|| call.without_receiver())), host);
        }
        RoutedCall::Point(partition, body) => match PointCall::decode(&body) {
            Some(PointCall::Pause(millis)) => {
                Call::Transaction(number, TransactionRequest::Pause(Duration::from_millis(millis.into())))
            }
            Some(PointCall::Measure) => Call::Partition(partition, PartitionOp::Measure),
            Some(PointCall::Confirm) => Call::Partition(partition, PartitionOp::Confirm),
            Some(PointCall::Hold((stamp, millis))) => {
                Call::Partition(partition, PartitionOp::Hold { stamp, limit: Duration::from_millis(millis.into()) })
            }
            Some(PointCall::Cut(stamp)) => Call::Partition(partition, PartitionOp::Cut(stamp)),
            Some(PointCall::Anchor(want)) => Call::Partition(partition, PartitionOp::Anchor(want)),
            None => return reply(from, Answer::Gone(ErrorCode::InvalidRequest), host),
        },
        RoutedCall::DeadLetters(at, body) => return super::apps::dead_letters::serve(now, from, at, &body, host),
        RoutedCall::FindTransaction { producer_id: producer, topic, partition, inherited, .. } => {
            Call::Transaction(number, TransactionRequest::Find { producer, partition: (topic, partition), inherited })
        }
    };
    host.send(Message::call(from, call));
}

fn share_request(group: Arc<str>, body: &[u8]) -> Option<ShareRequest> {
    Some(match ShareCall::decode(body) {
        Ok(call) => ShareRequest::Call(group, call),
        Err(_) => ShareRequest::Backlog(group, Box::new(BacklogQuery::decode(body).ok()?)),
    })
}

/// Runs the core of the calls between brokers, on the thread of the sessions.
#[derive(Debug)]
pub(super) struct HostedCalls {
    /// `None` until the first event, because creating the core needs the host's context.
    core: Option<Calls>,
}

impl HostedCalls {
    pub(super) const fn new() -> Self {
        Self { core: None }
    }

    pub(super) fn pending(&self) -> usize {
        self.core.as_ref().map_or(0, Calls::pending)
    }

    /// Passes an event to the core and carries out its effects.
    pub(super) fn step(&mut self, now: Now, event: CallsEvent, host: &mut impl Host) {
        let core = self.core.get_or_insert_with(|| {
            let context = host.context();
            Calls::new(context.me.key.broker, Arc::clone(&context.front.directory))
        });
        let mut effects = Vec::new();
        core.step(now, event, &mut effects);
        let from = |token| ReplyTo { caller: Caller::Calls, token };
        for effect in effects {
            match effect {
                CallsEffect::Send { to, message } => {
                    host.send(Message::Sessions(SessionsEvent::SendToSubsystem { to, message }));
                }
                CallsEffect::Deliver { token, destination, call } => deliver(now, from(token), destination, call, host),
                CallsEffect::RefreshMetadata { token } => {
                    // A command that changes nothing is answered only after a majority has confirmed the metadata.
                    let nothing = Command::DeleteTopics(DeleteTopics::default());
                    host.send(Message::call(from(token), Call::Metadata(nothing)));
                }
                CallsEffect::Answer { to, answer } => reply(to, Answer::Routed(answer), host),
                CallsEffect::Timer(at) => host.set_timer(Address::Calls, at),
            }
        }
    }
}
