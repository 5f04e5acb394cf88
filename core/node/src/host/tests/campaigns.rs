//! Tests that replicas wait for a permit to campaign, and free it however their election ends.

use millrace_cluster::sessions::SessionsEvent;
use millrace_metadata::CONSUMER_OFFSETS;
use millrace_raft::RoleKind::{self, Candidate, Leader, Unattached};
use millrace_replica::ReplicaEvent;
use millrace_storage::{DiskError, LogConfig};
use millrace_types::{Now, TopicPartition};

use super::recorder::Recorder;
use crate::host::{HostedPartition, Message, WalWrite};
use crate::testing::{World, at_ms};

/// A standalone broker with one permit. Its replicas are sole voters, whose elections last until their votes are
/// durable.
struct Broker {
    world: World,
    host: Recorder,
    now: Now,
    replicas: Vec<HostedPartition>,
    /// The unfinished writes of each replica.
    writes: Vec<Vec<WalWrite>>,
}

impl Broker {
    /// Starts a replica for each topic, and lets their first elections time out. Then their retries become due in turn.
    fn retrying(topics: &[&str]) -> Self {
        let mut world = World::new(1);
        let partitions: Vec<_> = topics.iter().map(|name| TopicPartition::new(world.topic(name, 1, &[]), 0)).collect();
        world.shared.directory.campaigns().set_limit(1);
        let mut host = Recorder::new(&world);
        host.context.has_peers = false;
        let mut broker = Self { world, host, now: at_ms(0), replicas: Vec::new(), writes: Vec::new() };
        for (number, partition) in partitions.into_iter().enumerate() {
            let replica = broker.world.storage.replica(partition, LogConfig::default(), at_ms(0));
            broker.replicas.push(HostedPartition::replica(replica, &broker.world.shared.directory.image()));
            broker.writes.push(Vec::new());
            broker.step(number, ReplicaEvent::Start);
            while broker.roles()[number] != Candidate {
                broker.finish_write(number, Ok(()));
            }
        }
        for millis in [1_000, 3_000] {
            broker.now = at_ms(millis);
            for number in 0..topics.len() {
                broker.step(number, ReplicaEvent::Timer);
            }
        }
        broker
    }

    fn step(&mut self, number: usize, event: ReplicaEvent) {
        self.replicas[number].step(self.now, event, &mut self.host);
        self.writes[number].append(&mut self.host.writes);
        if !self.host.context.has_peers {
            self.deliver();
        }
    }

    fn deliver(&mut self) {
        for message in self.host.sent() {
            if let Message::Replica(partition, event) = message {
                self.step(self.replicas.iter().position(|one| one.partition() == partition).unwrap(), event);
            }
        }
    }

    fn finish_write(&mut self, number: usize, result: Result<(), DiskError>) {
        self.writes[number].remove(0).done(result, &mut self.host);
        self.deliver();
    }

    fn finish_writes(&mut self, number: usize) {
        while !self.writes[number].is_empty() {
            self.finish_write(number, Ok(()));
        }
    }

    fn roles(&self) -> Vec<RoleKind> {
        self.replicas.iter().map(|replica| replica.consensus().role()).collect()
    }

    fn waiting(&self) -> usize {
        self.world.shared.directory.campaigns().waiting()
    }
}

#[test]
fn a_retry_begins_when_another_is_won_or_times_out() {
    let mut broker = Broker::retrying(&["a", "b", "c"]);
    assert_eq!(broker.roles(), [Candidate, Unattached, Unattached]);
    broker.finish_writes(0);
    assert_eq!(broker.roles(), [Leader, Candidate, Unattached]);
    broker.now = at_ms(5_000);
    broker.step(1, ReplicaEvent::Timer);
    assert_eq!(broker.roles(), [Leader, Unattached, Candidate]);
}

#[test]
fn an_internal_topic_does_not_wait_but_is_counted() {
    let mut broker = Broker::retrying(&["a", "b", CONSUMER_OFFSETS]);
    assert_eq!(broker.roles(), [Candidate, Unattached, Candidate]);
    broker.finish_writes(0);
    assert_eq!(broker.roles(), [Leader, Unattached, Candidate]);
    broker.finish_writes(2);
    assert_eq!(broker.roles(), [Leader, Candidate, Leader]);
}

#[test]
fn a_candidate_whose_disk_fails_frees_its_permit() {
    let mut broker = Broker::retrying(&["a", "b"]);
    broker.finish_write(0, Err(DiskError::NotFound { path: "wal".into() }));
    assert_eq!(broker.roles()[1], Candidate);
}

#[test]
fn a_replica_that_stops_leaves_the_queue_or_frees_its_permit() {
    let mut broker = Broker::retrying(&["a", "b", "c"]);
    for (number, waiting) in [(1, 1), (0, 0)] {
        broker.step(number, ReplicaEvent::Stop);
        broker.finish_writes(number);
        assert_eq!((broker.replicas[number].is_stopped(), broker.waiting()), (true, waiting));
    }
    assert_eq!(broker.roles()[2], Candidate);
}

#[test]
fn in_a_cluster_the_sessions_grant_a_freed_permit() {
    let mut broker = Broker::retrying(&["a", "b"]);
    broker.host.context.has_peers = true;
    broker.now = at_ms(5_000);
    broker.step(0, ReplicaEvent::Timer);
    assert!(matches!(broker.host.sent()[..], [Message::Sessions(SessionsEvent::PermitsChanged)]));
}
