//! Tests the monitors of a few brokers, whose disks, links and clocks the test sets.

mod noise;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_raft::{ReplicaInstance, ReplicaKey};
use millrace_types::{BrokerId, DirectoryId, Instant, Now};

use super::{ClockHold, ClusterClock, Handicap, Monitor, OwnState, PeerSession, Symptom, Vitals};
use crate::mutation::{Mutation, assert_noticed};

const DAY: i64 = 86_400_000;
const START: i64 = 20_000 * DAY;
const NEVER: u64 = 1 << 40;

struct Broker {
    monitor: Monitor,
    vitals: Arc<Vitals>,
    clock: Arc<ClusterClock>,
    /// `None` if flushes fail.
    flush: Option<u64>,
    flush_began: Option<u64>,
    skew: i64,
    epoch: u64,
    /// The process stands still until this time.
    stalled_until: u64,
    /// The peers with which it has had a session.
    met: BTreeSet<usize>,
}

/// Takes the lower and the higher id, the time and the size. Returns the delay of a ping, or `None` without a session.
type Network = fn(usize, usize, u64, usize) -> Option<u64>;

/// Brokers with the ids from 0. All times are milliseconds.
struct Cluster {
    brokers: Vec<Broker>,
    network: Network,
    may_drain: bool,
    /// Whether each broker is its only acceptor.
    is_forced: bool,
    now: u64,
    pings: BTreeMap<u64, Vec<(usize, usize, Bytes)>>,
}

fn process(at: usize) -> ReplicaInstance {
    let key = ReplicaKey { broker: BrokerId(at.try_into().unwrap()), directory: DirectoryId::from_u128(1) };
    ReplicaInstance { key, incarnation: 1 }
}

fn time(now: u64, skew: i64) -> Now {
    Now { instant: Instant::from_micros(now * 1_000), wall: START + now.cast_signed() + skew }
}

fn broker(at: usize, skew: i64) -> Broker {
    let vitals = Arc::<Vitals>::default();
    let clock = Arc::<ClusterClock>::default();
    let monitor = Monitor::new(process(at).key.broker, Arc::clone(&vitals), Arc::clone(&clock), false);
    let met = BTreeSet::new();
    Broker { monitor, vitals, clock, flush: Some(0), flush_began: None, skew, epoch: 0, stalled_until: 0, met }
}

impl Cluster {
    fn new(count: usize, network: Network) -> Self {
        let brokers = (0..count).map(|at| broker(at, 0)).collect();
        let mut cluster = Self { brokers, network, may_drain: true, is_forced: false, now: 0, pings: BTreeMap::new() };
        cluster.run(5);
        cluster
    }

    fn sound(count: usize) -> Self {
        Self::new(count, |_, _, _, _| Some(0))
    }

    fn deliver(&mut self, from: usize, to: usize, body: &Bytes) {
        let broker = &mut self.brokers[to];
        if self.now < broker.stalled_until {
            self.pings.entry(broker.stalled_until).or_default().push((from, to, body.clone()));
        } else if let Some(answer) = broker.monitor.receive(time(self.now, broker.skew), process(from), body) {
            self.deliver(to, from, &answer);
        }
    }

    fn step(&mut self, at: usize) {
        let now = self.now;
        let network = self.network;
        let count = self.brokers.len();
        let delay = |peer: usize, size| network(at.min(peer), at.max(peer), now, size);
        let Broker { monitor, flush, flush_began, skew, epoch, met, .. } = &mut self.brokers[at];
        let raw = time(now, *skew);
        if flush_began.is_none() && now.is_multiple_of(500) {
            *flush_began = Some(now);
            monitor.flush_begins(raw.instant);
        }
        if flush_began.take_if(|began| *began + flush.unwrap_or(0) <= now).is_some() {
            monitor.flush_ended(raw.instant, flush.is_some());
        }
        if monitor.deadline() <= raw.instant {
            met.extend((0..count).filter(|peer| delay(*peer, 0).is_some()));
            let session = |peer| {
                let broker = process(peer).key.broker;
                let process = delay(peer, 0).map(|_| process(peer));
                PeerSession {
                    broker,
                    process,
                    count: u64::from(met.contains(&peer)),
                    has_vitals: true,
                    is_registered: true,
                }
            };
            let peers: Vec<_> = (0..count).filter(|peer| *peer != at).map(session).collect();
            let can_decide = self.is_forced || peers.iter().any(|peer| peer.process.is_some());
            let sent = monitor.tick(
                raw,
                &peers,
                OwnState { may_drain: self.may_drain, epoch: *epoch, leads_nothing: at == 0, can_decide },
            );
            for (to, ping) in sent.pings {
                let to = to.0.try_into().unwrap();
                self.deliver(at, to, &sent.report);
                self.pings.entry(now + delay(to, ping.len()).unwrap()).or_default().push((at, to, ping));
            }
        }
    }

