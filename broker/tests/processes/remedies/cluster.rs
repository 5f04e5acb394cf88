//! Scenes of several brokers.

use super::Operator;
use crate::common::joined::Joined;

/// Starts a broker for each list of arguments, and turns to the first.
pub(super) fn start(me: &mut Operator, brokers: &[&[&str]]) -> Joined {
    let mut joined = Joined::places(0, &["offsets.topic.num.partitions=1"]);
    for arguments in brokers {
        joined.grow(arguments);
    }
    joined.await_sessions();
    me.turn_to(joined.broker(1));
    me.awaits("cluster status", ": finalized");
    joined
}

pub(super) fn placement(me: &mut Operator) {
    let [a, b, c] = ["broker.rack=a", "broker.rack=b", "broker.rack=c"].map(|rack| ["--set", rack]);
    let _joined = start(me, &[&a, &a, &b, &[&c[..], &["--set", "log.retention.ms=1000000"]].concat()]);
    me.copy(&me.cause("settings-differ"), "cluster config").with("VALUE", "3d").succeeds();
    me.cured("settings-differ");

    me.run("topic create -r 1 -- -t", 0);
    me.feed(&("x".repeat(500_000) + "\n").repeat(8), "produce -- -t", 0);
    me.run("cluster rebalance --replicas 3 --rate 1kB/s --no-wait", 0);
    let explanation = me.awaits("explain -- -t", "cancels it");
    assert!(me.follow(&explanation, "cluster status").contains("rebalance"));
    me.follow(&explanation, "cluster cancel");
    me.awaits_end("explain -- -t", "moves it");

    me.follow(&me.cause("single-copy"), "cluster rebalance");
    me.cured("single-copy");
    me.run("cluster move --to 1,2,3 -- -t 0", 0);
    me.follow(&me.cause("rack-spread"), "cluster rebalance");
    me.cured("rack-spread");
    assert!(me.follow(&me.run("cluster drain 9", 4), "cluster status").contains("BROKER"));
}

pub(super) fn lost_brokers(me: &mut Operator) {
    let mut joined = start(me, &[&[] as &[&str]; 5]);
    me.flags = format!("--admin {}", joined.broker(1).admin);
    let client = |line: &str| me.shell(&format!("millrace --bootstrap {} {line}", joined.client(1)), "a\n");
    assert_eq!(client("topic create -r 3 --set min.insync.replicas=3 -- -t").0, 0);
    me.run("cluster move --to 1,2,4 -- -t 0", 0);
    me.run("cluster wait", 0);

    joined.take(4).kill();
    me.follow(&me.follow(&me.cause("unwritable"), "explain"), "topic alter");
    me.cured("unwritable");
    me.copy(&me.cause("broker-down"), "cluster replace").with("NEW", "5").succeeds();
    me.cured("broker-down");

    joined.take(5).kill();
    me.follow(&me.awaits("explain -- -t", "lost for good"), "cluster decommission");
    me.cured("broker-down");
    me.awaits("explain -- -t", "is healthy");
}

pub(super) fn lost_majority(me: &mut Operator) {
    let mut joined = start(me, &[&[] as &[&str]; 3]);
    joined.await_acceptors(3);
    me.run("topic create -r 3 --partitions 6 -- -t", 0);
    me.feed("a\n", "produce --partition 5 -- -t", 0);
    me.run("cluster wait", 0);
    [2, 3].into_iter().for_each(|place| joined.take(place).kill());

    let forced = me.copy(&me.cause("no-majority"), "cluster force").confirmed("--survivors 1 --accept-loss");
    let forced = forced.succeeds_after("ask again");
    me.cured("no-majority");
    me.follow(&forced, "topic alter");
    assert!(me.run("topic describe --json -- -t", 0).contains("604800000"));
    assert!(me.copy(&me.run("consume --exit-at-end -- -t", 3), "topic describe").succeeds().contains("1,"));

    me.awaits("cluster status", "6 partitions have no leader");
    let all = me.follow(&me.cause("no-leader"), "explain");
    for partition in ["0", "1", "2", "3", "4", "5"] {
        let one = me.copy(&all, "explain").with("PARTITION", partition).succeeds();
        me.copy(&one, "partition force").succeeds_after("ask again");
    }
    me.cured("no-leader");
    me.awaits("consume --partition 5 --exit-at-end --format '<%v>' -- -t", "<a>");
}

pub(super) fn stuck_replicas(me: &mut Operator) {
    let mut joined = start(me, &[&[] as &[&str]; 4]);
    me.run("topic create -r 4 -- -wide", 0);
    me.run("topic create -r 1 --partitions 4 -- -only other", 0);
    me.run("cluster wait", 0);
    joined.take(4).kill();
    me.run("cluster config --set broker.lost.timeout=1s", 0);
    me.cause("replicas-stuck");
    // No other broker may be taken for lost on a busy machine.
    me.run("cluster config --delete broker.lost.timeout", 0);
    me.follow(&me.awaits("cluster status", "give up whole topics"), "topic delete");
    me.follow(&me.awaits("cluster status", "accept fewer voters"), "cluster decommission");
    me.cured("replicas-stuck");
    me.run("cluster wait", 0);
}

pub(super) fn new_brokers(me: &mut Operator) {
    let mut joined = start(me, &[&[]]);
    me.run("topic create --partitions 12 t", 0);
    joined.grow(&[]);
    me.follow(&me.cause("broker-empty"), "cluster rebalance");
    me.cured("broker-empty");
    for partition in 0..12 {
        me.run(&format!("cluster move t {partition} --to {}", if partition == 0 { 2 } else { 1 }), 0);
    }
    me.follow(&me.cause("broker-lopsided"), "cluster rebalance");
    me.cured("broker-lopsided");
    me.run("cluster config --set leader.preferred.racks=nowhere", 0);
    me.follow(&me.cause("unknown-rack"), "cluster config");
    me.cured("unknown-rack");

    joined.grow(&[]);
    joined.await_acceptors(3);
    me.run("cluster rebalance --replicas 3", 0);
    assert!(joined.take(3).stop().success());
    me.cause("broker-down");
    let refusal = me.run("cluster drain 2", 5);
    assert!(me.follow(&refusal, "cluster status").contains("Start broker 3"));
    joined.run(3, &[1], &[]);
    me.follow(&refusal, "cluster wait");
    me.run("cluster drain 2", 0);
    me.follow(&me.awaits("cluster status", "cluster undrain"), "cluster undrain");
    me.awaits_end("cluster status", "cluster undrain");
}

/// Both replicas of a partition lose their disks, but no acceptor does.
pub(super) fn lost_disks(me: &mut Operator) {
    let store = me.site.store();
    let own = ["--set", &store, "--set", "remote.backup.interval.ms=1h"];
    let mut joined = start(me, &[&own[..]; 5]);
    me.run("topic create -r 2 --set remote.storage.enable=true -- -t", 0);
    me.run("cluster move --to 4,5 -- -t 0", 0);
    me.feed("a\n", "produce -- -t", 0);
    me.run("backup create", 0);
    [4, 5].into_iter().for_each(|place| joined.take(place).kill());
    for place in [4, 5] {
        std::fs::remove_dir_all(joined.directory(place)).expect("removed");
        joined.run(place, &[1], &[&own[..], &["--broker-id", &place.to_string()]].concat());
    }
    let advice = me.awaits("explain -- -t", "all old disks");
    me.follow(&advice, "backup create");
    me.follow(&advice, "topic restore");
    me.cured("no-leader");
    me.awaits("consume --exit-at-end --format '<%v>' -- -t", "<a>");
}
