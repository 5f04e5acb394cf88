//! Builds a run from its seed and schedules the first events.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_metadata::config::{BrokerConfig, RACK_AWARE_SELECTOR};
use millrace_storage::{FaultPlan, SimDisk};
use millrace_support::SeededRng;
use millrace_types::BrokerId;

use super::adoption::Adoption;
use super::exactly_once::ExactlyOnce;
use super::machine::Machine;
use super::membership::Operator;
use super::replace::Replacement;
use super::tiered::Tiering;
use super::wire::Wires;
use super::{BEGIN, HEAL, Phase, Report, World};
use crate::broker::{Clock, Cluster, Happening};
use crate::history::History;
use crate::invariant::chain::Chains;
use crate::invariant::epochs::Epochs;
use crate::invariant::reserve::RESERVE;
use crate::observed::Part;
use crate::options::{ClusterOptions, Kinds, Options, Profile, rack_name};
use crate::queue::Queue;
use crate::trace::Trace;

/// The default time that a preferred leader waits before it asks to lead (`leader.imbalance.check.interval.seconds`).
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `seed` to the end. With `print`, the trace goes to standard output.
#[must_use]
pub fn run(seed: u64, profile: Profile, kinds: Kinds, print: bool) -> Report {
    let mut rng = SeededRng::new(seed);
    let mut options = Options::draw(&mut rng.split(), profile, kinds);
    options.vary(seed, profile, kinds);
    let mut world = World::new(seed, rng, options, Trace::new(print));
    world.prepare();
    world.prepare_jobs();
    world.prepare_restore();
    world.prepare_upgrade();
    world.prepare_adoption(kinds, print);
    while world.phase != Phase::Done && world.history.violation().is_none() {
        world.run_beside();
        world.step();
        if world.restore.is_lost {
            world = world.successor(print);
        }
    }
    world.report(seed)
}

impl World {
    pub(super) fn new(seed: u64, mut rng: SeededRng, options: Options, mut trace: Trace) -> Self {
        trace.line(0, format_args!("seed {seed} {options}"));
        let plan = FaultPlan { write_back_percent: options.write_back_percent, ..FaultPlan::default() };
        let queue = Queue::with_random_ties(rng.split());
        let port_rng = rng.split();
        let fault_rng = rng.split();
        let net_rng = rng.split();
        let ids = 1..=i32::try_from(options.cluster.brokers).unwrap_or(1);
        let mut brokers: Vec<Machine> =
            ids.map(|id| Machine::new(BrokerId(id), SimDisk::new(rng.number(), plan.clone()))).collect();
        for machine in &mut brokers {
            machine.clock.drift = options.cluster.drift.draw(&mut rng);
            // Compaction, transactions, users, share groups and the shared journal need the newest feature level.
            machine.is_upgraded = options.exactly_once.is_some()
                || options.security.is_some()
                || options.share.is_some()
                || options.jobs.is_some()
                || options.keys.is_some()
                || options.services.is_some()
                || options.adoption.is_some()
                || options.restore.is_some()
                || options.degraded.is_some()
                || options.cluster.corrupts_all;
        }
        let members = brokers.iter().filter(|_| options.is_cluster()).map(|machine| machine.broker).collect();
        let witnesses = options.cluster.witnesses.iter().map(|at| brokers[*at].broker).collect();
        let ClusterOptions { sessions, room, timing, timeout, log, .. } = options.cluster.clone();
        let timeout = timeout.unwrap_or(TIMEOUT);
        let id = if options.adopts().is_some() { "adopting" } else { "simulated" };
        let cluster = Cluster { id, brokers: members, witnesses, sessions, room, timing, timeout, log };
        Self {
            now: Clock::default().now(BEGIN),
            ahead: 0,
            queue,
            trace,
            port_rng,
            fault_rng,
            net_rng,
            cluster,
            brokers,
            plan,
            replacement: Replacement::default(),
            gone: BTreeSet::new(),
            wires: Wires::default(),
            starts: 0,
            names: BTreeMap::new(),
            seats: Vec::new(),
            links: BTreeMap::new(),
            responding_broker: None,
            next_link: 0,
            history: History::default(),
            epochs: Epochs::default(),
            ghosts: BTreeMap::new(),
            chains: Chains::default(),
            newest: None,
            operator: Operator::default(),
            exactly_once: ExactlyOnce::new(seed),
            tiering: Tiering::new(seed, &options),
            adoption: Adoption::default(),
            restore: super::restore::Restore::default(),
            book: std::rc::Rc::default(),
            degraded: super::degraded::Degraded::default(),
            upgrade: super::upgrade::Upgrade::default(),
            tasks: super::tasks::Tasks::default(),
            retired: 0,
            leaderless: BTreeMap::new(),
            phase: Phase::Setup,
            deadline: BEGIN + HEAL,
            events: 0,
            options,
            rng,
        }
    }

