//! The actor that runs a replica or a witness (a voter that stores no records), and reports its metrics.

use std::rc::Rc;

use millrace_metadata::is_internal;
use millrace_node::host::{HostedPartition, Message, Undeliverable};
use millrace_raft::{Counters, RoleKind};
use millrace_replica::ReplicaEvent;
use millrace_types::{Instant, Now};

use super::arbiter::{ArbiterHost, Local};
use super::mail::Mail;
use super::turn::{self, After, Behaviour};

/// Starts the actor on the calling thread's arbiter.
pub(super) fn start(local: &Rc<Local>, hosted: HostedPartition) {
    let mail = Rc::new(Mail::new(local.replica_timers.slot(), || ReplicaEvent::Timer));
    local.replicas.borrow_mut().insert(hosted.partition(), Rc::clone(&mail));
    if hosted.view().is_none() {
        local.shared.meters.witnesses.increment(1);
    }
    let (counters, disk) = (Counters::default(), (false, false));
    turn::start(PartitionActor { hosted, counters, disk, has_place: false, awaits_place: false }, mail, local);
}

/// Gives a place for an election to the next replica that waits for one.
fn pass_place_on(local: &Local) {
    while let Some(next) = local.elections.borrow_mut().pass_on() {
        if let Some(mail) = local.replicas.borrow().get(&next) {
            return mail.push(ReplicaEvent::HoldCampaign(false));
        }
    }
}

struct PartitionActor {
    hosted: HostedPartition,
    /// The consensus counters as last reported to the metrics.
    counters: Counters,
    /// The last reported state of the replica's disk: whether it hangs, and whether it is full.
    disk: (bool, bool),
    /// Whether the replica has one of the arbiter's places for elections.
    has_place: bool,
    /// Whether the replica is in the queue for those places.
    awaits_place: bool,
}

impl PartitionActor {
    /// Holds back the election that the next event would begin, if too many run. Groups and transactions cannot wait.
    fn admit_election(&mut self, now: Now, local: &Rc<Local>) {
        if self.has_place || !self.hosted.consensus().is_campaign_due(now.instant) {
            return;
        }
        let (partition, image) = (self.hosted.partition(), local.shared.node.directory.image());
        let is_urgent = image.topic_by_id(partition.topic).is_some_and(|topic| is_internal(&topic.name));
        if is_urgent || !local.elections.borrow().is_full() {
            return;
        }
        self.hosted.step(now, ReplicaEvent::HoldCampaign(true), &mut ArbiterHost(local));
        if !std::mem::replace(&mut self.awaits_place, true) {
            local.elections.borrow_mut().wait(partition);
        }
    }

    /// Takes a place when an election has begun, and gives it back when that has ended.
    fn count_election(&mut self, local: &Local) {
        let consensus = self.hosted.consensus();
        let campaigns = matches!(consensus.role(), RoleKind::Prospective | RoleKind::Candidate);
        // A replica whose disk has failed keeps its role, but its election never ends.
        let needs_place = campaigns && consensus.deadline() != Instant::NEVER && !self.hosted.is_stopped();
        match (std::mem::replace(&mut self.has_place, needs_place), needs_place) {
            (false, true) => local.elections.borrow_mut().take(),
            (true, false) => pass_place_on(local),
            _ => {}
        }
    }

    /// Updates the metrics and writes log lines when the replica's consensus state or disk health has changed.
    fn report(&mut self, local: &Local) {
        let (shared, consensus) = (&local.shared, self.hosted.consensus());
        let Some(view) = self.hosted.view() else { return };
        let before = std::mem::replace(&mut self.counters, consensus.counters());
        if before != self.counters {
            let image = shared.node.directory.image();
            let name = image.topic_by_id(view.partition.topic).map_or("", |topic| &*topic.name);
            let now = shared.clock.instant();
            shared.replication.tell(now, name, view.partition, &before, &self.counters, &consensus.status());
        }
        let disk = if self.hosted.is_stopped() { (false, false) } else { (view.is_hung(), view.is_full()) };
        shared.arbiters.pulse.replica(std::mem::replace(&mut self.disk, disk), disk);
    }
}

impl Behaviour for PartitionActor {
    type Event = ReplicaEvent;

    const IS_IN_CROWD: bool = true;

    fn step(&mut self, now: Now, event: ReplicaEvent, local: &Rc<Local>) {
        if matches!(event, ReplicaEvent::HoldCampaign(false)) {
            self.awaits_place = false;
            if std::mem::replace(&mut self.has_place, true) {
                pass_place_on(local);
            }
        }
        self.admit_election(now, local);
        self.hosted.step(now, event, &mut ArbiterHost(local));
        self.count_election(local);
    }

    fn end_turn(&mut self, now: Now, local: &Rc<Local>) -> After {
        self.report(local);
        self.hosted.end_turn(now, &mut ArbiterHost(local));
        if !self.hosted.is_stopped() {
            return After::Wait;
        }
        local.replicas.borrow_mut().remove(&self.hosted.partition());
        if self.hosted.view().is_none() {
            local.shared.meters.witnesses.decrement(1);
        }
        self.hosted.finish(&mut ArbiterHost(local));
        After::Stop
    }

    fn discard(&mut self, event: ReplicaEvent, local: &Rc<Local>) {
        if matches!(event, ReplicaEvent::HoldCampaign(false)) {
            pass_place_on(local);
        }
        Message::Replica(self.hosted.partition(), event).refuse(Undeliverable::Gone, &mut ArbiterHost(local));
    }
}
