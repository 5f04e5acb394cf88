//! Carries out the effects of a replica or a witness (a voter without a log). Both take the same events and have the
//! same address.

use std::sync::Arc;

use millrace_cluster::sessions::SessionsEvent;
use millrace_metadata::{Image, is_internal};
use millrace_raft::{Raft, RoleKind};
use millrace_replica::{Core, HardState, PartitionView, Replica, ReplicaEffect, ReplicaEvent, ReplicaKind, Witness};
use millrace_tier::Call;
use millrace_types::{ErrorCode, Instant, Now, TopicPartition};

use super::announcer::{Announcement, Announcer};
use super::apps::AppInput;
use super::message::reply;
use super::{Address, Host, Message, MetadataInput, SupervisorEvent, WalWrite};
use crate::call::Answer;
use crate::coordinator::CoordinatorEvent;
use crate::metadata_core::MetadataEvent;

#[derive(Debug)]
enum Member {
    Replica(Box<Replica>, Announcer),
    Witness(Box<Witness>),
}

const KEPT_EFFECTS: usize = 64;

thread_local! {
    /// The empty buffer that all partitions of a thread share. A new one would not be in the processor's cache.
    static EFFECTS: std::cell::Cell<Vec<ReplicaEffect>> = const { std::cell::Cell::new(Vec::new()) };
}

/// A replica's standing in [`Campaigns`](millrace_cluster::Campaigns). It spares most steps the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Permit {
    /// The replica neither campaigns nor waits.
    Unneeded,
    /// The replica has held an election back.
    Awaited,
    /// The replica campaigns, or may begin to in this step.
    Granted,
}

/// Runs a partition's replica or witness and carries out its effects.
#[derive(Debug)]
pub struct HostedPartition {
    partition: TopicPartition,
    member: Member,
    /// Whether a leadership handover was requested and not yet reported as done with [`SupervisorEvent::HandedOver`].
    handing_over: bool,
    permit: Permit,
    /// The version of the conditions that the replica knows.
    conditions: u64,
    /// The directory's generation and the image's epoch at which the topic's owner was last looked up.
    owner_at: (u64, u64),
    stopped: bool,
}

impl HostedPartition {
    pub(super) fn replica(core: Replica, image: &Image) -> Self {
        let announcer = Announcer::new(core.view(), image);
        Self::new(core.partition(), Member::Replica(Box::new(core), announcer))
    }

    pub(super) fn witness(core: Witness) -> Self {
        Self::new(core.partition(), Member::Witness(Box::new(core)))
    }

    const fn new(partition: TopicPartition, member: Member) -> Self {
        Self {
            partition,
            member,
            handing_over: false,
            permit: Permit::Unneeded,
            conditions: 0,
            owner_at: (0, 0),
            stopped: false,
        }
    }

    /// Passes an event to the core and carries out its effects.
    pub fn step(&mut self, now: Now, event: ReplicaEvent, host: &mut impl Host) {
        let directory = &host.context().front.directory;
        let absent_at = directory.presence().absent_at(now);
        let (now, doubt) = directory.clock().read(now);
        if let Member::Replica(core, _) = &mut self.member {
            core.set_absent_at(absent_at);
            core.set_clock_doubt(doubt);
            let generation = directory.generation();
            if generation != self.owner_at.0 {
                let image = directory.image();
                if std::mem::replace(&mut self.owner_at, (generation, image.epoch())).1 != image.epoch()
                    && let Some(topic) = image.topic_by_id(self.partition.topic)
                {
                    core.set_owner(&image.topic_owner(&topic.name));
                }
            }
            if let Some(conditions) = directory.vitals().newer_conditions(&mut self.conditions) {
                core.set_conditions(now.instant, conditions);
            }
        }
        if matches!(event, ReplicaEvent::HoldCampaign(false)) {
            // The permit may be one that this replica has released on its way, so it is counted again.
            host.context().front.directory.campaigns().begin(self.partition);
            self.permit = Permit::Granted;
        } else if self.consensus().is_campaign_due(now.instant) {
            self.request_permit(now, host);
        }
        self.step_core(now, event, host);
        self.update_permit(now, host);
    }

    /// Holds back the election that the next event would begin, if too many run. Groups and transactions cannot wait.
    fn request_permit(&mut self, now: Now, host: &mut impl Host) {
        let directory = &host.context().front.directory;
        if directory.image().topic_by_id(self.partition.topic).is_some_and(|topic| is_internal(&topic.name)) {
            return;
        }
        if directory.campaigns().request(now.instant, self.partition) {
            self.permit = Permit::Granted;
        } else {
            self.permit = Permit::Awaited;
            self.step_core(now, ReplicaEvent::HoldCampaign(true), host);
            grant_permits(now, host);
        }
    }

