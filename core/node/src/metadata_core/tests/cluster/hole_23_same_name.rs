//! Tests a topic that is deleted and created again under the same name (pitfall 23).
//!
//! The new topic's epochs and offsets start again, so state kept by name would mix the two topics. The tests expect
//! that a broker which missed both changes ends up with replicas of the new topic only.

use super::*;

fn delete(cluster: &mut Cluster, id: i32, name: &str) {
    let topics = vec![TopicRef::Name(name.to_owned())];
    cluster.send(id, Command::DeleteTopics(DeleteTopics { topics }));
}

fn id_of(cluster: &Cluster, id: i32, name: &str) -> TopicId {
    cluster.nodes[&id].core.image().topic(name).expect("it is there").id
}

fn hosted(cluster: &Cluster, id: i32) -> BTreeSet<TopicId> {
    cluster.nodes[&id].replicas.keys().map(|partition| partition.topic).collect()
}

#[test]
fn hole_23_a_broker_that_missed_both_changes_has_replicas_of_the_new_topic_only() {
    let mut cluster = Cluster::founded();
    cluster.create(1, topic("t", 2, 3));
    cluster.pass(3_000);
    let old = id_of(&cluster, 3, "t");
    assert_eq!(hosted(&cluster, 3), BTreeSet::from([old]));

    // Broker 3 misses the deletion of the topic and the creation of the new one.
    cluster.silent.insert(3);
    delete(&mut cluster, 1, "t");
    cluster.pass(3_000);
    cluster.create(2, topic("t", 1, 3));
    cluster.pass(3_000);
    let new = id_of(&cluster, 1, "t");
    assert_ne!(old, new, "an id is never used again");
    assert_eq!((id_of(&cluster, 3, "t"), hosted(&cluster, 3)), (old, BTreeSet::from([old])));

    // Broker 3 learns of both changes at once, and keeps no replica of the old topic.
    cluster.silent.clear();
    cluster.pass(3_000);
    for id in 1..=3 {
        assert_eq!((id_of(&cluster, id, "t"), hosted(&cluster, id)), (new, BTreeSet::from([new])), "broker {id}");
        assert_eq!(cluster.nodes[&id].replicas.len(), 1, "the old one had two partitions");
    }
}

#[test]
fn hole_23_a_restarted_broker_removes_the_replica_of_the_old_topic() {
    use millrace_replica::ReplicaKind;
    let mut cluster = Cluster::founded();
    cluster.create(1, topic("t", 1, 3));
    cluster.pass(3_000);
    let left = TopicPartition::new(id_of(&cluster, 3, "t"), 0);
    let journal = cluster.nodes[&3].journal.clone();
    cluster.silent.insert(3);
    delete(&mut cluster, 1, "t");
    cluster.pass(3_000);
    cluster.create(1, topic("t", 1, 3));
    cluster.pass(3_000);
    cluster.silent.clear();
    cluster.left = vec![(left, ReplicaKind::Replica)];
    cluster.start(3, 2, journal);
    cluster.pass(5_000);
    let new = TopicPartition::new(id_of(&cluster, 3, "t"), 0);
    assert_ne!(left, new);
    assert_eq!(cluster.nodes[&3].replicas.keys().copied().collect::<Vec<_>>(), [new]);
}
