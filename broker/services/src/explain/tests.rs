//! Tests of the explanations. Each case changes the facts of a healthy partition, and lists the expected sentences.

use millrace_cluster::vitals::{Degradation, Symptom};
use millrace_cluster::{Leader, Liveness};
use millrace_metadata::{Assignment, Reassignment};
use millrace_node::api::reports::{DiskFault, ReplicaReport, ReportedVoters};
use millrace_types::{BrokerId, DirectoryId};

use super::facts::BrokerFacts;
use super::*;
use crate::mirrors::{MirrorFacts, MirrorProgress, MirrorState};
use crate::unmovable::{Reason, Unmovable};

fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// The facts about partition `t-7`, which has replicas on brokers 1 to 3. Broker 4 builds the explanation.
struct Fixture {
    topic: TopicFacts,
    partition: PartitionFacts,
}

impl Fixture {
    /// Broker 1 leads, and all logs end at offset 50,000.
    fn healthy() -> Self {
        let broker = BrokerFacts { has_session: true, unreachable: Some(Vec::new()), ..BrokerFacts::default() };
        let topic = TopicFacts {
            name: "t".to_owned(),
            min_in_sync: 1,
            waits_for_all: true,
            me: BrokerId(4),
            brokers: (1..=4).map(|id| (BrokerId(id), broker.clone())).collect(),
            operations: BTreeMap::from([(9, "decommission")]),
            has_acceptors: true,
        };
        let report = ReplicaReport { log_end: 50_000, epoch: 3, leader: Some(BrokerId(1)), ..ReplicaReport::default() };
        let partition = PartitionFacts {
            number: 7,
            assignment: Assignment::new(ids(&[1, 2, 3])),
            known_leader: None,
            last_in_sync: Vec::new(),
            reports: (1..=3).map(|id| (BrokerId(id), report.clone())).collect(),
            wiped: Vec::new(),
            unmovable: None,
            tiers: None,
            mirror: None,
        };
        let mut fixture = Self { topic, partition };
        fixture.in_sync(&[1, 2, 3]);
        fixture
    }

    fn broker(&mut self, id: i32) -> &mut BrokerFacts {
        self.topic.brokers.get_mut(&BrokerId(id)).expect("one of the four")
    }

    fn report(&mut self, id: i32) -> &mut ReplicaReport {
        self.partition.reports.entry(BrokerId(id)).or_default()
    }

    fn in_sync(&mut self, brokers: &[i32]) -> &mut Self {
        self.report(1).in_sync = ids(brokers);
        self.partition.last_in_sync = ids(brokers);
        self.partition.known_leader = Some(Leader { broker: BrokerId(1), epoch: 3, in_sync: ids(brokers).into() });
        self
    }

    /// Removes the reports of broker `id`, as if its client port did not answer. Its peer sessions stay up.
    fn silence(&mut self, id: i32) -> &mut Self {
        self.broker(id).unreachable = None;
        self.partition.reports.remove(&BrokerId(id));
        self
    }

    fn cut(&mut self, one: i32, other: i32) -> &mut Self {
        for (from, to) in [(one, other), (other, one)] {
            self.broker(from).unreachable.iter_mut().for_each(|list| list.push(BrokerId(to)));
            self.broker(to).has_session &= from != 4;
        }
        self
    }

    fn stop(&mut self, id: i32) -> &mut Self {
        (1..=4).filter(|other| *other != id).fold(self.silence(id), |fixture, other| fixture.cut(id, other))
    }

    /// Makes all replicas report that there is no leader. Broker 4, which builds the explanation, still believes that
    /// broker 1 leads, unless it has lost its session with broker 1.
    fn depose(&mut self) -> &mut Self {
        for report in self.partition.reports.values_mut() {
            report.leader = None;
            report.in_sync = Vec::new();
        }
        if !self.broker(1).has_session {
            self.partition.known_leader = None;
        }
        self
    }

    fn fault(&mut self, id: i32, fault: DiskFault) -> &mut Self {
        self.report(id).faults.insert(fault);
        self
    }

    fn degrade(&mut self, id: i32, symptom: Symptom) -> &mut Self {
        let verdict = Degradation::new(BrokerId(id), symptom, true);
        self.broker(id).degradation = Some(verdict);
        self
    }

