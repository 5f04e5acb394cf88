//! Tests that kill, stop or pause one of three broker processes, and check that every acknowledged record is in the log
//! exactly once and in order.
//!
//! `MILLRACE_KILL_ROUNDS` sets the number of rounds, `MILLRACE_KILL_SEED` the seed for their random timing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_support::SeededRng;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::numbers::{PARTITIONS, Progress, TOPIC, check, consume, finish, produce, runtime, setting};
use crate::common::transactions::Writer;
use crate::common::{Broker, Client, until};

/// A cluster with a topic that needs two of three replicas in sync.
fn three() -> Cluster {
    three_with(&[])
}

fn three_with(settings: &[&str]) -> Cluster {
    let partitions = usize::try_from(PARTITIONS).expect("small");
    let configs = [("min.insync.replicas", "2"), ("segment.bytes", "1048576")];
    Cluster::start(3, &[SharedTopic { name: TOPIC, partitions, configs: &configs }], settings)
}

#[test]
fn a_record_with_acks_all_is_read_from_the_leader() {
    let cluster = three();
    let mut leaders = Vec::new();
    for partition in 0..usize::try_from(PARTITIONS).expect("small") {
        let leader = cluster.leader(TOPIC, partition, None);
        leaders.push(leader);
        let number = i32::try_from(partition).expect("small");
        let mut client = cluster.broker(leader).connect();
        let base = until("a leader that takes writes", || client.produce(TOPIC, number, &["a", "b"]).ok());
        assert_eq!(base, 0);
        assert_eq!(client.fetch_all(TOPIC, number), [(0, "a".to_owned()), (1, "b".to_owned())]);
        for other in (1..=3).filter(|id| *id != leader) {
            let refused = cluster.broker(other).connect().produce(TOPIC, number, &["c"]);
            assert_eq!(refused, Err(6), "NOT_LEADER_OR_FOLLOWER");
            until("every broker knows the leader", || {
                (cluster.leader_by(other, TOPIC, partition) == Some(leader)).then_some(())
            });
        }
    }
    eprintln!("leaders {leaders:?}");
}

/// Runs a producer while `problem` repeatedly injects a fault into a partition's leader, then checks every record.
///
/// `problem` gets the leader's id and the count of acknowledged records. If it waits for more records, it must update
/// that count.
fn survives(problem: impl Fn(&mut Cluster, usize, &mut SeededRng, &Progress, &mut usize)) {
    let rounds = setting("MILLRACE_KILL_ROUNDS", 3);
    let seed = setting("MILLRACE_KILL_SEED", 1);
    let mut rng = SeededRng::xorshift(seed, 0);
    let mut cluster = three();
    let progress = Arc::new(Progress::default());
    let producer = produce(&cluster.bootstrap(), &progress);
    let mut acknowledged = 0;
    for _ in 0..rounds {
        acknowledged =
            progress.await_acknowledged(acknowledged + usize::try_from(1 + rng.below(2_000)).expect("small"));
        let partition = usize::try_from(rng.below(PARTITIONS.unsigned_abs().into())).expect("small");
        let leader = cluster.leader(TOPIC, partition, None);
        problem(&mut cluster, leader, &mut rng, &progress, &mut acknowledged);
    }
    progress.await_acknowledged(acknowledged + 1_000);
    let (acknowledged, sent) = finish(&progress, producer);
    check(&consume(&cluster.bootstrap()), &acknowledged, sent);
    eprintln!("seed {seed}: {rounds} rounds, {sent} records");
}

#[test]
fn records_survive_the_kill_of_a_leader() {
    survives(|cluster, leader, rng, progress, acknowledged| {
        cluster.kill(leader);
        // Let the other brokers append more records, so that the old leader is behind when it returns.
        let more = usize::try_from(200 + rng.below(2_000)).expect("small");
        *acknowledged = progress.await_acknowledged(*acknowledged + more);
        cluster.restart(leader);
    });
}

#[test]
fn records_survive_the_clean_stop_of_a_leader() {
    survives(|cluster, leader, rng, progress, acknowledged| {
        cluster.stop(leader);
        let more = usize::try_from(200 + rng.below(2_000)).expect("small");
        *acknowledged = progress.await_acknowledged(*acknowledged + more);
        cluster.restart(leader);
    });
}

