//! Tests that the events of an ordinary day cause no verdict, and that an operator can end a drain.

use std::cell::Cell;
use std::time::Duration;

use millrace_types::BrokerId;

use super::{Cluster, DAY, Fault, NEVER, broker, time};
use crate::mutation::{Mutation, assert_noticed};
use crate::vitals::message::{Message, Report};
use crate::vitals::{ClusterClock, Degradation, Symptom};

const SOUND: super::Network = |_, _, _, _| Some(0);

fn stall(cluster: &mut Cluster, at: usize, millis: u64) {
    cluster.brokers[at].stalled_until = cluster.now + millis;
    cluster.run_millis(millis);
}

/// Lets `network` last for `millis`.
fn blip(cluster: &mut Cluster, millis: u64, network: super::Network) {
    cluster.network = network;
    cluster.run_millis(millis);
    cluster.network = SOUND;
}

/// Delays the pings of broker 1 by 600 ms.
fn congest(cluster: &mut Cluster) {
    blip(cluster, 250, |a, b, _, _| Some(if a == 1 || b == 1 { 600 } else { 0 }));
    cluster.run_millis(750);
}

/// Delays the pings like [`congest`], while all brokers move a record of `bytes`.
fn move_record(cluster: &mut Cluster, bytes: usize) {
    cluster.brokers.iter_mut().for_each(|one| one.monitor.carried(time(cluster.now, 0).instant, bytes));
    congest(cluster);
}

/// Lets `event` begin once in each `period` of milliseconds, for two minutes. Returns the first verdict.
fn first_verdict(count: usize, period: u64, event: Fault) -> Option<Degradation> {
    let mut cluster = Cluster::sound(count);
    (0..120_000 / period).find_map(|_| {
        let next = cluster.now + period;
        event(&mut cluster);
        cluster.run_millis(next - cluster.now);
        cluster.brokers.iter().find_map(|one| one.vitals.degraded().pop())
    })
}

#[test]
fn noise_causes_no_verdict() {
    let noises: [(&str, u64, Fault); 12] = [
        ("short stalls", 6_050, |it| stall(it, 1, 700)),
        ("long stalls", 6_050, |it| stall(it, 1, 2_000)),
        ("stalls in a row", 30_000, |it| [1, 1, 2].into_iter().for_each(|at| stall(it, at, 2_000))),
        ("stalls that end sessions", 6_050, |it| {
            it.brokers[1].stalled_until = it.now + 2_000;
            it.run_millis(400);
            blip(it, 1_800, |a, b, _, _| (a != 1 && b != 1).then_some(0));
        }),
        ("a catch-up after each stall", 6_050, |it| {
            stall(it, 1, 2_000);
            it.run_millis(500);
            congest(it);
        }),
        ("blips of one link", 10_000, |it| blip(it, 3_000, |a, b, _, _| ((a, b) != (0, 1)).then_some(0))),
        ("blips that TCP prolongs", 15_000, |it| {
            blip(it, 3_000, |a, b, at, _| Some(if a == 1 || b == 1 { 3_000 - (at - 5_000) % 15_000 } else { 0 }));
        }),
        ("a frozen filesystem", 6_000, |it| {
            it.brokers[1].flush = Some(NEVER);
            it.run_millis(2_500);
            it.brokers[1].flush = Some(0);
        }),
        ("large records", 3_000, |it| move_record(it, 30 << 20)),
        ("smaller records on narrow links", 3_000, |it| move_record(it, 3_500_000)),
        ("a paused machine", 60_000, |it| {
            it.brokers[1].stalled_until = it.now + 40_000;
            it.run(3);
            blip(it, 37_200, |a, b, _, _| (a != 1 && b != 1).then_some(0));
        }),
        ("clocks that wake apart", 20_000, |it| {
            for at in 0..it.brokers.len() {
                it.brokers[at].skew += DAY;
                it.run(if at == 0 { 3 } else { 0 });
            }
        }),
    ];
    for (name, period, noise) in noises {
        assert_eq!([3, 5].map(|count| first_verdict(count, period, noise)), [None; 2], "{name}");
    }
}

#[test]
fn a_broker_that_keeps_stalling_is_blamed_with_the_length_of_its_stalls() {
    let verdict = first_verdict(3, 4_050, |it| stall(it, 1, 700)).unwrap();
    assert!(verdict.broker == BrokerId(1) && matches!(verdict.symptom, Symptom::SlowLinks(400..=700)), "{verdict:?}");
    assert!(first_verdict(3, 3_000, congest).is_some(), "without a large record, the same delays are a fault");
    assert!(first_verdict(3, 3_000, |it| move_record(it, 1_000_000)).is_some(), "and with one too small for them");
}

#[test]
fn a_standstill_spoils_no_sample() {
    let mut cluster = Cluster::new(3, |_, _, _, _| Some(50));
    cluster.brokers[1].flush = Some(50);
    cluster.run(5);
    stall(&mut cluster, 1, 2_000);
    let own = cluster.brokers[1].vitals.newer_conditions(&mut 0).unwrap().speed(BrokerId(1));
    assert!(own.flush <= Duration::from_millis(50), "{own:?}");
}