    fn run(&mut self, seconds: u64) {
        self.run_millis(1_000 * seconds);
    }

    fn run_millis(&mut self, millis: u64) {
        for _ in 0..millis / 50 {
            self.now += 50;
            for at in 0..self.brokers.len() {
                if self.brokers[at].stalled_until <= self.now {
                    self.step(at);
                }
            }
            for (from, to, ping) in self.pings.remove(&self.now).unwrap_or_default() {
                self.deliver(from, to, &ping);
            }
        }
    }

    /// The brokers that hand their leaderships over.
    fn drained(&self) -> Vec<i32> {
        self.brokers[0].vitals.degraded().iter().filter(|one| one.is_drained).map(|one| one.broker.0).collect()
    }

    /// By how much the cluster's time and the certain time of a broker are ahead.
    fn errors(&self, at: usize) -> (i64, i64) {
        let (now, doubt) = self.brokers[at].clock.read(time(self.now, self.brokers[at].skew));
        let error = now.wall - time(self.now, 0).wall;
        (error, error - doubt)
    }
}

type Fault = fn(&mut Cluster);

#[test]
fn each_fault_is_blamed_on_its_broker_by_all() {
    let faults: [(&str, u64, Fault); 16] = [
        ("SlowDisk(500, 0)", 9, |it| it.brokers[1].flush = Some(500)),
        ("SlowDisk", 9, |it| it.brokers[1].flush = Some(NEVER)),
        ("SlowDisk(500", 9, |it| {
            it.brokers[1].flush = Some(500);
            it.brokers[2].flush = Some(100);
        }),
        ("SlowDisk", 0, |it| {
            for second in 0..29 {
                it.brokers[1].flush = Some(if second % 4 == 0 { NEVER } else { 0 });
                it.run(1);
            }
        }),
        ("FailedDisk", 3, |it| it.brokers[1].flush = None),
        ("Clock(-86400000)", 7, |it| it.brokers[1].skew = -DAY),
        ("CutLink", 8, |it| it.network = |a, b, _, _| ((a, b) != (0, 1)).then_some(0)),
        ("SlowLink(", 9, |it| it.network = |a, b, _, _| Some(if (a, b) == (0, 1) { 300 } else { 0 })),
        ("SlowLinks(300)", 9, |it| it.network = |a, b, _, _| Some(if a == 1 || b == 1 { 300 } else { 0 })),
        ("SlowLinks", 14, |it| {
            it.network = |a, b, _, size| Some(NEVER * u64::from((a == 1 || b == 1) && size > 1_400))
        }),
        ("SlowLinks", 19, |it| {
            it.network = |a, b, at, _| Some(200 * u64::from((a == 1 || b == 1) && at % 3_000 < 250))
        }),
        ("SlowLinks", 31, |it| it.network = |a, b, at, _| (a != 1 && b != 1 || at % 4_000 > 800).then_some(0)),
        ("SlowLinks(300)", 40, |it| {
            it.network = |a, b, _, _| Some(if a == 1 || b == 1 { 300 } else { 0 });
            it.brokers[1] = broker(1, 0);
        }),
        ("Clock", 7, |it| it.brokers[1] = broker(1, DAY)),
        ("ListenerLost", 3, |it| {
            it.brokers.iter().for_each(|one| one.vitals.set_listeners(vec![(BrokerId(1), false)]))
        }),
        ("RefusesClients", 3, |it| {
            [0, 4_000].iter().for_each(|at| it.brokers[1].vitals.note_client(time(*at, 0).instant, false))
        }),
    ];
    for (count, (symptom, seconds, fault)) in [3, 5].into_iter().flat_map(|count| faults.map(|one| (count, one))) {
        let mut cluster = Cluster::sound(count);
        fault(&mut cluster);
        cluster.run(seconds);
        for broker in &cluster.brokers {
            let all = broker.vitals.degraded();
            assert!(all.len() == 1 && format!("{:?}", all[0].symptom).starts_with(symptom), "{symptom}: {all:?}");
            assert_eq!(broker.vitals.drained(), Some(BrokerId(1)), "{symptom}");
            assert_eq!(broker.vitals.hidden(), None, "it still leads");
        }
        assert_eq!([0, 1].map(|at| cluster.brokers[at].vitals.is_cut_off()), [symptom == "CutLink"; 2]);
    }
}