/// Kills each broker in turn, and so every coordinator and every leader. At each kill, one producer has a transaction
/// open and the other has just committed one. The producers use different versions of the transaction protocol.
#[test]
fn transactions_stay_atomic_while_brokers_are_killed() {
    let mut cluster = three_with(&["offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3"]);
    cluster.create(1, &SharedTopic { name: "doomed", partitions: 1, configs: &[] }, 3);
    let bootstrap = cluster.bootstrap();
    runtime().block_on(async {
        let (mut first, mut second) =
            tokio::join!(Writer::connect(&bootstrap, "old", true), Writer::connect(&bootstrap, "new", false));
        // The next transaction can begin only if the coordinator finds out that the deleted topic needs no marker.
        first.write().await;
        first.write_also("doomed").await;
        let (status, body) = cluster.broker(1).http("DELETE", "/api/v1/topics/doomed", "");
        assert!(status < 300, "{body}");
        first.commit().await;
        for (_, killed) in (0..setting("MILLRACE_KILL_ROUNDS", 3)).zip((1..=3).cycle()) {
            tokio::join!(first.write(), second.write());
            second.abort().await;
            second.write().await;
            second.commit().await;
            cluster.kill(killed);
            first.commit().await;
            tokio::join!(first.write(), second.write());
            cluster.restart(killed);
            tokio::join!(first.abort(), second.commit());
            std::mem::swap(&mut first, &mut second);
        }
        tokio::join!(first.write(), second.write());
        tokio::join!(first.commit(), second.commit());
        tokio::join!(first.check(&bootstrap), second.check(&bootstrap));
    });
}

/// Returns the error code and the leader of partition 0 in the metadata.
fn named_leader(client: &mut Client) -> (i16, i32) {
    let row =
        client.metadata(TOPIC).partitions.into_iter().find(|row| row.partition_index == 0).expect("the partition");
    (row.error_code, row.leader_id.0)
}

/// Polls the metadata until the leader differs from `old`. No response may report a missing leader, since clients would
/// then back off for a long time.
fn next_leader(client: &mut Client, old: usize) -> usize {
    until("another leader", || {
        let (error, leader) = named_leader(client);
        assert_eq!(error, 0);
        usize::try_from(leader).ok().filter(|leader| *leader != old)
    })
}

#[test]
fn metadata_requests_during_an_election_get_its_outcome() {
    for kill in [true, false] {
        let mut cluster = three();
        let old = cluster.leader(TOPIC, 0, None);
        (1..=3).for_each(|id| cluster.await_in_sync(id, TOPIC, 3));
        let others = (1..=3).filter(|id| *id != old);
        let mut clients: Vec<Client> = others.map(|id| cluster.broker(id).connect()).collect();
        let mut producer = cluster.broker(old).connect();
        if kill {
            cluster.kill(old);
        } else {
            cluster.broker(old).signal();
            // While it stops, the old leader must refuse writes and name the new leader in its own metadata.
            let refused = until("its leadership has ended", || producer.produce(TOPIC, 0, &["a"]).err());
            assert_eq!(refused, 6, "NOT_LEADER_OR_FOLLOWER");
            next_leader(&mut producer, old);
        }
        let leaders: Vec<usize> = clients.iter_mut().map(|client| next_leader(client, old)).collect();
        assert_eq!(leaders[0], leaders[1]);
    }
}

#[test]
fn a_stopping_leader_redirects_its_clients_after_a_slow_election() {
    // With this timeout, the paused followers still count as successors, as they do behind a slow disk.
    let topic = SharedTopic { name: TOPIC, partitions: 1, configs: &[("min.insync.replicas", "3")] };
    let cluster = Cluster::start(3, &[topic], &["peer.session.timeout.ms=10000"]);
    let old = cluster.leader(TOPIC, 0, None);
    let mut client = cluster.broker(old).connect();
    until("a record on all replicas", || client.produce(TOPIC, 0, &["a"]).ok());
    let others = || (1..=3).filter(|id| *id != old).map(|id| cluster.broker(id));
    others().for_each(Broker::pause);
    cluster.broker(old).signal();
    until("LEADER_NOT_AVAILABLE", || (named_leader(&mut client).0 == 5).then_some(()));
    // That answer comes a second after the resignation, which is as long as the broker redirects.
    let late = Instant::now() + Duration::from_millis(300);
    until("a later answer", || (named_leader(&mut client).0 == 5 && Instant::now() > late).then_some(()));
    others().for_each(Broker::resume);
    assert_ne!(until("the new leader", || usize::try_from(named_leader(&mut client).1).ok()), old);
}

#[test]
fn records_survive_a_pause_of_a_leader() {
    survives(|cluster, leader, _rng, progress, acknowledged| {
        cluster.broker(leader).pause();
        *acknowledged = progress.await_acknowledged(*acknowledged + 500);
        cluster.broker(leader).resume();
        *acknowledged = progress.await_acknowledged(*acknowledged + 500);
    });
}

