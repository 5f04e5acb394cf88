//! Runs gossip, by which brokers learn each other's liveness and load, and publishes the results in the `Directory`. It
//! runs on the same thread as the sessions with other brokers.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::{Contact, Directory, GossipState, GossipedLoad, Liveness};
use millrace_metadata::Image;
use millrace_metadata::gossip::{
    Digest, Gossip, GossipEffect, GossipEvent, GossipStatus, Location, Process, Report, State,
};
use millrace_metadata::membership::Feature;
use millrace_raft::ReplicaInstance;
use millrace_types::{BrokerId, Instant};

use super::load_meter::LoadMeter;
use super::{Address, Host};

/// How often the broker measures its stored bytes and write rate. Gossip decides whether they have changed enough to
/// tell the other brokers.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);

/// An event that a host delivers to gossip.
#[derive(Debug, Clone)]
pub enum GossipInput {
    /// The payload of a datagram that the host has received and verified with the cluster key.
    Datagram(Bytes),
    /// The timer of [`Address::Gossip`] has fired.
    Timer,
}

/// Runs gossip. Starts and stops it when a metadata change makes this broker eligible or ineligible (see `process`).
#[derive(Debug, Default)]
pub(super) struct HostedGossip {
    running: Option<Box<Running>>,
    /// The brokers with which this broker has a session. A session can begin before gossip starts, so gossip is given
    /// this set when it starts.
    sessions: BTreeSet<BrokerId>,
}

#[derive(Debug)]
struct Running {
    core: Gossip,
    meter: LoadMeter,
    next_measure: Instant,
    /// The deadline of the timer that is currently set at the host.
    timer: Instant,
}

impl HostedGossip {
    pub(super) const fn new() -> Self {
        Self { running: None, sessions: BTreeSet::new() }
    }

    /// Starts or stops gossip as the newest metadata requires, and tells it which brokers are registered.
    pub(super) fn follow(&mut self, now: Instant, host: &mut impl Host) {
        let image = host.context().front.directory.image();
        let Some(me) = process(&image, host.context().me) else {
            if self.running.take().is_some() {
                host.set_timer(Address::Gossip, Instant::NEVER);
                host.context().front.directory.observed().set_gossip([].into());
            }
            return;
        };
        let mut events = vec![GossipEvent::Registered(me.start)];
        if self.running.is_none() {
            // A process that runs on a copied or restored disk is not registered in the metadata, and no broker accepts
            // a session with it. Such a process must not gossip, or the other brokers would believe that the real
            // broker is alive.
            let is_registered = image.broker(me.broker).is_some_and(|broker| broker.incarnation == me.incarnation);
            if !is_registered && self.sessions.is_empty() {
                return;
            }
            let core = Gossip::new(me, host.seed());
            let meter = LoadMeter::default();
            self.running = Some(Box::new(Running { core, meter, next_measure: now, timer: Instant::NEVER }));
            events.extend(self.sessions.iter().copied().map(GossipEvent::SessionUp));
        }
        events.push(GossipEvent::Brokers(image.brokers().keys().copied().collect()));
        self.run(now, events, host);
    }

    /// Tells gossip that the session with `broker` has begun (`is_up`) or ended.
    ///
    /// Gossip contacts a broker with a session until it lists that broker as alive. So a broker that was considered
    /// down is found again quickly (membership G2).
    pub(super) fn session_changed(&mut self, now: Instant, broker: BrokerId, is_up: bool, host: &mut impl Host) {
        if is_up {
            self.sessions.insert(broker);
            self.run(now, [GossipEvent::SessionUp(broker)], host);
        } else {
            self.sessions.remove(&broker);
            self.run(now, [GossipEvent::SessionDown(broker)], host);
        }
        if self.running.is_none() {
            self.follow(now, host);
        }
    }

    pub(super) fn step(&mut self, now: Instant, input: GossipInput, host: &mut impl Host) {
        let Some(running) = &mut self.running else { return };
        let event = match input {
            GossipInput::Datagram(payload) => GossipEvent::Datagram(payload),
            GossipInput::Timer => {
                running.timer = Instant::NEVER;
                GossipEvent::Timer
            }
        };
        self.run(now, [event], host);
    }