    fn behind(&mut self, id: i32, records: u16) -> &mut Self {
        self.report(id).log_end = 50_000 - i64::from(records);
        self.report(1).max_lag = records.into();
        self
    }

    fn witness(&mut self) -> &mut Self {
        self.partition.assignment = Assignment { witness: Some(BrokerId(3)), ..Assignment::new(ids(&[1, 2])) };
        self.partition.reports.remove(&BrokerId(3));
        self.in_sync(&[1, 2])
    }

    fn moving(&mut self, operation: Option<u64>) -> &mut Self {
        let replicas = ids(&[1, 2, 4]);
        let leaving = Vec::new();
        let leaving_witnesses = Vec::new();
        let target = Reassignment { epoch: 1, replicas, witness: None, leaving, leaving_witnesses, operation };
        self.partition.assignment.reassignment = Some(target);
        self.report(4).log_end = 20_000;
        self
    }

    fn mirror(&mut self, state: MirrorState, cause: Option<&str>) -> &mut Self {
        let progress = MirrorProgress { state, lag: 1_200, lag_seconds: 600, ..MirrorProgress::default() };
        let cause = cause.map(str::to_owned);
        let bytes_per_second = Some(1_000);
        self.partition.mirror = Some(MirrorFacts { progress, cause, bytes_per_second });
        self
    }

    fn voters(&mut self, by: i32, generation: u32, voters: &[i32]) -> &mut Self {
        let keys = ids(voters).into_iter().map(|id| (id, DirectoryId::from_u128(1))).collect();
        self.report(by).voters = Some(ReportedVoters { generation, keys, ..ReportedVoters::default() });
        self
    }

    fn with(&mut self, change: impl FnOnce(&mut Self)) -> &mut Self {
        change(self);
        self
    }
}