#[test]
fn a_preferred_leader_leads_again_after_a_restart() {
    let mut cluster = three_with(&["leader.imbalance.check.interval.seconds=1"]);
    let progress = Arc::new(Progress::default());
    let producer = produce(&cluster.bootstrap(), &progress);
    let replicas = &cluster.partitions(1, TOPIC)[0]["replicas"];
    let preferred = replicas[0].as_u64().and_then(|id| usize::try_from(id).ok()).expect("a broker's number");
    let leads = |cluster: &Cluster, by| (cluster.leader_by(by, TOPIC, 0) == Some(preferred)).then_some(());
    until("the preferred leader leads", || leads(&cluster, preferred));
    cluster.kill(preferred);
    let other = cluster.leader(TOPIC, 0, Some(preferred));
    let acknowledged = progress.await_acknowledged(500);
    cluster.restart(preferred);
    until("it leads again", || leads(&cluster, other));
    progress.await_acknowledged(acknowledged + 1_000);
    let (acknowledged, sent) = finish(&progress, producer);
    check(&consume(&cluster.bootstrap()), &acknowledged, sent);
}

#[test]
fn metrics_and_descriptions_show_the_state_of_partitions() {
    let mut cluster = three();
    let all = f64::from(PARTITIONS);
    let sum = |cluster: &Cluster, name| (1..=3).map(|id| cluster.metric(id, name)).sum::<f64>();
    (1..=3).for_each(|id| cluster.await_in_sync(id, TOPIC, 3));
    until("a partition is led once", || {
        (sum(&cluster, "millrace_partitions_led") >= all && sum(&cluster, "millrace_elections_won_total") >= all)
            .then_some(())
    });
    assert!(cluster.metric(1, "millrace_partitions_leaderless") < 1.0);
    assert!(sum(&cluster, "millrace_partitions_under_replicated") < 1.0);
    cluster.kill(3);
    let both = |cluster: &Cluster, name| cluster.metric(1, name) + cluster.metric(2, name);
    until("the other brokers lead all partitions, with one replica less", || {
        let at = ["millrace_partitions_under_replicated", "millrace_partitions_at_min_in_sync"];
        at.iter().all(|name| both(&cluster, name) >= all).then_some(())
    });
    assert!(both(&cluster, "millrace_partitions_under_min_in_sync") < 1.0);
    // Without a leader, a broker shows the in-sync replicas that it has last heard of.
    until("broker 1 knows that it is in sync", || {
        let is_known = |row: &serde_json::Value| {
            let in_sync = row["in_sync_replicas"].as_array();
            row["leader"] != -1 && in_sync.is_some_and(|ids| ids.len() == 2 && !ids.contains(&3.into()))
        };
        cluster.partitions(1, TOPIC).iter().all(is_known).then_some(())
    });
    cluster.kill(2);
    let alone = |cluster: &Cluster| {
        until("no leaders, and unreachable replicas are not in sync", || {
            let rows = cluster.partitions(1, TOPIC);
            let is_alone =
                |row: &serde_json::Value| row["leader"] == -1 && row["in_sync_replicas"] == serde_json::json!([1]);
            let leaderless = cluster.metric(1, "millrace_partitions_leaderless") >= all;
            (leaderless && rows.iter().all(is_alone)).then_some(())
        });
    };
    alone(&cluster);
    assert!(cluster.metric(1, "millrace_partitions_led") < 1.0);
    cluster.kill(1);
    cluster.restart(1);
    alone(&cluster);
}

/// Returns the bytes that each thread of the peer sockets has written, by the thread's name.
fn written_by_peer_threads(broker: &Broker) -> BTreeMap<String, usize> {
    let threads = std::fs::read_dir(format!("/proc/{}/task", broker.id())).expect("the threads").flatten();
    let written = |thread: std::fs::DirEntry| {
        let read = |file| std::fs::read_to_string(thread.path().join(file)).ok();
        let name = read("comm").filter(|name| name.starts_with("peers"))?;
        let bytes = read("io")?.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok())?;
        Some((name.trim().to_owned(), bytes))
    };
    threads.filter_map(written).collect()
}

#[test]
fn records_are_spread_over_the_record_threads_and_avoid_the_control_thread() {
    const BYTES: usize = 900_000;
    let topic = SharedTopic { name: "t", partitions: 1, configs: &[] };
    let cluster = Cluster::start(3, &[topic], &["num.network.threads=4", "num.replica.fetchers=1"]);
    let leader = cluster.leader("t", 0, None);
    cluster.await_in_sync(leader, "t", 3);
    let leader = cluster.broker(leader);
    until("a record", || leader.connect().produce("t", 0, &[&"x".repeat(BYTES)]).ok());
    let written = until("a copy for each follower", || {
        Some(written_by_peer_threads(leader)).filter(|written| written.values().sum::<usize>() > 2 * BYTES)
    });
    let has_sent_it = ["peers", "peers-1", "peers-2"].map(|thread| written[thread] > BYTES / 2);
    assert_eq!(has_sent_it, [false, true, true], "{written:?}");
}
