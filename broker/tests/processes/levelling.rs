//! Tests the notes about uneven brokers, the rebalance that begins by itself, and the preferred racks of leaders.

use crate::common::joined::Joined;
use crate::common::shell::Shell;
use crate::common::until;

/// On a busy machine a broker may count as degraded, and both features would then wait for the end of its drain.
const NO_DRAIN: &str = "broker.degraded.drain.enable=false";

/// Waits until the status has or lacks `text`, and returns it.
fn await_status(shell: &Shell, text: &str, is_wanted: bool) -> String {
    until(text, || Some(shell.run("cluster status", 0)).filter(|status| status.contains(text) == is_wanted))
}

/// The given count of each broker.
fn counts(joined: &Joined, field: &str) -> Vec<u64> {
    let status = joined.status(1);
    status["brokers"].as_array().expect("a list").iter().filter_map(|broker| broker[field].as_u64()).collect()
}

#[test]
fn a_lopsided_broker_is_noted_until_the_cluster_has_levelled_itself_by_the_disks() {
    let mut joined = Joined::start(1, &[NO_DRAIN]);
    let shell = Shell(joined.client(1).to_owned());
    shell.run("topic create t --partitions 12 --replication-factor 1", 0);
    shell.feed("a\n", "produce t", 0);
    joined.grow(&[]);
    assert!(await_status(&shell, "Broker 2 holds no replica", true).starts_with("healthy"));
    shell.run("cluster move t 0 --to 2", 0);
    await_status(&shell, "% of its fair share", true);

    // A third broker with a tiny limit deserves nothing.
    joined.grow(&["--set", "max.log.bytes=1MiB"]);
    shell.run("cluster config --set auto.rebalance.enable=on --set auto.rebalance.delay.ms=1s", 0);
    until("even brokers", || (counts(&joined, "replicas") == [6, 6, 0]).then_some(()));
    await_status(&shell, "(automatic rebalance): done", true);
    await_status(&shell, "fair share", false);
    await_status(&shell, "holds no replica", false);
    assert_eq!(shell.run("consume t --from-beginning --max 1", 0).matches('a').count(), 1);
}

#[test]
fn leaders_gather_in_the_preferred_racks_and_yield_to_a_drain() {
    let mut joined = Joined::start(1, &[NO_DRAIN, "leader.imbalance.check.interval.seconds=1"]);
    for rack in ["broker.rack=eu-b", "broker.rack=eu-c"] {
        joined.grow(&["--set", rack]);
    }
    let shell = Shell(joined.client(1).to_owned());
    shell.run("cluster wait", 0);
    shell.run("topic create t --partitions 6 --replication-factor 3", 0);
    let await_leaders =
        |wanted: [u64; 3]| until("the leaders", || (counts(&joined, "leaderships") == wanted).then_some(()));
    shell.run("cluster config --set leader.preferred.racks=EU-B,eu-c,eu-d", 0);
    await_leaders([0, 3, 3]);
    await_status(&shell, "names eu-d, where no broker holds data", true);
    assert!(shell.run("cluster move t 0 --leader 1", 5).contains("leader.preferred.racks"));

    shell.run("cluster drain 2 --force", 0);
    await_leaders([0, 0, 6]);
    shell.run("cluster drain 3 --force", 0);
    await_leaders([6, 0, 0]);
    shell.run("cluster undrain 2", 0);
    await_leaders([0, 6, 0]);
    shell.run("cluster undrain 3", 0);

    shell.run("cluster config --set leader.preferred.racks=", 0);
    await_status(&shell, "eu-d", false);
    await_leaders([2, 2, 2]);
}
