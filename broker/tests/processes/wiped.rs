//! Tests a broker that loses its disk while a producer runs: it restarts with an empty disk, replicates everything
//! again, and counts as in sync.

use std::sync::Arc;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::numbers::{PARTITIONS, Progress, TOPIC, check, consume, finish, produce};
use crate::common::until;

#[test]
fn a_broker_with_an_empty_disk_replicates_everything_again() {
    let partitions = usize::try_from(PARTITIONS).expect("small");
    let configs = [("min.insync.replicas", "2"), ("segment.bytes", "1048576")];
    let mut cluster = Cluster::start(3, &[SharedTopic { name: TOPIC, partitions, configs: &configs }], &[]);
    let progress = Arc::new(Progress::default());
    let producer = produce(&cluster.bootstrap(), &progress);
    let mut acknowledged = progress.await_acknowledged(2_000);
    for wiped in [3, 1] {
        cluster.kill(wiped);
        std::fs::remove_dir_all(cluster.directory(wiped)).expect("removed");
        acknowledged = progress.await_acknowledged(acknowledged + 500);
        cluster.restart(wiped);
        cluster.await_in_sync(2, TOPIC, 3);
        acknowledged = progress.await_acknowledged(acknowledged + 500);
    }
    // With broker 2 down, every acknowledgement needs both remaining brokers, including one that was wiped.
    cluster.kill(2);
    progress.await_acknowledged(acknowledged + 1_000);
    for partition in 0..partitions {
        until("one of them leads", || {
            cluster.leader_by(1, TOPIC, partition).filter(|leader| [1, 3].contains(leader)).map(drop)
        });
    }
    let (acknowledged, sent) = finish(&progress, producer);
    check(&consume(&cluster.bootstrap()), &acknowledged, sent);
}
