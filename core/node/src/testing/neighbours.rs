//! Helpers that fake other brokers in a [`World`]: their registration, reachability and partition leadership.

use std::sync::Arc;

use millrace_cluster::leaders::Hint;
use millrace_metadata::{Broker, BrokerRole, Command, CreateTopics, Endpoint, NewTopic};
use millrace_replica::{Leadership, PartitionView};
use millrace_types::{BrokerId, DirectoryId, ErrorCode, LeaderEpoch, TopicId, TopicPartition};

use super::{BROKER, LISTENER, World};
use crate::call::Answer;

impl World {
    /// Registers another broker, which is reachable.
    pub(crate) fn neighbour(&mut self, id: i32, rack: Option<&str>) {
        let endpoint = Endpoint { listener: LISTENER.to_owned(), host: format!("broker-{id}.test"), port: 9092 };
        let broker = Broker {
            id: BrokerId(id),
            rack: rack.map(str::to_owned),
            endpoints: vec![endpoint],
            directory: DirectoryId::from_u128(0xd0 + u128::from(id.unsigned_abs())),
            incarnation: 1,
            role: BrokerRole::Data,
            peer: None,
            feature_level: 0,
            policy: [].into(),
        };
        self.change(Command::RegisterBroker(broker));
        self.set_reachable(id, true);
    }

    /// Sets whether another broker is reachable.
    pub(crate) fn set_reachable(&self, id: i32, is_reachable: bool) {
        self.shared.directory.hints().set_reachable(BrokerId(id), is_reachable);
    }

    /// Creates a topic. `partitions` lists the broker ids of each partition's replicas. A replica on this broker starts
    /// as if it were its partition's only replica.
    pub(crate) fn placed(&mut self, name: &str, partitions: &[&[i32]]) -> TopicId {
        let brokers = |replicas: &&[i32]| replicas.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let mut topic = NewTopic::with_defaults(name);
        topic.assignments = (0..).zip(partitions.iter().map(brokers)).collect();
        self.change(Command::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false }));
        let image = self.shared.directory.image();
        let topic = image.topic(name).expect("the topic is created");
        for partition in topic.partitions_on(BROKER) {
            self.start_replica(partition);
        }
        self.run();
        topic.id
    }

    pub(crate) fn view(&self, partition: TopicPartition) -> Arc<PartitionView> {
        self.shared.directory.partition(&partition).expect("it is hosted")
    }

    /// Overrides the local replica's view to show it following `leader`, or in an election if `leader` is `None`. The
    /// next event that the replica handles undoes the override.
    pub(crate) fn follow(&self, partition: TopicPartition, epoch: LeaderEpoch, leader: Option<i32>) {
        let leader = leader.map(BrokerId);
        self.view(partition).set_leadership(Leadership { epoch, leader, is_own: false });
    }

    /// Makes the local replica lead, with these brokers in sync.
    pub(crate) fn lead(&self, partition: TopicPartition, epoch: LeaderEpoch, in_sync: &[i32]) {
        let view = self.view(partition);
        view.set_leadership(Leadership { epoch, leader: Some(BROKER), is_own: true });
        view.set_in_sync(in_sync.iter().copied().map(BrokerId).collect());
    }

    /// Simulates an announcement by broker `leader` that it leads `partition` in `epoch`.
    pub(crate) fn hint(&self, partition: TopicPartition, epoch: LeaderEpoch, leader: i32, in_sync: &[i32]) {
        let in_sync = in_sync.iter().copied().map(BrokerId).collect();
        let hint = Hint { leader: BrokerId(leader), epoch, in_sync };
        self.shared.directory.hints().put(partition, Some(hint));
    }

    /// Wakes the requests that wait for the partition's leader, as a real host does after a possible leader change.
    pub(crate) fn settle(&mut self, partition: TopicPartition) {
        for to in self.shared.directory.update_leaderless(self.now.instant, &partition) {
            self.answer(to, Answer::Elected(ErrorCode::None));
        }
        self.run();
    }

    /// After a connection to broker `id` has closed, requests wait to learn whether that broker is still reachable.
    /// This ends their wait, by answering them with `Elected`.
    pub(crate) fn resolve(&mut self, id: i32) {
        for to in self.shared.directory.leaderless().resolve(BrokerId(id)) {
            self.answer(to, Answer::Elected(ErrorCode::None));
        }
        self.run();
    }

    /// Answers the oldest requested election with `error`; returns its partition and the requested leader.
    pub(crate) fn elected(&mut self, error: ErrorCode) -> (TopicPartition, BrokerId) {
        let (from, partition, to) = self.elections.pop_front().expect("an election was requested");
        self.answer(from, Answer::Elected(error));
        self.run();
        (partition, to)
    }
}