    pub(super) fn prepare(&mut self) {
        for topic in self.options.topics.clone() {
            for partition in 0..topic.partitions {
                let known = self.history.parts.entry(Part::new(topic.name, partition)).or_default();
                known.durable = topic.is_durable();
            }
        }
        self.prepare_roster();
        self.seat_admin();
        self.seat_security_admin();
        self.seat_share_admin();
        let delay = self.options.adopts().map_or(0, |own| 1_000 * own.head_start_ms);
        for at in 0..self.brokers.len() {
            self.after(delay, Happening::Start(at));
        }
        self.after(0, Happening::Look);
        if self.options.membership.is_some() {
            self.after(1, Happening::Action);
        }
    }
}

pub(super) fn config(options: &Options, broker: BrokerId) -> BrokerConfig {
    let values = [
        ("node.id", broker.to_string()),
        ("auto.create.topics.enable", "false".to_owned()),
        ("group.initial.rebalance.delay.ms", options.cluster.rebalance_delay_ms.to_string()),
        ("group.min.session.timeout.ms", "100".to_owned()),
        ("offsets.topic.num.partitions", options.offsets_partitions.to_string()),
        ("log.segment.initial.bytes", options.initial_segment_bytes.to_string()),
        ("log.retention.check.interval.ms", options.check_interval_ms.to_string()),
        ("connection.max.in.flight.requests", options.max_in_flight.to_string()),
        ("max.incremental.fetch.session.cache.slots", options.fetch_sessions.to_string()),
    ];
    let cluster = [
        ("offsets.topic.replication.factor", options.cluster.offsets_replicas.to_string()),
        ("replica.fetch.max.bytes", options.cluster.replica_fetch_bytes.to_string()),
        ("log.scrub.bytes.per.second", options.cluster.scrub.to_string()),
        ("witness.placement", if options.cluster.witness_any { "any" } else { "dedicated" }.to_owned()),
        ("peer.session.timeout.ms", options.cluster.sessions.session_timeout.as_millis().to_string()),
    ];
    let values = values.into_iter().chain(cluster.into_iter().filter(|_| options.is_cluster()));
    let mut values: Vec<(&str, String)> = values.collect();
    if let Some(rack) = u64::from(broker.0.cast_unsigned()).checked_rem(options.cluster.racks) {
        values.push(("broker.rack", rack_name(rack)));
        values.push(("replica.selector.class", RACK_AWARE_SELECTOR.to_owned()));
    }
    if let Some(timeout) = options.membership.as_ref().and_then(|membership| membership.lost_timeout) {
        values.push(("broker.lost.timeout.ms", timeout.as_millis().to_string()));
    }
    if options.membership.as_ref().is_some_and(|membership| membership.levels_itself) {
        values.push(("auto.rebalance.enable", true.to_string()));
        values.push(("auto.rebalance.delay.ms", 1_000.to_string()));
        values.push(("leader.preferred.racks", rack_name(0)));
    }
    values.extend(options.cluster.lag_max.map(|lag| ("replica.lag.time.max.ms", lag.as_millis().to_string())));
    values.extend(options.membership.as_ref().map(|_| ("replica.move.reserve.bytes", RESERVE.to_string())));
    values.extend(options.exactly_once.iter().flat_map(|own| own.broker.clone()));
    values.extend(options.security.iter().flat_map(|own| own.broker()));
    values.extend(options.share.iter().flat_map(|own| own.broker()));
    values.extend(options.jobs.iter().flat_map(|own| own.broker()));
    values.extend(options.services.map(|_| ("schema.registry.enable", true.to_string())));
    values.extend(options.tiered.iter().flat_map(|own| own.broker()));
    values.extend(options.keys.iter().filter(|_| options.exactly_once.is_none()).flat_map(|own| own.broker()));
    values.extend(options.restore.iter().flat_map(|own| own.broker(options)));
    values.extend(options.upgrade.iter().flat_map(|own| own.broker()));
    values.extend(options.adopts().iter().flat_map(|_| options.adopting_broker()));
    let known = values.iter().map(|(key, value)| (*key, value.as_str()));
    BrokerConfig::new(known).unwrap_or_else(|error| panic!("the simulator's own configuration is wrong: {error:?}"))
}