/// A test case: a change to the healthy fixture, the expected health, text expected in the summary, and texts expected
/// in the findings or advice. A text that begins with `!` must not appear.
type Case = (fn(&mut Fixture) -> &mut Fixture, Health, &'static str, &'static [&'static str]);

fn check(cases: &[Case]) {
    for (change, health, summary, parts) in cases {
        let mut fixture = Fixture::healthy();
        change(&mut fixture);
        let found = explain(&fixture.topic, &fixture.partition);
        assert!(found.health == *health && found.summary.contains(summary), "{health:?}, {summary}: {found:#?}");
        let text = [found.findings.join("\n"), found.advice.join("\n")].concat();
        assert_eq!(text.is_empty(), *health == Health::Healthy, "a healthy partition has one line: {found:#?}");
        for part in *parts {
            let (part, is_expected) = part.strip_prefix('!').map_or((*part, true), |part| (part, false));
            assert_eq!(text.contains(part), is_expected, "{part}: {found:#?}");
        }
    }
}

#[test]
fn harmless_facts_leave_a_partition_healthy() {
    let all = "Broker 1 leads, and brokers 1, 2 and 3 are in sync.";
    check(&[
        (|s| s, Health::Healthy, all, &[]),
        (|s| s.behind(2, 9_999), Health::Healthy, all, &[]),
        (|s| s.behind(2, 20_000).with(|s| s.report(1).max_lag = 5), Health::Healthy, all, &[]),
        (|s| s.behind(2, 20_000).with(|s| s.topic.waits_for_all = false), Health::Healthy, all, &[]),
        (|s| s.silence(1).with(|s| s.broker(1).is_outdated = true), Health::Healthy, all, &[]),
        (|s| s.cut(2, 3).cut(3, 4), Health::Healthy, all, &[]),
        (|s| s.with(|s| s.topic.min_in_sync = 5), Health::Healthy, all, &[]),
        (|s| s.witness(), Health::Healthy, "brokers 1 and 2 are in sync", &[]),
    ]);
}

#[test]
fn a_missing_follower_is_named_with_its_cause() {
    const UNDER: Health = Health::UnderReplicated;
    check(&[
        (
            |s| s.in_sync(&[1, 2]).behind(3, 1_200).stop(3),
            UNDER,
            "broker 3 to return",
            &["epoch 3", "brokers 1, 2 and 3; a majority is 2", "1,200 records behind", "replace 3 NEW", "!gossip"],
        ),
        (|s| s.in_sync(&[1, 2]).stop(3), UNDER, "broker 3 to return", &["Broker 3 is out of sync.", "!behind"]),
        (|s| s.in_sync(&[1]).behind(3, 5).stop(3).stop(2), UNDER, "broker 2 to return", &["!behind"]),
        (|s| s.in_sync(&[1, 2]).behind(3, 1), UNDER, "broker 3 to catch up", &["1 record behind", "!Start"]),
        (|s| s.in_sync(&[1, 2]).cut(1, 3), UNDER, "a session between brokers 1 and 3", &["both run", "!Start"]),
        (|s| s.in_sync(&[1, 2]).fault(3, DiskFault::NoRoom), UNDER, "disk space on broker 3", &["reserve"]),
        (|s| s.in_sync(&[1, 2]).fault(3, DiskFault::Full), UNDER, "room on the disk of broker 3", &["is full"]),
        (
            |s| s.in_sync(&[1, 2]).with(|s| s.partition.reports.retain(|id, _| id.0 != 3)),
            UNDER,
            "broker 3 to open its replica",
            &[],
        ),
        (|s| s.stop(3), UNDER, "broker 3 to return", &["acks=all wait for broker 3"]),
        (
            |s| s.stop(3).with(|s| s.broker(3).gossip = Some(Liveness::Alive)),
            UNDER,
            "broker 3 to return",
            &["seen a moment ago", "only one direction"],
        ),
        (|s| s.stop(3).with(|s| s.broker(3).is_leaving = true), UNDER, "the place of broker 3", &["!Start"]),
        (|s| s.witness().stop(3), UNDER, "broker 3 to return", &["Broker 3 is a witness"]),
        (|s| s.fault(2, DiskFault::Corrupt), UNDER, "repair of corrupt records on broker 2", &["!acks=all"]),
    ]);
}

#[test]
fn slow_and_refused_writes_are_explained() {
    check(&[
        (|s| s.behind(2, 10_000), Health::Slow, "broker 2 to catch up", &["10,000 records", "wait for broker 2"]),
        (|s| s.fault(2, DiskFault::Hung), Health::Slow, "disk of broker 2 to answer", &["wait for broker 2"]),
        (|s| s.fault(1, DiskFault::Hung), Health::Slow, "disk of broker 1 to answer", &["hangs"]),
        (|s| s.fault(1, DiskFault::Full), Health::Unwritable, "room on the disk of broker 1", &["retention.bytes"]),
        (|s| s.fault(1, DiskFault::Failed), Health::Unwritable, "a restart of broker 1", &["a flush failed"]),
        (
            |s| s.fault(1, DiskFault::Failed).with(|s| s.report(1).violation = Some("a <= b (2 > 1)".to_owned())),
            Health::Unwritable,
            "a restart of broker 1",
            &["violated invariant: a <= b (2 > 1)", "report it", "!a flush failed"],
        ),
        (
            |s| s.fault(1, DiskFault::Failed).with(|s| s.report(1).reopening = Some("a swap failed".to_owned())),
            Health::Unwritable,
            "broker 1 to open its replica",
            &["offline: a swap failed", "needs no restart", "!a flush failed"],
        ),
        (
            |s| s.in_sync(&[1, 2]).stop(3).with(|s| s.topic.min_in_sync = 3),
            Health::Unwritable,
            "3 in-sync replicas (min.insync.replicas), and has 2",
            &["Start broker 3", "topic alter t --config min.insync.replicas=2"],
        ),
    ]);
}

#[test]
fn a_degraded_or_silent_broker_is_named_where_it_matters() {
    const DISK: Symptom = Symptom::SlowDisk(500, 2);
    check(&[
        (|s| s.silence(1), Health::Slow, "broker 1 to answer", &["has not reported"]),
        (|s| s.degrade(3, DISK).silence(3), Health::Slow, "broker 3, which is degraded", &["500 ms", "is drained"]),
        (
            |s| s.degrade(3, DISK).in_sync(&[1, 2]),
            Health::UnderReplicated,
            "broker 3 to recover",
            &["500 ms", "throttling", "Writes do not wait"],
        ),
        (|s| s.degrade(3, DISK).with(|s| s.topic.waits_for_all = false), Health::Healthy, "leads", &[]),
        (|s| s.degrade(3, DISK).depose(), Health::Unavailable, "an election", &["500 ms"]),
        (|s| s.degrade(3, Symptom::SlowLink(BrokerId(1), 300)), Health::Slow, "300 ms", &["MTU"]),
        (|s| s.degrade(3, Symptom::SlowLink(BrokerId(2), 300)), Health::Healthy, "leads", &[]),
        (|s| s.degrade(1, Symptom::SlowLink(BrokerId(4), 300)), Health::Healthy, "leads", &[]),
        (|s| s.degrade(1, Symptom::ListenerLost), Health::Slow, "listener", &["advertised"]),
        (|s| s.degrade(2, Symptom::ListenerLost), Health::Healthy, "leads", &[]),
    ]);
}

#[test]
fn a_move_names_its_operation() {
    const MOVING: Health = Health::Moving;
    check(&[
        (
            |s| s.moving(Some(9)),
            MOVING,
            "broker 4 to catch up",
            &["Operation 9 (decommission) moves it", "to brokers 1, 2 and 4", "30,000 records behind", "cancel 9"],
        ),
        (|s| s.moving(None), MOVING, "broker 4 to catch up", &["A reassignment moves", "!cancel"]),
        (|s| s.moving(Some(8)).in_sync(&[1, 2, 3, 4]), MOVING, "complete the move", &["A reassignment", "!behind"]),
        (
            |s| s.moving(None).in_sync(&[1, 2, 3, 4]).with(|s| s.topic.has_acceptors = false),
            MOVING,
            "a majority of the acceptors",
            &[],
        ),
    ]);
}

#[test]
fn the_voters_are_those_of_the_newest_configuration() {
    check(&[
        (
            |s| s.voters(1, 1, &[1]).voters(2, 0, &[1, 2, 3]).in_sync(&[1]),
            Health::UnderReplicated,
            "broker 2 to catch up",
            &["Broker 1 is the only voter.", "!The voters are"],
        ),
        (
            |s| s.moving(None).voters(2, 0, &[1, 2, 3, 4]).stop(1).stop(3).depose(),
            Health::Unavailable,
            "3 of its 4 voters are needed, and it has 2",
            &["The voters are brokers 1, 2, 3 and 4", "--voters 2,4 "],
        ),
        (
            |s| {
                s.partition.assignment = Assignment::new(ids(&[1]));
                s.moving(None).voters(2, 0, &[1]).depose().with(|s| s.partition.wiped = ids(&[1]))
            },
            Health::Unavailable,
            "the replica on broker 1",
            &["Broker 1 has a new data directory", "--voters 1,2,4 "],
        ),
    ]);
}

#[test]
fn a_restore_is_advised_only_if_no_replica_has_records() {
    fn wiped(fixture: &mut Fixture) -> &mut Fixture {
        fixture.partition.wiped = ids(&[1, 2, 3]);
        fixture.behind(1, 50_000).behind(2, 50_000).depose()
    }
    check(&[
        (|s| wiped(s.behind(3, 50_000)), Health::Unavailable, "and it has 0", &["topic restore t --replace", "!force"]),
        (wiped, Health::Unavailable, "and it has 1", &["--voters 3 ", "!topic restore"]),
        (|s| wiped(s.stop(3)), Health::Unavailable, "and it has 0", &["Start broker 3.", "!topic restore"]),
        (|s| wiped(s.moving(None).behind(3, 50_000)), Health::Unavailable, "and it has 0", &["topic restore t"]),
        (
            |s| wiped(s.moving(None).voters(4, 0, &[1, 2, 3, 4]).behind(3, 50_000)),
            Health::Unavailable,
            "and it has 1",
            &["--voters 4 ", "!topic restore"],
        ),
    ]);
}

#[test]
fn an_empty_replica_is_no_way_on_for_a_partition_that_cannot_move() {
    fn stuck(fixture: &mut Fixture) -> &mut Fixture {
        let operation = (9, "heal");
        fixture.partition.unmovable =
            Some(Unmovable { broker: BrokerId(1), reason: Reason::NoLeader, operation, may_decommission: true });
        fixture.witness().stop(1).depose()
    }
    fn emptied(fixture: &mut Fixture) -> &mut Fixture {
        fixture.partition.wiped = ids(&[2]);
        stuck(fixture.behind(2, 50_000))
    }
    check(&[
        (stuck, Health::Unavailable, "an election", &["!topic delete"]),
        (emptied, Health::Unavailable, "and it has 1", &["Start broker 1.", "topic delete t`"]),
    ]);
}

#[test]
fn a_missing_leader_is_explained() {
    const NONE: Health = Health::Unavailable;
    check(&[
        (|s| s.stop(1).depose(), NONE, "an election", &["Start broker 1.", "!force"]),
        (|s| s.stop(1).with(|s| s.partition.known_leader = None), NONE, "an election", &["No broker leads"]),
        (
            |s| s.stop(2).stop(3).depose(),
            NONE,
            "a majority: 2 of its 3 voters are needed, and it has 1",
            &["Start brokers 2 and 3.", "broker 1 ends at offset 50000", "force t 7 --voters 1 --accept-loss"],
        ),
        (|s| s.stop(1).stop(2).stop(3).depose(), NONE, "and it has 0", &["!force"]),
        (|s| s.stop(1).cut(2, 3).depose(), NONE, "a session between brokers 2 and 3", &["!force"]),
        (|s| s.cut(2, 3).depose(), NONE, "an election", &["no session between brokers 2 and 3"]),
        (
            |s| s.stop(1).fault(2, DiskFault::Corrupt).depose(),
            NONE,
            "the repair of corrupt",
            &["Start broker 1.", "!force"],
        ),
        (|s| s.stop(1).fault(2, DiskFault::Hung).depose(), NONE, "and it has 1", &["broker 2 hangs"]),
        (
            |s| s.behind(2, 50_000).stop(1).depose().with(|s| s.partition.wiped = ids(&[2, 3])),
            NONE,
            "and it has 1",
            &["Broker 2 has a new data directory", "!Broker 3 has a new", "--voters 3 "],
        ),
        (|s| s.witness().in_sync(&[1]).stop(1).depose(), NONE, "acknowledged records, on broker 1", &["--voters 2 "]),
        (
            |s| s.stop(1).depose().with(|s| s.partition.assignment = Assignment::new(ids(&[1]))),
            NONE,
            "the replica on broker 1",
            &["the only replica", "!force"],
        ),
        (|s| s.cut(1, 4), NONE, "a session between brokers 1 and 4", &["Broker 1 leads", "ask broker 4"]),
        (
            |s| s.silence(1).cut(1, 4).with(|s| s.partition.known_leader = None),
            NONE,
            "a session between brokers 1 and 4",
            &["Broker 1 leads", "!election"],
        ),
    ]);
}

#[test]
fn a_mirror_names_the_cause_of_its_lag_or_its_stop() {
    use MirrorState::{Behind, Copying, Following, Stopped};
    check(&[
        (|s| s.mirror(Following, Some("an election")), Health::Healthy, "1,200 records behind", &[]),
        (|s| s.mirror(Copying, None), Health::Healthy, "first copy", &[]),
        (|s| s.mirror(Copying, Some("no READ")), Health::Slow, "its link", &["no READ"]),
        (|s| s.mirror(Behind, None), Health::Slow, "its source", &["10 minutes", "not catch up", "1.00 kB/s"]),
        (|s| s.mirror(Behind, Some("no route")), Health::Slow, "its link", &["no route", "!adopt.bytes"]),
        (|s| s.mirror(Stopped, Some("truncated")), Health::Stopped, "a promotion", &["truncated", "recopy t`"]),
    ]);
}

#[test]
fn of_ten_thousand_partitions_the_worst_are_explained_and_all_are_counted() {
    let healthy = Fixture::healthy();
    let mut ill = Fixture::healthy();
    ill.depose();
    let partition = |number| {
        let fixture = if number == 9_000 { &ill } else { &healthy };
        PartitionFacts { number, ..fixture.partition.clone() }
    };
    let partitions = (0..10_000).map(partition).collect();
    let found = explain_all(GatheredFacts { topic: healthy.topic.clone(), partitions, notes: Vec::new() }, None);
    let first: Vec<i32> = found.partitions.iter().take(3).map(|one| one.partition).collect();
    assert_eq!((first, found.partitions.len(), found.omitted), (vec![9_000, 0, 1], 100, 9_900));
    let counts = serde_json::to_value(&found.counts).expect("JSON");
    assert_eq!(counts, serde_json::json!({Health::Healthy.name(): 9_999, Health::Unavailable.name(): 1}));
}
