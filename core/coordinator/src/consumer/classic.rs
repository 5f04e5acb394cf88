//! Serves members that use the classic protocol in a group that uses the consumer protocol (groups A9).
//!
//! Such a member sees its member epoch as the generation. It is never the group's leader, so it never computes an
//! assignment. `REBALANCE_IN_PROGRESS` makes it join again, and each `JoinGroup` reconciles it by one step.

use std::sync::Arc;

use bytes::Bytes;
use millrace_types::{ErrorCode, TopicPartition};

use super::{CONSUMER, ConsumerGroup, may_describe_classic};
use crate::catalog::Catalog;
use crate::config::Migration;
use crate::current::Progress;
use crate::incremental::millis;
use crate::member_id::MemberIds;
use crate::record::{
    ClassicSettings, ClassicSubscription, ConsumerMember, CurrentValue, NamedPartitions, Partitions, Subscription,
    by_topic, encode_assignment_for,
};
use crate::request::{Heartbeat, JoinGroup, JoinProtocol, LeavingMember, SyncGroup};
use crate::response::{JoinedGroup, LeftMember, SyncedGroup};
use crate::work::GroupContext;

/// The member id and the error for the response to a refused `JoinGroup`. Only `MEMBER_ID_REQUIRED` has an id.
type RefusedJoin = (Arc<str>, ErrorCode);

impl ConsumerGroup {
    /// Answers a `JoinGroup`. `protocols` is a copy of the request's protocols that does not refer to its frame.
    pub(crate) fn classic_join(
        &mut self,
        ids: &mut MemberIds,
        request: &JoinGroup,
        protocols: Vec<JoinProtocol>,
        work: &mut GroupContext<'_>,
    ) -> Result<JoinedGroup, RefusedJoin> {
        let refuse = |error| (Arc::<str>::from(""), error);
        let first = if self.accepts(request, work) { protocols.first() } else { None };
        let first = first.ok_or_else(|| refuse(ErrorCode::InconsistentGroupProtocol))?;
        let protocol = first.name.clone();
        // As in Kafka, a request for a member id needs no valid subscription.
        let (id, predecessor) = self.classic_identity(ids, request)?;
        let subscription =
            ClassicSubscription::decode(&first.metadata).map_err(|_| refuse(ErrorCode::InconsistentGroupProtocol))?;
        if !may_describe_classic(request.principal.as_ref(), &request.client_host, work.catalog, &subscription.topics) {
            return Err(refuse(ErrorCode::TopicAuthorizationFailed));
        }
        let owned = resolve(&subscription.owned, work.catalog);
        let member = ConsumerMember {
            instance_id: request.instance_id.clone(),
            rack: subscription.rack,
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            subscription: Subscription { names: Arc::new(subscription.topics), pattern: None },
            rebalance_timeout_ms: millis(request.rebalance_timeout),
            assignor: None,
            classic: Some(ClassicSettings { session_timeout_ms: millis(request.session_timeout), protocols }),
        };
        self.check_capacity(&id, &member, predecessor.as_ref(), work).map_err(|refusal| refuse(refusal.error))?;
        if let Some(old_id) = predecessor.filter(|old_id| *old_id != id) {
            self.replace_static(&old_id, &id, work);
        }
        self.put_member(&id, member, work);
        self.update_target(work);
        let epoch = |group: &Self| group.current.get(&id).map_or(0, |current| current.epoch);
        self.reconcile(&id, epoch(self), Some(&owned), work);
        self.restart_session(&id, work);
        // The member must send its `SyncGroup` within the rebalance timeout.
        self.start_rebalance_timeout(&id, work);
        Ok(JoinedGroup {
            error: ErrorCode::None,
            generation: epoch(self),
            protocol_type: Some(CONSUMER.into()),
            protocol: Some(protocol),
            leader: "".into(),
            skip_assignment: false,
            member_id: id,
            members: Vec::new(),
        })
    }

    /// Whether the member may join. All classic members need a protocol in common, because the group becomes a classic
    /// group again when its other members have left.
    fn accepts(&self, request: &JoinGroup, work: &GroupContext<'_>) -> bool {
        let is_allowed =
            work.config.consumer.migration != Migration::Disabled || self.members.contains_key(&request.member_id);
        is_allowed
            && &*request.protocol_type == CONSUMER
            && request.protocols.iter().any(|protocol| self.is_supported_by_all(&protocol.name))
    }

    pub(super) fn is_supported_by_all(&self, protocol: &str) -> bool {
        self.supported.get(protocol).copied().unwrap_or(0) == self.classic_members
    }