    fn run(&mut self, now: Instant, events: impl IntoIterator<Item = GossipEvent>, host: &mut impl Host) {
        let Some(running) = &mut self.running else { return };
        let measured = (running.next_measure <= now).then(|| running.measure(now, host));
        let mut effects = Vec::new();
        let mut has_changed = false;
        for event in measured.into_iter().chain(events) {
            running.core.step(now, event, &mut effects);
        }
        for effect in effects {
            match effect {
                GossipEffect::Send { to, payload } => host.send_datagram(to, payload),
                GossipEffect::Learned(report) => learn(report, &host.context().front.directory),
                GossipEffect::Changed => has_changed = true,
                GossipEffect::Malformed => tracing::debug!("dropped a datagram of gossip that cannot be decoded"),
            }
        }
        if has_changed {
            let statuses = running.core.statuses().map(|(broker, status)| (broker, gossiped(status)));
            host.context().front.directory.observed().set_gossip(statuses.collect());
        }
        // Reset the timer only for an earlier deadline. If the deadline has moved later, the old timer fires too early,
        // which does no harm.
        let deadline = running.core.deadline().min(running.next_measure).max(now);
        if deadline < running.timer {
            running.timer = deadline;
            host.set_timer(Address::Gossip, deadline);
        }
    }
}

impl Running {
    fn measure(&mut self, now: Instant, host: &impl Host) -> GossipEvent {
        self.next_measure = now.after(MEASURE_INTERVAL);
        let directory = &host.context().front.directory;
        let me = host.context().me;
        let (stored_bytes, bytes_per_second) = self.meter.load(now, || directory.log_sizes());
        let own = directory.contacts().get(me.key.broker);
        let own = own.filter(|own| (own.directory, own.incarnation) == (me.key.directory, me.incarnation));
        let location = own.map(|own| Location { directory: own.directory, address: own.address });
        GossipEvent::Measured(Digest::new(&directory.image(), stored_bytes, bytes_per_second), location)
    }
}

/// Returns the identity of this process in gossip, or `None` if it must not gossip.
///
/// Two conditions must hold. The metadata must list this broker, with this data directory, and at least one other
/// broker. And the cluster's upgrade must be finalized, because brokers of the previous release do not gossip
/// (membership U5).
fn process(image: &Image, me: ReplicaInstance) -> Option<Process> {
    let broker = image.broker(me.key.broker).filter(|broker| broker.directory == me.key.directory)?;
    let process = Process { broker: broker.id, start: image.start_of(broker.id)?, incarnation: me.incarnation };
    (image.membership().supports(Feature::Gossip) && image.brokers().len() > 1).then_some(process)
}

/// Stores the address from another broker's gossip report, so that the next attempt to connect to that broker uses it.
fn learn(report: Report, directory: &Directory) {
    let Process { broker, incarnation, .. } = report.process;
    let image = directory.image();
    if report.digest.contradicts(&image) {
        tracing::error!(%broker, epoch = image.epoch(), "a broker gossips other metadata for the same epoch");
    }
    let is_registered = |at: &Location| image.broker(broker).is_some_and(|broker| broker.directory == at.directory);
    if let Some(Location { directory: id, address }) = report.location.filter(is_registered) {
        directory.contacts().hear_of(Contact { broker, directory: id, incarnation, address });
    }
}

fn gossiped(status: GossipStatus) -> GossipState {
    let liveness = match status.state {
        State::Alive => Liveness::Alive,
        State::Suspect => Liveness::Suspect,
        State::Down => Liveness::Down,
    };
    let load = |Digest { metadata_epoch, stored_bytes, bytes_per_second, .. }| GossipedLoad {
        metadata_epoch,
        stored_bytes,
        bytes_per_second,
    };
    GossipState { liveness, load: status.digest.map(load) }
}
