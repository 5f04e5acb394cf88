//! Tests that partitions which lack a broker hold up no others, in the work on many partitions that is no heal or
//! rebalance. The core tests those.

use kafka_protocol::messages::ElectLeadersRequest;
use serde_json::Value;

use crate::common::joined::Joined;
use crate::common::shell::Shell;
use crate::common::until;

/// More than a broker hands over, or moves, at a time.
const BAD: usize = 17;

const NO_DRAIN: &str = "broker.degraded.drain.enable=false";

fn partitions(joined: &Joined, topic: &str) -> Vec<Value> {
    let answer = joined.broker(1).json("GET", &format!("/api/v1/topics/{topic}/partitions"), "").1;
    answer.get("partitions").unwrap_or(&answer).as_array().cloned().unwrap_or_default()
}

fn await_count(joined: &Joined, what: &str, topic: &str, count: usize, condition: impl Fn(&Value) -> bool) {
    until(what, || (partitions(joined, topic).iter().filter(|one| condition(one)).count() == count).then_some(()));
}

fn has_three_in_sync(partition: &Value) -> bool {
    partition["in_sync_replicas"].as_array().is_some_and(|ids| ids.len() == 3)
}

/// Loses broker 4, which has the only replica of `alone`, and shares `bad` with broker 2. It has no replica of `good`.
fn with_lost_broker(settings: &[&str]) -> (Joined, Shell) {
    let mut joined = Joined::start(3, settings);
    joined.await_acceptors(3);
    let shell = Shell(joined.client(1).to_owned());
    shell.run("topic create good --partitions 6 --replication-factor 3", 0);
    shell.run("topic create alone --partitions 1 --replication-factor 1", 0);
    shell.run(&format!("topic create bad --partitions {BAD} --replication-factor 2"), 0);
    joined.grow(&[]);
    joined.await_sessions();
    shell.run("cluster move alone 0 --to 4", 0);
    (0..BAD).for_each(|number| drop(shell.run(&format!("cluster move bad {number} --to 4,2 --no-wait"), 0)));
    await_count(&joined, "the moves", "bad", BAD, |one| one["moving"] == false && one["replicas"][0] == 4);
    shell.feed("a\n", "produce alone", 0);
    shell.feed("a\n", "produce good --partition 0", 0);
    // A partition that has left both its brokers gets its witness only after the move.
    shell.run("cluster wait --may-stop 4", 0);
    joined.take(4).kill();
    await_count(&joined, "the failover", "bad", BAD, |one| one["leader"] == 2);
    (joined, shell)
}

#[test]
fn drains_elections_reassignments_restore_points_and_refills_do_all_that_they_can() {
    let store = tempfile::tempdir().expect("a directory");
    let url = format!("remote.store.url={}", store.path().display());
    let manual = "auto.leader.rebalance.enable=false";
    let (mut joined, shell) = with_lost_broker(&[NO_DRAIN, manual, &url, "remote.backup.all.enable=true"]);

    shell.run("cluster drain 2 --force --no-wait", 0);
    await_count(&joined, "the drain", "good", 6, |one| one["leader"] == 1 || one["leader"] == 3);
    until("the cause", || shell.run("cluster status", 0).contains("has no other in-sync replica").then_some(()));
    shell.run("cluster undrain 2", 0);

    until("the preferred leaders", || {
        joined.broker(1).connect().call(&ElectLeadersRequest::default().with_topic_partitions(None), 2);
        (partitions(&joined, "good").iter().filter(|one| one["leader"] == 2).count() == 2).then_some(())
    });

    let point = shell.run("backup create", 5);
    assert!(point.contains("the point is published") && point.contains("partition 0 of alone"), "{point}");
    assert!(!point.contains("of good"), "{point}");

    joined.take(2).kill();
    std::fs::remove_dir_all(joined.directory(2)).expect("removed");
    await_count(&joined, "the loss", "good", 0, has_three_in_sync);
    joined.run(2, &[1], &["--broker-id", "2"]);
    await_count(&joined, "the refill", "good", 6, has_three_in_sync);

    (0..BAD).for_each(|number| drop(shell.run(&format!("cluster move bad {number} --to 1,3,4 --no-wait"), 0)));
    shell.run("cluster move good 0 --to 1,3", 0);
    assert!(partitions(&joined, "bad").iter().all(|one| one["moving"] == true));
}

#[test]
fn an_internal_topic_grows_although_some_of_its_partitions_are_lost() {
    const OFFSETS: &str = "__consumer_offsets";
    let mut joined = Joined::start(1, &[NO_DRAIN, "offsets.topic.num.partitions=12"]);
    let shell = Shell(joined.client(1).to_owned());
    shell.run("topic create t", 0);
    shell.feed("a\n", "produce t", 0);
    shell.run("consume t --group g --from-beginning --max 1", 0);
    joined.grow(&[]);
    (0..6).for_each(|number| drop(shell.run(&format!("cluster move {OFFSETS} {number} --to 2"), 0)));
    joined.take(2).kill();
    joined.grow(&[]);
    joined.grow(&[]);
    await_count(&joined, "the growth", OFFSETS, 6, has_three_in_sync);
}