    /// Counts an election that has begun without waiting, and frees the permit of one that has ended.
    fn update_permit(&mut self, now: Now, host: &mut impl Host) {
        let raft = self.consensus();
        let directory = &host.context().front.directory;
        // A replica whose disk has failed keeps its role, but its election never ends.
        let campaigns = matches!(raft.role(), RoleKind::Prospective | RoleKind::Candidate)
            && raft.deadline() != Instant::NEVER
            && !self.stopped;
        match (self.permit, campaigns) {
            (Permit::Unneeded, false) | (Permit::Granted, true) => {}
            (Permit::Unneeded | Permit::Awaited, true) => {
                directory.campaigns().begin(self.partition);
                self.permit = Permit::Granted;
            }
            (Permit::Awaited, false) if raft.role() == RoleKind::Unattached && !self.stopped => {}
            (Permit::Awaited | Permit::Granted, false) => {
                self.permit = Permit::Unneeded;
                if directory.campaigns().release(self.partition) {
                    grant_permits(now, host);
                }
            }
        }
    }

    fn step_core(&mut self, now: Now, event: ReplicaEvent, host: &mut impl Host) {
        let partition = self.partition;
        match event {
            ReplicaEvent::Start => {
                if let Some(view) = self.view() {
                    let complete = host.completer();
                    view.log.on_suspect(move || complete(Message::Replica(partition, ReplicaEvent::Timer)));
                }
                host.send(Message::Sessions(SessionsEvent::Hosted(partition)));
            }
            ReplicaEvent::Leave => self.handing_over = true,
            _ => {}
        }
        let mut effects = EFFECTS.take();
        match &mut self.member {
            Member::Replica(core, _) => core.step(now, event, &mut effects),
            Member::Witness(core) => core.step(now, event, &mut effects),
        }
        self.carry_out(&mut effects, host);
        effects.shrink_to(KEPT_EFFECTS);
        EFFECTS.set(effects);
    }

    fn carry_out(&mut self, effects: &mut Vec<ReplicaEffect>, host: &mut impl Host) {
        let partition = self.partition;
        for effect in effects.drain(..) {
            match effect {
                ReplicaEffect::WriteWal { token, records } => {
                    host.write_wal(WalWrite::replica(partition, token, records))
                }
                ReplicaEffect::ReadHardState => host.read_wal(partition),
                ReplicaEffect::Flush(work) => host.flush(partition, work),
                ReplicaEffect::Job(job) => {
                    let complete = host.completer();
                    host.run(
                        job.then(move |result| complete(Message::Replica(partition, ReplicaEvent::JobDone(result)))),
                    );
                }
                ReplicaEffect::DetachedJob(job) => host.run(job),
                ReplicaEffect::Store { ticket, lane, request } => {
                    let complete = host.completer();
                    let done =
                        move |outcome| complete(Message::Replica(partition, ReplicaEvent::Stored(ticket, outcome)));
                    host.call_store(Call::new(lane, request, done));
                }
                ReplicaEffect::Answer { to, answer } => reply(to, Answer::Partition(answer), host),
                ReplicaEffect::Send { to, .. } if !host.context().has_peers => {
                    tracing::error!(%partition, %to, "dropping a replica's message to another broker: this broker runs standalone");
                }
                ReplicaEffect::Send { to, message, records, catch_up } => {
                    host.context().send_budget.leave(to.broker, records.len());
                    host.send(Message::Sessions(SessionsEvent::Send { partition, to, message, records, catch_up }));
                }
                ReplicaEffect::TargetReached { epoch, voters } => {
                    host.send(MetadataEvent::TargetReached { partition, epoch, voters }.into());
                }
                ReplicaEffect::Ask(question) => {
                    host.send(Message::Metadata(MetadataInput::App(AppInput::Ask(partition, question))));
                }
                ReplicaEffect::Forced { token, result } => host.forced(token, result),
                ReplicaEffect::Timer(at) => host.set_timer(Address::Replica(partition), at),
                ReplicaEffect::Violated(violation) => {
                    host.context().front.directory.observed().set_violation(partition, Some(violation));
                    host.invariant_violated(partition, violation);
                }
                ReplicaEffect::Offline(failure) => {
                    host.context().front.directory.observed().set_failure(partition, Some(*failure));
                }
                ReplicaEffect::Reopened { suffix_lost } => {
                    host.context().front.directory.observed().set_failure(partition, None);
                    host.reopened(self.view().map(Arc::as_ref), suffix_lost);
                }
                ReplicaEffect::Stopped => self.stopped = true,
            }
        }
    }