#[test]
fn an_operator_ends_a_drain_for_an_hour_and_for_its_cause() {
    let faults: [Fault; 3] = [
        |it| it.brokers[1].flush = Some(500),
        |it| it.brokers[1].flush = None,
        |it| it.network = |a, b, _, _| ((a, b) != (0, 1)).then_some(0),
    ];
    for fault in faults {
        let mut cluster = Cluster::sound(3);
        fault(&mut cluster);
        cluster.run(10);
        assert_eq!(cluster.drained(), [1]);
        cluster.brokers[1].vitals.undrain();
        cluster.run(100);
        let verdicts = cluster.brokers[0].vitals.degraded();
        assert!(matches!(
            verdicts[..],
            [Degradation { is_drained: false, undrained_seconds: Some(3_490..=3_510), .. }]
        ));
        cluster.run(3_502);
        assert_eq!(cluster.drained(), [1]);
    }
}

#[test]
fn an_undrained_broker_hinders_no_other_drain() {
    let others: [(i32, Fault); 2] = [(2, |it| it.brokers[2].skew = DAY), (1, |it| it.brokers[1].skew = DAY)];
    for (drained, other) in others {
        let mut cluster = Cluster::sound(3);
        cluster.brokers[1].flush = Some(500);
        cluster.run(10);
        cluster.brokers[1].flush = Some(if drained == 1 { 0 } else { 500 });
        cluster.run(10);
        cluster.brokers[1].vitals.undrain();
        cluster.run(1);
        assert!(cluster.drained().is_empty());
        other(&mut cluster);
        cluster.run(10);
        assert_eq!(cluster.drained(), [drained]);
    }
}

#[test]
fn the_times_of_a_verdict_are_padding_to_an_older_release() {
    let plain = Degradation::new(BrokerId(1), Symptom::FailedDisk, true);
    let report = |verdict| Message::Report(Report { verdicts: vec![verdict], ..Report::default() });
    let timed = report(Degradation { quiet_seconds: Some(60), undrained_seconds: Some(7), ..plain });
    let body = timed.encode(0);
    assert_eq!(Message::decode(&body), Ok(timed));
    assert_eq!(Message::decode(&body.slice(..body.len() - 10)), Ok(report(plain)));
}

#[test]
fn a_clock_that_has_jumped_judges_timestamps_until_the_others_refute_it() {
    let lead = |cluster: &Cluster, at: usize| {
        let clock = &cluster.brokers[at].clock;
        let raw = time(cluster.now, cluster.brokers[at].skew);
        cluster.errors(at).0 + clock.unrefuted_lead(raw, clock.correct(raw))
    };
    for (count, skew) in [2, 3, 5].into_iter().flat_map(|count| [(count, DAY), (count, -DAY)]) {
        let mut cluster = Cluster::sound(count);
        cluster.run(20);
        for woken in 0..count {
            cluster.brokers[woken].skew = skew;
            for _ in 0..12 {
                assert!((0..=woken).all(|at| lead(&cluster, at) == skew), "{woken} of {count}");
                cluster.run_millis(50);
            }
        }
        cluster.brokers[0].skew = 2 * skew;
        cluster.run(11);
        assert_eq!(lead(&cluster, 0), skew);
    }
}

#[test]
fn a_single_broker_doubts_only_the_part_of_a_jump_that_it_has_not_slept() {
    thread_local!(static DAYS_ASLEEP: Cell<u64> = const { Cell::new(0) });
    let clock = ClusterClock::default();
    clock.prove_sleep_by(|| Duration::from_secs(86_400 * DAYS_ASLEEP.get()));
    clock.start(true);
    // The reading of second 1 comes from a thread that was interrupted by the sleep.
    for (second, asleep, skew, doubt) in
        [(0, 0, 0, 0), (2, 1, DAY, 0), (1, 1, 0, 0), (3, 1, DAY, 0), (4, 2, 3 * DAY, DAY)]
    {
        DAYS_ASLEEP.set(asleep);
        assert_eq!(clock.doubt(time(second * 1_000, skew)), doubt, "{second}");
    }
}

#[test]
fn a_start_among_slow_disks_blames_nobody() {
    let mut cluster = Cluster::sound(2);
    cluster.brokers[0].flush = Some(700);
    for _ in 0..2 {
        cluster.brokers[1].flush = Some(700);
        cluster.run(20);
        assert_eq!(cluster.brokers[0].vitals.degraded(), []);
        cluster.brokers[1] = broker(1, 0);
    }
}

#[test]
fn broken_rules_are_noticed() {
    assert_noticed(
        "vitals/tests/noise.rs",
        &[
            (Mutation::JudgeOneStall, noise_causes_no_verdict),
            (Mutation::JudgeShortCut, noise_causes_no_verdict),
            (Mutation::CountAftermath, noise_causes_no_verdict),
            (Mutation::BlameLargeRecord, noise_causes_no_verdict),
            (Mutation::MeasureOwnStall, a_standstill_spoils_no_sample),
            (Mutation::DrainAgain, an_operator_ends_a_drain_for_an_hour_and_for_its_cause),
            (Mutation::RefuseAfterSleep, a_clock_that_has_jumped_judges_timestamps_until_the_others_refute_it),
            (Mutation::DoubtSleep, a_single_broker_doubts_only_the_part_of_a_jump_that_it_has_not_slept),
        ],
    );
}
