//! Builds one page of a `DescribeTopicPartitions` response, including the cursor for the next page.

use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::{BrokerId, DescribeTopicPartitionsResponse};
use millrace_metadata::{Assignment, Image, Topic, check_topic_name, is_internal};
use millrace_types::{ErrorCode, TopicPartition};

use super::{failed, topic_name};
use crate::api::access::Resource;
use crate::api::{Context, authorized, lookup};

/// A response to which topics are added until it is full.
///
/// Invariant: the number of partitions in `response` plus `room` equals the page's partition limit.
pub(super) struct Page<'a> {
    cx: &'a Context<'a>,
    image: &'a Image,
    room: usize,
    response: DescribeTopicPartitionsResponse,
}

impl<'a> Page<'a> {
    /// An empty page for `limit` partitions.
    pub(super) fn new(cx: &'a Context<'a>, image: &'a Image, limit: usize) -> Self {
        Self { cx, image, room: limit, response: DescribeTopicPartitionsResponse::default().with_next_cursor(None) }
    }

    /// Adds the topic `name`, starting at partition `first`. If the topic does not fit completely, sets the cursor and
    /// returns `false`. Topics must be added in name order, because the cursor resumes by name.
    pub(super) fn add(&mut self, name: &str, first: i32) -> bool {
        if self.room == 0 {
            self.next(name, 0);
            return false;
        }
        if let Err(error) = self.cx.injected(Resource::Topic(name)) {
            self.response.topics.push(failed(topic_name(name), error));
            return true;
        }
        let Some(topic) = self.image.topic(name) else {
            let valid = check_topic_name(name).is_ok();
            let error = if valid { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::InvalidTopicException };
            let missing = failed(topic_name(name), error).with_is_internal(is_internal(name));
            self.response.topics.push(missing.with_topic_authorized_operations(authorized::topic(self.cx, name)));
            return true;
        };
        let partitions: Vec<_> = (0..)
            .zip(&topic.partitions)
            .skip(usize::try_from(first).unwrap_or(0))
            .take(self.room)
            .map(|(number, assignment)| self.partition(topic, number, assignment))
            .collect();
        self.room -= partitions.len();
        let next = partitions.last().map(|last| last.partition_index + 1);
        let found = DescribeTopicPartitionsResponseTopic::default()
            .with_name(Some(topic_name(name)))
            .with_topic_id(topic.public_id().0)
            .with_is_internal(topic.internal)
            .with_partitions(partitions)
            .with_topic_authorized_operations(authorized::topic(self.cx, name));
        self.response.topics.push(found);
        match next.filter(|next| *next < topic.partition_count()) {
            Some(next) => {
                self.next(name, next);
                false
            }
            None => true,
        }
    }

    /// Adds a topic that the client may not describe. It takes no room, whether it exists or not.
    pub(super) fn refuse(&mut self, name: &str) {
        self.response.topics.push(failed(topic_name(name), ErrorCode::TopicAuthorizationFailed));
    }

    /// The response.
    pub(super) fn finish(self) -> DescribeTopicPartitionsResponse {
        self.response
    }

    fn next(&mut self, topic: &str, partition: i32) {
        let cursor = Cursor::default().with_topic_name(topic_name(topic)).with_partition_index(partition);
        self.response.next_cursor = Some(cursor);
    }

    fn partition(
        &self,
        topic: &Topic,
        number: i32,
        assignment: &Assignment,
    ) -> DescribeTopicPartitionsResponsePartition {
        let listener = &self.cx.connection.origin.listener;
        let reachable = |id| self.image.broker(id).is_some_and(|broker| broker.endpoint(listener).is_some());
        let at = TopicPartition::new(topic.id, number);
        let leader = self.cx.directory.leader(&at);
        let ids = |brokers: &[millrace_types::BrokerId]| brokers.iter().map(|id| BrokerId(id.0)).collect::<Vec<_>>();
        let replicas = assignment.present_replicas();
        let in_sync = lookup::in_sync(self.cx.directory, &at, leader.as_ref(), &replicas);
        let leader = leader.filter(|leader| reachable(leader.broker));
        let is_offline = |id: &&millrace_types::BrokerId| !reachable(**id) || !self.cx.directory.is_reachable(**id);
        let offline = replicas.iter().filter(is_offline).map(|id| BrokerId(id.0));
        // Unlike in Metadata, a partition without a leader is not an error here. Millrace has no eligible leader
        // replicas (ELR, KIP-966). The two ELR lists are empty rather than null, because clients up to Kafka 3.9 cannot
        // decode null there.
        DescribeTopicPartitionsResponsePartition::default()
            .with_partition_index(number)
            .with_leader_id(BrokerId(leader.as_ref().map_or(-1, |leader| leader.broker.0)))
            .with_leader_epoch(leader.map_or(-1, |leader| leader.epoch))
            .with_replica_nodes(ids(&replicas))
            .with_isr_nodes(ids(&in_sync))
            .with_eligible_leader_replicas(Some(Vec::new()))
            .with_last_known_elr(Some(Vec::new()))
            .with_offline_replicas(offline.collect())
    }
}