    /// Returns the id of a joining member, and the existing member whose place it takes.
    fn classic_identity(
        &self,
        ids: &mut MemberIds,
        request: &JoinGroup,
    ) -> Result<(Arc<str>, Option<Arc<str>>), RefusedJoin> {
        let id = request.member_id.clone();
        match (&request.instance_id, id.is_empty()) {
            (Some(instance_id), true) => Ok((ids.draw(instance_id), self.statics.get(instance_id).cloned())),
            (Some(instance_id), false) => match self.find(&id, Some(instance_id)) {
                Ok(_) => Ok((id.clone(), Some(id))),
                Err(error) => Err(("".into(), error)),
            },
            // The new id is not remembered, because this kind of group accepts any id from a joining member.
            (None, true) if request.requires_known_member_id => {
                Err((ids.draw(&request.client_id), ErrorCode::MemberIdRequired))
            }
            (None, true) => Ok((ids.draw(&request.client_id), None)),
            (None, false) => Ok((id.clone(), self.members.contains_key(&id).then_some(id))),
        }
    }

    /// Answers a `SyncGroup` with the member's assigned partitions.
    pub(crate) fn classic_sync(
        &mut self,
        request: &SyncGroup,
        work: &mut GroupContext<'_>,
    ) -> Result<SyncedGroup, ErrorCode> {
        let id = &request.member_id;
        let (classic, current) = self.find_classic(id, request.instance_id.as_ref(), request.generation)?;
        let protocol = classic.protocols.first().map(|protocol| protocol.name.clone());
        if request.protocol_type.as_deref().is_some_and(|asked| asked != CONSUMER)
            || (request.protocol.is_some() && request.protocol != protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        // The assignment is outdated, so the member joins again at once. Its timeout keeps running meanwhile.
        if current.epoch < self.target_epoch.epoch && current.progress != Progress::Revoking {
            return Err(ErrorCode::RebalanceInProgress);
        }
        let subscription = classic.protocols.first().map(|first| first.metadata.clone()).unwrap_or_default();
        let assignment = classic_assignment(current.assigned.keys(), &subscription, work.catalog);
        // A member that must give up partitions keeps its timeout, until it joins again without them.
        if current.progress != Progress::Revoking {
            self.deadlines.rebalances.cancel(id);
        }
        self.restart_session(id, work);
        Ok(SyncedGroup { error: ErrorCode::None, protocol_type: Some(CONSUMER.into()), protocol, assignment })
    }

    /// Answers a `Heartbeat`. Asks the member to join again if that would bring it closer to its target.
    pub(crate) fn classic_heartbeat(
        &mut self,
        request: &Heartbeat,
        work: &mut GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        let id = &request.member_id;
        self.find_classic(id, request.instance_id.as_ref(), request.generation)?;
        self.restart_session(id, work);
        self.update_target(work);
        let (_, current) = self.find(id, None)?;
        let is_behind = current.epoch < self.target_epoch.epoch || current.progress == Progress::Revoking;
        if !is_behind && !self.has_free_partitions(id) {
            return Ok(());
        }
        if !self.deadlines.rebalances.contains(id) {
            self.start_rebalance_timeout(id, work);
        }
        Err(ErrorCode::RebalanceInProgress)
    }

    /// Answers a `LeaveGroup`. Administrators also use it to remove members of the consumer protocol.
    pub(crate) fn classic_leave(
        &mut self,
        members: Vec<LeavingMember>,
        work: &mut GroupContext<'_>,
    ) -> Vec<LeftMember> {
        let mut gone = Vec::new();
        let mut left = Vec::with_capacity(members.len());
        for LeavingMember { member_id, instance_id } in members {
            let named = match &instance_id {
                Some(id) if member_id.is_empty() => self.statics.get(id),
                _ => None,
            };
            let id = named.unwrap_or(&member_id);
            let error = self.find(id, instance_id.as_ref()).err();
            gone.extend(error.is_none().then(|| id.clone()));
            left.push(LeftMember { member_id, instance_id, error: error.unwrap_or(ErrorCode::None) });
        }
        if !gone.is_empty() {
            self.remove_members(&gone, work);
        }
        left
    }

    fn find_classic(
        &self,
        id: &str,
        instance_id: Option<&Arc<str>>,
        generation: i32,
    ) -> Result<(&ClassicSettings, &CurrentValue), ErrorCode> {
        let (member, current) = self.find(id, instance_id)?;
        let classic = member.classic.as_ref().ok_or(ErrorCode::UnknownMemberId)?;
        if generation == current.epoch { Ok((classic, current)) } else { Err(ErrorCode::IllegalGeneration) }
    }
}

/// Replaces topic names by ids, and drops the partitions that do not exist.
pub(super) fn resolve(topics: &NamedPartitions, catalog: &dyn Catalog) -> Partitions {
    let mut partitions = Partitions::new();
    for (name, numbers) in topics {
        let Some((id, count)) = catalog.public_topic(name) else { continue };
        partitions.extend(numbers.iter().filter(|at| (0..count).contains(*at)).map(|at| TopicPartition::new(id, *at)));
    }
    partitions
}

/// Encodes sorted partitions as the assignment of a classic member, without those of deleted topics. The assignment
/// has the version of `subscription`.
pub(super) fn classic_assignment<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
    subscription: &[u8],
    catalog: &dyn Catalog,
) -> Bytes {
    let named = by_topic(partitions).into_iter().filter_map(|(id, numbers)| Some((catalog.public_name(id)?, numbers)));
    encode_assignment_for(&named.collect(), subscription)
}
