//! Switches a group between the classic protocol and the consumer protocol (KIP-848, groups A9). The committed offsets
//! belong to the group under either protocol.
//!
//! A ConsumerGroupHeartbeat converts a classic group to the consumer protocol if the group is empty, or if its
//! consumers' assignments carry no data of a custom assignor. So Connect, Schema Registry and Kafka Streams stay
//! classic, while groups of our client and of librdkafka's `cooperative-sticky` convert. Members that use the classic
//! protocol stay in the converted group, and see their member epoch as the generation.
//!
//! When only classic members remain, the group becomes classic and rebalances. The group's stored record names no
//! member as its leader. A coordinator that loads such a record starts a rebalance, so a failover cannot skip this one.
//! `group.consumer.migration.policy` can forbid either direction.

use millrace_types::ErrorCode;

use super::membership::{refuse_join, refuse_sync};
use super::{Group, GroupContext, Member, Timer};
use crate::consumer::{CONSUMER, ConsumerGroup, may_describe_classic, member_of, named_topics};
use crate::record::{ConsumerMember, GroupValue, group_key};
use crate::request::ConsumerHeartbeat;
use crate::response::{ConsumerHeartbeatResult, Refusal};
use crate::streams_group::StreamsGroup;

impl Group {
    /// The members and assignments, if the group uses the consumer protocol.
    pub(crate) fn consumer(&self) -> Option<&ConsumerGroup> {
        self.consumer.as_deref()
    }