#[test]
fn nobody_is_blamed_for_a_distance_a_death_a_hiccup_or_a_common_fault() {
    let faults: [Fault; 9] = [
        |it| *it = Cluster::new(3, |_, b, _, _| Some(if b == 2 { 300 } else { 0 })),
        |it| it.network = |_, b, _, _| (b != 2).then_some(0),
        |it| it.network = |_, b, at, _| Some(if b == 2 { 7_000_u64.saturating_sub(at) } else { 0 }),
        |it| it.network = |_, _, _, _| Some(400),
        |it| {
            it.network = |_, _, _, _| Some(200);
            it.run(25);
            it.brokers[1] = broker(1, 0);
            it.brokers[2] = broker(2, 0);
        },
        |it| {
            it.network = |_, b, at, _| (b != 2 || !(17_000..18_000).contains(&at)).then_some(200);
            it.run(12);
            it.brokers[2] = broker(2, 0);
        },
        |it| {
            it.network = |_, _, _, _| Some(200);
            it.run(5);
            it.brokers[1] = broker(1, 0);
            it.brokers[2] = broker(2, 0);
        },
        |it| it.brokers.iter_mut().for_each(|one| one.flush = Some(2_000)),
        |it| it.brokers.iter_mut().for_each(|one| one.skew = DAY),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let mut cluster = Cluster::sound(3);
        fault(&mut cluster);
        cluster.run(40);
        assert!(cluster.brokers.iter().all(|one| one.vitals.degraded().is_empty()), "{number}");
        assert_eq!(cluster.brokers[2].vitals.is_cut_off(), number == 1);
    }
}

#[test]
fn only_the_worst_broker_is_drained_and_only_if_the_key_allows_it() {
    let mut cluster = Cluster::sound(7);
    for (sick, flush, drained) in [(1, None, 1), (2, Some(500), 2), (3, Some(500), 2)] {
        cluster.brokers[sick].flush = flush;
        cluster.run(10);
        assert_eq!(cluster.drained(), [drained]);
    }
    cluster.may_drain = false;
    cluster.run(1);
    assert!(cluster.drained().is_empty());
    assert_eq!(cluster.brokers[0].vitals.degraded()[0].symptom, Symptom::FailedDisk);
}

#[test]
fn a_drain_ends_after_a_quiet_time_that_grows() {
    let mut cluster = Cluster::sound(3);
    for quiet in [60, 240] {
        cluster.brokers[1].flush = Some(500);
        cluster.run(10);
        cluster.brokers[1].flush = Some(0);
        cluster.run(quiet);
        assert!(matches!(cluster.brokers[0].vitals.degraded()[0].quiet_seconds, Some(3..=5)));
        assert!(cluster.drained() == [1] && !cluster.brokers[0].vitals.is_slow(BrokerId(1)));
        cluster.run(5);
        assert!(cluster.drained().is_empty());
    }
}

