//! The drill of a KIP-848 group, whose members omit fields, miss responses and commit too late.

use std::time::Duration;

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId, TopicName};
use millrace_types::ErrorCode;
use uuid::Uuid;

use super::desk::{Desk, Line, Stop, is_among, succeeded};
use super::offsets::commit;
use crate::options::{COPIES, PAYMENTS};
use crate::workload::security::requests::text;

/// How often a member asks for something that its coordinator has yet to work out, and its pause in milliseconds.
const ATTEMPTS: usize = 8;
const PAUSE_MS: u64 = 60;

/// A member of the story's group.
pub(super) struct Member {
    desk: Desk,
    id: &'static str,
    epoch: i32,
    /// The partitions of the latest assignment that the member has received.
    pub(super) assigned: Vec<(Uuid, i32)>,
}

impl Member {
    pub(super) fn new(desk: &Desk, id: &'static str) -> Self {
        Self { desk: desk.clone(), id, epoch: 0, assigned: Vec::new() }
    }

    /// A heartbeat that leaves everything unchanged.
    pub(super) fn silent(&self) -> ConsumerGroupHeartbeatRequest {
        let request = ConsumerGroupHeartbeatRequest::default().with_group_id(GroupId(self.desk.name()));
        request.with_member_id(text(self.id)).with_member_epoch(self.epoch)
    }

    /// A heartbeat that owns the latest assignment. The response repeats the assignment.
    pub(super) fn full(&self) -> ConsumerGroupHeartbeatRequest {
        let owned = |(topic, number): &(Uuid, i32)| {
            TopicPartitions::default().with_topic_id(*topic).with_partitions(vec![*number])
        };
        self.silent()
            .with_rebalance_timeout_ms(60_000)
            .with_topic_partitions(Some(self.assigned.iter().map(owned).collect()))
    }

    async fn send(&self, request: &ConsumerGroupHeartbeatRequest) -> Result<ConsumerGroupHeartbeatResponse, Stop> {
        self.desk.ask(Line::Main, 1, request).await
    }

    /// Sends `request`, and takes the epoch and the assignment of the response.
    pub(super) async fn beat(&mut self, request: ConsumerGroupHeartbeatRequest) -> Result<(), Stop> {
        let response = self.send(&request).await?;
        succeeded(response.error_code)?;
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assigned =
                topics.flat_map(|one| one.partitions.iter().map(|number| (one.topic_id, *number))).collect();
        }
        Ok(())
    }

    /// Sends the heartbeats of `next` until `is_done` accepts the assignment.
    pub(super) async fn beat_until(
        &mut self,
        next: fn(&Self) -> ConsumerGroupHeartbeatRequest,
        is_done: impl Fn(&[(Uuid, i32)]) -> bool,
    ) -> Result<(), Stop> {
        for _ in 0..ATTEMPTS {
            if is_done(&self.assigned) {
                return Ok(());
            }
            self.desk.sleep(PAUSE_MS).await;
            self.beat(next(self)).await?;
        }
        Err(Stop::Disturbed)
    }

    pub(super) async fn leave(mut self) -> Result<(), Stop> {
        self.beat(self.silent().with_member_epoch(-1)).await
    }
}

pub(super) fn subscribed(request: ConsumerGroupHeartbeatRequest, topic: &str) -> ConsumerGroupHeartbeatRequest {
    request.with_subscribed_topic_names(Some(vec![TopicName(text(topic))]))
}

/// A static member hands its partitions over to another member (groups A3 to A5, A7).
pub(super) async fn hand_over(desk: Desk) -> Result<(), Stop> {
    let violated = |text: &str| Err(Stop::Violated("owners", text.to_owned()));
    desk.find_coordinator(Line::Main).await?;
    let [mut first, twin, mut second] = ["first", "twin", "second"].map(|id| Member::new(&desk, id));
    let join = |member: &Member| subscribed(member.full(), PAYMENTS);
    let began = desk.now().instant;
    first.beat(join(&first).with_instance_id(Some(text("static")))).await?;
    let session_ms = desk.options.exactly_once.as_ref().map_or(0, |own| own.session_timeout_ms);
    if twin.send(&join(&twin).with_instance_id(Some(text("static")))).await?.error_code == 0 {
        let is_alive = desk.now().instant.since(began) < Duration::from_millis(session_ms / 2);
        return if is_alive {
            violated("a second process has replaced a live static member")
        } else {
            Err(Stop::Disturbed)
        };
    }
    first.beat_until(Member::full, |assigned| !assigned.is_empty()).await?;

    // The first member learns that it must give up all partitions, but does not report that it has done so.
    let owned = first.assigned.clone();
    let has_none = |assigned: &[(Uuid, i32)]| !assigned.iter().any(|partition| owned.contains(partition));
    first.beat(subscribed(first.silent(), COPIES)).await?;
    second.beat(join(&second)).await?;
    first.beat_until(Member::silent, has_none).await?;
    second.beat(second.full()).await?;
    first.beat(first.silent()).await?;
    if !has_none(&second.assigned) {
        return violated("a partition went to another member before its owner had given it up");
    }

    let release = first.full();
    let old_epoch = first.epoch;
    first.beat(release.clone()).await?;
    if is_among(first.send(&release).await?.error_code, &[ErrorCode::FencedMemberEpoch]) {
        return violated("a member is fenced for repeating a heartbeat whose response was lost");
    }
    if first.epoch > old_epoch && commit(&desk, first.id, old_epoch, PAYMENTS, owned[0].1, 1).await? == 0 {
        return violated("a member has committed for a partition that it has given up, with its former epoch");
    }
    first.leave().await?;
    second.leave().await
}
