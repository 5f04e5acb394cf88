//! The actor that runs a replica or a witness (a voter that stores no records), and reports its metrics.

use std::rc::Rc;

use millrace_node::host::{HostedPartition, Message, Undeliverable};
use millrace_raft::Counters;
use millrace_replica::{PartitionOp, ReplicaEvent};
use millrace_types::Now;

use super::arbiter::{ArbiterHost, ArbiterState};
use super::mailbox::Mailbox;
use super::turn::{self, Behaviour, TurnOutcome};
use crate::recovery_log::Recovery;

/// An append of this many bytes is bulk work.
const BULK_BYTES: usize = 128 << 10;

/// The most appends of one step.
const MAX_GATHERED: usize = 8;

/// Joins an append with those that wait right behind it, as long as they are no bulk work together. One with conditions
/// needs a step of its own.
fn gather(first: ReplicaEvent, mailbox: &Mailbox<ReplicaEvent>) -> ReplicaEvent {
    let size = |event: &ReplicaEvent| match event {
        ReplicaEvent::Call { op: PartitionOp::Produce { batches, .. }, .. } if batches.keyed().is_none() => {
            batches.size()
        }
        _ => BULK_BYTES,
    };
    let has_room = |bytes: usize| mailbox.is_next(|event| bytes + size(event) < BULK_BYTES);
    let mut bytes = size(&first);
    if !has_room(bytes) {
        return first;
    }
    let mut calls = Vec::with_capacity(MAX_GATHERED.min(mailbox.len() + 1));
    let mut next = Some(first);
    while let Some(ReplicaEvent::Call { from, op }) = next {
        calls.push((from, op));
        next = if calls.len() < MAX_GATHERED && has_room(bytes) { mailbox.pop() } else { None };
        bytes += next.as_ref().map_or(0, size);
    }
    ReplicaEvent::Calls(calls)
}

/// Starts the actor on the calling thread's arbiter.
pub(super) fn start(local: &Rc<ArbiterState>, hosted: HostedPartition) {
    let mailbox = Rc::new(Mailbox::new(local.replica_timers.slot(), || ReplicaEvent::Timer));
    local.replicas.borrow_mut().insert(hosted.partition(), Rc::clone(&mailbox));
    if hosted.view().is_none() {
        local.shared.meters.witnesses.increment(1);
    }
    let counters = Counters::default();
    let disk = (false, false);
    turn::start(
        PartitionActor { hosted, mailbox: Rc::clone(&mailbox), counters, disk, has_known_leader: false },
        mailbox,
        local,
    );
}

struct PartitionActor {
    hosted: HostedPartition,
    mailbox: Rc<Mailbox<ReplicaEvent>>,
    /// The consensus counters as last reported to the metrics.
    counters: Counters,
    /// The last reported state of the replica's disk: whether it hangs, and whether it is full.
    disk: (bool, bool),
    /// Whether the replica has known a leader since its start.
    has_known_leader: bool,
}

impl PartitionActor {
    /// Updates the metrics and writes log lines when the replica's consensus state or disk health has changed.
    fn report(&mut self, local: &ArbiterState) {
        let shared = &local.shared;
        let consensus = self.hosted.consensus();
        let Some(view) = self.hosted.view() else { return };
        let before = std::mem::replace(&mut self.counters, consensus.counters());
        if before != self.counters {
            let image = shared.node.directory.image();
            let name = image.topic_by_id(view.partition.topic).map_or("", |topic| &*topic.name);
            let now = shared.clock.instant();
            let status = consensus.status();
            let partition = view.partition;
            shared.replication.tell(now, name, partition, &before, &self.counters, &status);
            if self.counters.unclean_recoveries > before.unclean_recoveries
                && let Some((high_watermark, end)) = self.counters.recovered
            {
                let is_first = !self.has_known_leader;
                let recovery = Recovery { at: now, partition, epoch: status.epoch, high_watermark, end, is_first };
                shared.replication.recoveries.note(&image, recovery);
            }
        }
        self.has_known_leader = self.has_known_leader || view.leader().is_some();
        let disk = if self.hosted.is_stopped() { (false, false) } else { (view.is_hung(), view.is_full()) };
        shared.arbiters.watchdog.replica(std::mem::replace(&mut self.disk, disk), disk);
    }
}

impl Behaviour for PartitionActor {
    type Event = ReplicaEvent;

    const IS_IN_RUN_QUEUE: bool = true;

    fn is_bulk(event: &ReplicaEvent) -> bool {
        match event {
            ReplicaEvent::Call { op: PartitionOp::Produce { batches, .. }, .. } => batches.size() >= BULK_BYTES,
            ReplicaEvent::Peer { records, .. } => records.len() >= BULK_BYTES,
            _ => false,
        }
    }

    /// These come from different threads, so they could have come in either order.
    fn overtakes(event: &ReplicaEvent, bulk: &ReplicaEvent) -> bool {
        matches!(
            (event, bulk),
            (ReplicaEvent::Flushed { .. }, _) | (ReplicaEvent::Peer { .. }, ReplicaEvent::Call { .. })
        )
    }

    fn step(&mut self, now: Now, event: ReplicaEvent, local: &Rc<ArbiterState>) {
        self.hosted.step(now, gather(event, &self.mailbox), &mut ArbiterHost(local));
    }

    fn end_turn(&mut self, now: Now, local: &Rc<ArbiterState>) -> TurnOutcome {
        self.report(local);
        self.hosted.end_turn(now, &mut ArbiterHost(local));
        if !self.hosted.is_stopped() {
            return TurnOutcome::Wait;
        }
        local.replicas.borrow_mut().remove(&self.hosted.partition());
        if self.hosted.view().is_none() {
            local.shared.meters.witnesses.decrement(1);
        }
        self.hosted.finish(&mut ArbiterHost(local));
        TurnOutcome::Stop
    }

    fn discard(&mut self, event: ReplicaEvent, local: &Rc<ArbiterState>) {
        Message::Replica(self.hosted.partition(), event).refuse(Undeliverable::Gone, &mut ArbiterHost(local));
    }
}
