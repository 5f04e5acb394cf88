//! Takes the questions of leaders to the coordinators of queues, and the answers back. It runs beside the metadata
//! core, because a partition as the caller would enlarge the address of every call.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::{Backlog, BacklogQuery};
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_replica::apps::{AppAnswer, QueueQuestion, UnfinishedJobs};
use millrace_replica::{Caller, ReplicaEvent, ReplyTo};
use millrace_types::{Now, Offset, TopicPartition};

use crate::call::Call;
use crate::host::calls::send_call;
use crate::host::{Host, Message};

/// The most calls that are remembered. The leader of an older one gets no answer, and asks again.
const MAX_OPEN: usize = 16_384;

/// The calls without an answer.
#[derive(Debug, Default)]
pub(super) struct QueueCalls {
    open: BTreeMap<u64, (TopicPartition, Box<QueueQuestion>)>,
    last_token: u64,
}

impl QueueCalls {
    pub(super) fn ask(&mut self, now: Now, at: TopicPartition, question: Box<QueueQuestion>, host: &mut impl Host) {
        let front = Arc::clone(&host.context().front);
        let Some(view) = front.directory.partition(&at) else { return };
        let claim = front.apps.delays.unread.lock().claim(&(at, Arc::clone(&question.queue)), now.wall);
        if claim.is_some()
            || front.apps.delays.unread.lock().is_full(at, std::slice::from_ref(&question.queue), now.wall)
        {
            // A claim expires, and refused producers wake no leader. So it goes on asking.
            view.needs_delay_room.store(true, Ordering::Relaxed);
        }
        if let Some(start) = evident_start(&front.directory.image(), at, &question.queue) {
            let jobs = UnfinishedJobs { start, next: start, between: 0 };
            let event = ReplicaEvent::Answered(AppAnswer::Queue(question, Some(jobs)));
            return host.send(Message::Replica(at, event));
        }
        // The log may be that of a later epoch by now. The replica then ignores the answer.
        let epochs = view.last_epochs(question.epoch);
        let nonces = view.nonces().to_vec();
        let query = BacklogQuery {
            partition: at,
            leader_epoch: question.epoch,
            process: front.process,
            epochs,
            nonces,
            unread: claim.unwrap_or_default(),
        };
        let call = RoutedCall::Share { group: Arc::clone(&question.queue), body: query.encode() };
        self.last_token += 1;
        self.open.insert(self.last_token, (at, question));
        if self.open.len() > MAX_OPEN {
            self.open.pop_first();
        }
        send_call(now, ReplyTo { caller: Caller::Queues, token: self.last_token }, Call::Routed(call), host);
    }

    pub(super) fn answered(&mut self, token: u64, answer: &RoutedAnswer, host: &mut impl Host) {
        let Some((at, question)) = self.open.remove(&token) else { return };
        let backlog = if let RoutedAnswer::Data(body) = answer { Backlog::decode(body).ok() } else { None };
        let front = Arc::clone(&host.context().front);
        if let Some((backlog, view)) = backlog.zip(front.directory.partition(&at)) {
            front.apps.delays.unread.lock().answered(&(at, Arc::clone(&question.queue)), &backlog, view.log.log_end());
        }
        let jobs = backlog.map(|Backlog { start, next, between, .. }| UnfinishedJobs { start, next, between });
        host.send(Message::Replica(at, ReplicaEvent::Answered(AppAnswer::Queue(question, jobs))));
    }
}

/// The offset below which `queue` needs no records, if the metadata tell it.
fn evident_start(image: &Image, at: TopicPartition, queue: &str) -> Option<Offset> {
    if image.is_queue(queue) {
        return image.topic(CONSUMER_OFFSETS).is_none().then_some(0);
    }
    // A name without a queue pins nothing, but a restore brings a topic back before its queues.
    let tiering = image.tiering();
    let may_return = tiering.is_restoring || image.topic_by_id(at.topic).is_none_or(|it| tiering.awaits_offsets(it));
    Some(if may_return { 0 } else { Offset::MAX })
}