#[test]
fn a_link_that_turns_slow_between_the_last_two_brokers_is_blamed_when_a_third_returns() {
    let mut cluster = Cluster::sound(3);
    cluster.network = |_, b, _, _| (b != 2).then_some(300);
    cluster.run(60);
    assert!(cluster.drained().is_empty());
    cluster.network = |_, b, _, _| Some(if b == 2 { 0 } else { 300 });
    cluster.run(5);
    assert_eq!(cluster.drained(), [1]);
}

#[test]
fn a_broker_that_starts_behind_a_cut_is_drained_unless_it_leads() {
    let down: [Network; 2] = [|a, _, _, _| (a != 0).then_some(0), |a, b, _, _| (a != 1 && b != 1).then_some(0)];
    let cut: [Network; 2] = [|_, b, _, _| (b != 1).then_some(0), |a, _, _, _| (a != 1).then_some(0)];
    // Only broker 0 leads nothing.
    for (started, partner, network, drained) in [(0_usize, 1, cut[0], 0), (1, 0, cut[0], 1), (1, 2, cut[1], 2)] {
        let mut cluster = Cluster::sound(3);
        cluster.network = down[started];
        cluster.run(10);
        cluster.brokers[started] = broker(started, 0);
        cluster.network = network;
        cluster.run(15);
        for one in &cluster.brokers {
            let verdicts = one.vitals.degraded();
            assert_eq!((one.vitals.drained(), verdicts.len()), (Some(BrokerId(drained)), 1), "{verdicts:?}");
        }
        let Broker { monitor, vitals, .. } = &cluster.brokers[started];
        assert_eq!(vitals.newer_conditions(&mut 0).unwrap().lost, [(BrokerId(partner), true)]);
        assert!(monitor.has_cut_link());
    }
}

#[test]
fn a_death_is_confirmed_without_a_wait_for_the_next_sample() {
    let mut cluster = Cluster::sound(3);
    cluster.network = |a, _, _, _| (a != 0).then_some(0);
    let now = time(cluster.now, 0).instant;
    for (at, lost) in [(1, vec![]), (2, vec![(BrokerId(0), false)])] {
        cluster.brokers[at].monitor.session_closed(now, BrokerId(0));
        cluster.step(at);
        cluster.step(1);
        assert_eq!(cluster.brokers[1].vitals.newer_conditions(&mut 0).unwrap().lost, lost);
    }
}

#[test]
fn a_broker_has_a_handicap_if_others_can_change_the_metadata_much_better() {
    let faults: [(Option<Handicap>, Fault); 8] = [
        (None, |it| {
            it.is_forced = true;
            it.network = |_, _, _, _| None;
        }),
        (None, |it| it.brokers[0].flush = Some(500)),
        (None, |it| {
            it.brokers[0].flush = None;
            it.may_drain = false;
        }),
        (None, |it| it.network = |a, b, _, _| ((a, b) != (0, 1)).then_some(0)),
        (Some(Handicap::Stuck), |it| it.brokers[0].flush = None),
        (Some(Handicap::Stale), |it| {
            it.brokers[0].flush = Some(NEVER);
            it.brokers[2].epoch = 1;
        }),
        (Some(Handicap::Isolated(Some(BrokerId(1)))), |it| it.network = |a, _, _, _| (a != 0).then_some(0)),
        (Some(Handicap::Isolated(Some(BrokerId(2)))), |it| {
            it.network = |_, _, _, _| None;
            it.brokers[0].monitor.session_closed(Instant::ZERO, BrokerId(1));
        }),
    ];
    for (handicap, fault) in faults {
        let mut cluster = Cluster::sound(3);
        fault(&mut cluster);
        cluster.run(10);
        assert_eq!(cluster.brokers[0].vitals.handicap(), handicap);
        let hidden = matches!(handicap, Some(Handicap::Stuck | Handicap::Stale)).then_some(BrokerId(0));
        assert!(cluster.brokers.iter().all(|one| (one.vitals.hidden(), one.vitals.stuck()) == (hidden, hidden)));
    }
}

