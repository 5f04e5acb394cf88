//! The topics of `initial.topics` in real processes.

use crate::common::Broker;
use crate::common::cluster::Cluster;

#[test]
fn a_ready_broker_has_its_topics_and_a_restart_only_adds_missing_ones() {
    let data = tempfile::tempdir().expect("a folder");
    for (topics, offset, last) in [("a:3", 0, "a"), ("a:1,later:1:2,b:3:1:compact", 1, "b")] {
        let topics = format!("initial.topics={topics}");
        let broker = Broker::start(data.path(), &[&topics, "auto.create.topics.enable=false"]);
        let partitions = broker.connect().metadata(last).partitions;
        assert_eq!(partitions.iter().filter(|one| one.leader_id.0 >= 0).count(), 3);
        assert_eq!(broker.connect().produce("a", 2, &["x"]), Ok(offset));
        broker.kill();
    }
}

#[test]
fn the_topics_of_a_new_cluster_have_three_replicas() {
    let cluster = Cluster::start(3, &[], &["initial.topics=a:2", "auto.create.topics.enable=false"]);
    for id in 1..=3 {
        let partitions = cluster.broker(id).connect().metadata("a").partitions;
        assert_eq!(partitions.iter().map(|one| one.replica_nodes.len()).collect::<Vec<_>>(), [3, 3]);
    }
}