    /// Notifies the other cores if the leader or the in-sync replicas have changed since the last call.
    pub fn end_turn(&mut self, now: Now, host: &mut impl Host) {
        let mut has_handed_over = self.handing_over;
        if let Member::Replica(core, announcer) = &mut self.member {
            for announcement in announcer.announce() {
                announce(now, announcement, announcer.view(), host);
            }
            has_handed_over = has_handed_over && core.has_handed_over();
        }
        if has_handed_over {
            self.handing_over = false;
            host.send(Message::Supervisor(self.partition, SupervisorEvent::HandedOver));
        }
    }

    /// Whether the core has stopped. The host then delivers no more messages to it, and calls
    /// [`HostedPartition::finish`].
    #[must_use]
    pub const fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Cleans up after the core has stopped: removes a replica's view from the `Directory`, and notifies the peer
    /// sessions and the supervisor.
    pub fn finish(&self, host: &mut impl Host) {
        let (part, is_retired, is_flushed) = match &self.member {
            Member::Replica(core, _) => {
                host.context().front.directory.withdraw(&self.partition);
                (ReplicaKind::Replica, core.is_retired(), core.is_flushed())
            }
            Member::Witness(core) => (ReplicaKind::Witness, core.is_retired(), true),
        };
        host.context().front.directory.observed().set_violation(self.partition, None);
        host.context().front.directory.observed().set_failure(self.partition, None);
        if self.awaits_first_leader() {
            host.replica_start_ended();
        }
        host.send(Message::Sessions(SessionsEvent::Unhosted(self.partition)));
        let retired = is_retired.then(|| (part, Box::new(HardState::of_retired(self.consensus()))));
        host.send(Message::Supervisor(self.partition, SupervisorEvent::Stopped { retired, is_flushed }));
    }

    /// Returns the partition.
    #[must_use]
    pub const fn partition(&self) -> TopicPartition {
        self.partition
    }

    /// Returns the partition's Raft state.
    #[must_use]
    pub fn consensus(&self) -> &Raft {
        match &self.member {
            Member::Replica(core, _) => core.consensus(),
            Member::Witness(core) => core.consensus(),
        }
    }

    /// Returns the producers that a replica knows. A witness knows none.
    #[must_use]
    pub fn producers(&self) -> Vec<millrace_storage::ProducerSummary> {
        match &self.member {
            Member::Replica(core, _) => core.producers(),
            Member::Witness(_) => Vec::new(),
        }
    }

    /// Returns the view that a replica publishes; `None` for a witness.
    #[must_use]
    pub const fn view(&self) -> Option<&Arc<PartitionView>> {
        match &self.member {
            Member::Replica(_, announcer) => Some(announcer.view()),
            Member::Witness(_) => None,
        }
    }

    /// Whether this is a replica that has known no leader since it started.
    #[must_use]
    pub const fn awaits_first_leader(&self) -> bool {
        matches!(&self.member, Member::Replica(_, announcer) if !announcer.has_been_led())
    }
}

/// Has the free permits for elections granted. A standalone broker has no sessions to do that.
fn grant_permits(now: Now, host: &mut impl Host) {
    if host.context().has_peers {
        return host.send(Message::Sessions(SessionsEvent::PermitsChanged));
    }
    let granted = host.context().front.directory.campaigns().next(now.instant, false);
    for partition in granted.retries {
        host.send(Message::Replica(partition, ReplicaEvent::HoldCampaign(false)));
    }
}

fn announce(now: Now, announcement: Announcement, view: &Arc<PartitionView>, host: &mut impl Host) {
    let partition = view.partition;
    match announcement {
        Announcement::Leader => {
            for waiting in host.context().front.directory.update_leaderless(now.instant, &partition) {
                reply(waiting, Answer::Elected(ErrorCode::None), host);
            }
            host.send(Message::Sessions(SessionsEvent::Leader(partition)));
        }
        Announcement::FirstLeader => {
            host.replica_start_ended();
            host.send(MetadataEvent::ReplicaLed { partition }.into());
        }
        Announcement::StartCoordinator(id) => {
            host.send(Message::Supervisor(partition, SupervisorEvent::StartCoordinator(id, Arc::clone(view))));
        }
        Announcement::TellCoordinator(id) => host.send(Message::Coordinator(id, CoordinatorEvent::View)),
    }
}