#[test]
fn a_lost_listener_stays_lost_while_one_peer_says_so() {
    let mut cluster = Cluster::sound(3);
    for (peer, has_lost, drained) in [(0, true, 0), (2, true, 1), (0, false, 1), (2, false, 0)] {
        cluster.brokers[peer].vitals.set_listeners(Vec::from_iter(has_lost.then_some((BrokerId(1), false))));
        cluster.run(70);
        assert_eq!(cluster.drained().len(), drained);
    }
}

#[test]
fn a_load_that_fills_the_links_of_any_leader_moves_once() {
    let mut cluster = Cluster::sound(3);
    cluster.network = |a, _, _, _| Some(if a == 0 { 300 } else { 0 });
    cluster.run(9);
    cluster.network = |_, b, _, _| Some(if b == 2 { 300 } else { 0 });
    for _ in 0..200 {
        assert_eq!(cluster.drained(), [0]);
        cluster.run(1);
    }
}

#[test]
fn one_clock_moves_no_time_and_most_clocks_do() {
    for (count, skew) in [(2, DAY), (2, -DAY), (3, DAY), (3, -DAY)] {
        let mut cluster = Cluster::sound(count);
        cluster.brokers[1].skew = skew;
        for _ in 0..10 {
            assert_eq!([cluster.errors(0), cluster.errors(1)], [(0, 0); 2]);
            cluster.run(1);
        }
        cluster.brokers[1] = broker(1, skew);
        assert!(cluster.errors(1).1 <= -START, "a start deletes nothing");
        cluster.run(1);
        assert_eq!(cluster.errors(1), (0, 0));
        cluster.brokers[0].skew = skew;
        cluster.run(1);
        assert!((0..count).all(|at| cluster.errors(at) == (skew, skew)));
    }
}

#[test]
fn of_two_unconfirmed_clocks_the_later_one_stamps_and_the_earlier_one_deletes() {
    let mut cluster = Cluster { brokers: vec![broker(0, 0), broker(1, DAY)], ..Cluster::sound(2) };
    cluster.run(1);
    assert_eq!([cluster.errors(0), cluster.errors(1)], [(DAY, 0); 2]);
    assert_eq!(cluster.brokers[1].clock.last_hold(), Some(ClockHold::Disputed(Duration::from_secs(86_400))));
}

#[test]
fn a_single_broker_doubts_a_jump_for_an_hour_or_until_it_is_undone() {
    let clock = ClusterClock::default();
    clock.start(true);
    let readings =
        [(0, 0, 0), (1, DAY, DAY), (2, 0, 0), (3, DAY, DAY), (3_602, DAY, DAY), (3_603, DAY, 0), (3_604, 0, 0)];
    for (second, skew, doubt) in readings {
        let raw = time(second * 1_000, skew);
        assert_eq!((clock.read(raw), clock.last_hold().is_some()), ((raw, doubt), doubt > 0), "{second}");
    }
}

#[test]
fn broken_rules_are_noticed() {
    assert_noticed(
        "vitals/tests.rs",
        &[
            (Mutation::IgnoreSlowDisk, each_fault_is_blamed_on_its_broker_by_all),
            (Mutation::IgnoreLinks, each_fault_is_blamed_on_its_broker_by_all),
            (Mutation::DrainAll, only_the_worst_broker_is_drained_and_only_if_the_key_allows_it),
            (Mutation::TrustOwnClock, one_clock_moves_no_time_and_most_clocks_do),
        ],
    );
}

#[test]
fn closed_sessions_do_not_hasten_a_verdict() {
    let mut cluster = Cluster::sound(3);
    cluster.brokers[1].flush = None;
    cluster.run(1);
    for _ in 0..20 {
        cluster.brokers[1].monitor.session_closed(time(cluster.now, 0).instant, BrokerId(2));
        cluster.step(1);
    }
    assert_eq!(cluster.brokers[1].vitals.degraded(), []);
    cluster.run(2);
    assert_eq!(cluster.drained(), [1]);
}

#[test]
fn the_wait_for_another_clock_ends() {
    let alone = broker(0, 0);
    for (now, is_starting) in [(0, true), (9_000, true), (11_000, false)] {
        assert!(alone.clock.doubt(time(now, 0)) > 0);
        assert_eq!(alone.clock.is_starting(), is_starting);
    }
}