    /// Whether the group has members under any protocol.
    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
            || self.consumer().is_some_and(ConsumerGroup::has_members)
            || self.streams().is_some_and(StreamsGroup::has_members)
    }

    /// Whether the coordinator computes the group's assignment, so that the members have epochs of their own.
    pub(crate) const fn has_member_epochs(&self) -> bool {
        self.consumer.is_some() || self.streams.is_some()
    }

    /// Calls `act` if the group uses the consumer protocol. If only classic members remain afterwards, the group
    /// becomes a classic group.
    pub(crate) fn with_consumer<R>(
        &mut self,
        work: &mut GroupContext<'_>,
        act: impl FnOnce(&mut ConsumerGroup, &mut GroupContext<'_>) -> R,
    ) -> Option<R> {
        let consumer = self.consumer.as_mut()?;
        let written = work.out.records.len();
        let result = act(consumer, work);
        consumer.set_timers(work);
        if work.out.records.len() > written && work.config.consumer.migration.allows_downgrade() {
            self.downgrade(work);
        }
        Some(result)
    }

    /// Applies a replayed record of the consumer protocol.
    pub(crate) fn apply_consumer(&mut self, apply: impl FnOnce(&mut ConsumerGroup)) {
        apply(self.consumer.get_or_insert_with(|| Box::new(ConsumerGroup::new(self.id.clone()))));
        self.consumer.take_if(|consumer| !consumer.is_stored());
    }

    /// Starts the sessions of the members that were restored from the log.
    pub(crate) fn loaded(&mut self, work: &mut GroupContext<'_>) {
        // Only a log that has lost records has several kinds. The members of the dropped kind then join again.
        if self.streams.is_some() {
            self.end_consumer(work);
        }
        if self.has_member_epochs() && self.persisted.is_some() {
            self.end_classic(work);
        }
        self.begin_sessions(work.config.max_group_size, work);
        self.with_consumer(work, ConsumerGroup::loaded);
        self.with_streams(work, StreamsGroup::loaded);
    }

    /// Answers a `ConsumerGroupHeartbeat`. A joining member converts a classic group.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        work: &mut GroupContext<'_>,
    ) -> Result<ConsumerHeartbeatResult, Refusal> {
        if self.streams.is_some() {
            let text = format!("Group {} is not a consumer group.", self.id);
            return Err(Refusal::new(ErrorCode::GroupIdNotFound, &text));
        }
        if self.consumer.is_none() && request.epoch == 0 {
            // A member that will be refused must not convert the group.
            let member = member_of(request, ConsumerMember::default());
            let empty = ConsumerGroup::new(self.id.clone());
            empty.check_pattern(request)?;
            empty.check_capacity(&request.member_id, &member, None, work)?;
            self.upgrade(request, work)?;
        }
        // Clients join again after `UNKNOWN_MEMBER_ID`. Kafka's `GROUP_ID_NOT_FOUND` would stop the application.
        let unknown = || Err(ErrorCode::UnknownMemberId.into());
        self.with_consumer(work, |consumer, work| consumer.heartbeat(request, work)).unwrap_or_else(unknown)
    }

    fn upgrade(&mut self, request: &ConsumerHeartbeat, work: &mut GroupContext<'_>) -> Result<(), Refusal> {
        if self.members.is_empty() {
            self.end_classic(work);
            self.consumer = Some(Box::new(ConsumerGroup::new(self.id.clone())));
            return Ok(());
        }
        let refuse = |why: &str| {
            Refusal::new(ErrorCode::GroupIdNotFound, &format!("The group is a classic group with members, and {why}."))
        };
        if !work.config.consumer.migration.allows_upgrade() {
            return Err(refuse("group.consumer.migration.policy does not allow converting it"));
        }
        if self.members.len() >= work.config.consumer.max_size {
            return Err(refuse("another member would exceed group.consumer.max.size"));
        }
        let members = self.members.values().map(|member| (member.to_value(None), member.protocols.clone()));
        let members: Vec<_> = members.collect();
        let principal = request.principal.as_ref();
        let host = &*request.client_host;
        if !members.iter().all(|member| may_describe_classic(principal, host, work.catalog, &named_topics(member))) {
            let why = "The group is a classic group whose members name a topic that the client may not describe.";
            return Err(Refusal::new(ErrorCode::TopicAuthorizationFailed, why));
        }
        let changes = self.is_consumer().then(|| ConsumerGroup::upgrade(self.generation, members, work.catalog));
        let changes = changes.flatten().ok_or_else(|| refuse("they are not consumers with a standard assignor"))?;
        self.end_classic(work);
        self.consumer = Some(Box::new(ConsumerGroup::from_changes(self.id.clone(), changes, work)));
        Ok(())
    }

    /// Drops the state of the classic protocol. Members whose requests were waiting are told to join again.
    pub(super) fn end_classic(&mut self, work: &mut GroupContext<'_>) {
        for member in self.members.values() {
            if let Some(token) = member.join {
                work.reply(token, refuse_join(member.id.clone(), ErrorCode::RebalanceInProgress));
            }
            if let Some(token) = member.sync {
                work.reply(token, refuse_sync(ErrorCode::RebalanceInProgress));
            }
        }
        for id in self.members.keys().chain(&self.pending) {
            work.cancel(&Timer::Session(self.id.clone(), id.clone()));
        }
        work.cancel(&Timer::Join(self.id.clone()));
        work.cancel(&Timer::Sync(self.id.clone()));
        if self.persisted.is_some() {
            work.append(group_key(&self.id), None);
        }
        self.apply_deletion();
    }

    /// Deletes the records of the consumer protocol, if the group has any.
    pub(super) fn end_consumer(&mut self, work: &mut GroupContext<'_>) {
        if let Some(consumer) = self.consumer.take() {
            consumer.delete(work);
        }
    }

    /// Makes the group a classic group if all its members are classic and fit into one record, and starts a rebalance.
    fn downgrade(&mut self, work: &mut GroupContext<'_>) {
        let Some((generation, protocol, members)) = self.consumer().and_then(|group| group.downgrade(work.catalog))
        else {
            return;
        };
        let (members, protocols): (Vec<_>, Vec<_>) = members.into_iter().unzip();
        // The record names no leader. That tells the next coordinator that the rebalance is still due.
        let value = GroupValue {
            protocol_type: CONSUMER.into(),
            generation,
            protocol: Some(protocol),
            leader: None,
            state_timestamp: work.now.wall,
            members,
        };
        let key = group_key(&self.id);
        if key.len() + value.encoded_len() > work.config.max_record_bytes {
            return;
        }
        self.end_consumer(work);
        let encoded = value.encode();
        self.apply_metadata(&encoded, GroupValue { members: Vec::new(), ..value.clone() });
        work.append(key, Some(encoded));
        for (value, protocols) in value.members.into_iter().zip(protocols) {
            let mut member = Member::from_value(value, None);
            member.protocols = protocols;
            self.insert(member);
        }
        self.state = crate::state::GroupState::Stable;
        self.is_unassigned = true;
        self.begin_sessions(usize::MAX, work);
    }
}
