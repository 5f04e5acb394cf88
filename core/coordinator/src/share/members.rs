//! `ShareGroupHeartbeat`, and the assignment of partitions.
//!
//! Several members may read one partition, so nobody has to give a partition up before another member gets it. The
//! assignment is therefore a function of the members and the topics, and is not stored.
//!
//! The members are stored, so they need not join again at a new coordinator. A share group never expires, and stays
//! until it is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{ErrorCode, TopicId};
use siphasher::sip::SipHasher13;

use super::changes::{member_bytes, member_memory};
use super::record::MemberValue;
use super::{Env, GroupDeadline, ShareContext, ShareGroup, ShareGroups};
use crate::catalog::Catalog;
use crate::memory::check_room;
use crate::record::MAX_STRING_BYTES;
use crate::request::share::{MAX_SHARE_MEMBER_ID, ShareHeartbeat};
use crate::response::{ConsumerHeartbeatResult, Refusal};

/// The partitions of one member, by topic.
pub(super) type Assignment = Vec<(TopicId, Vec<i32>)>;

/// Checks the parts of a request that do not depend on the state of the group.
pub(crate) fn check_heartbeat(request: &ShareHeartbeat) -> Result<(), Refusal> {
    let required = [&request.group, &request.client_id, &request.client_host];
    let mut texts = required.into_iter().chain(&request.rack).chain(request.topics.iter().flatten());
    let faults = [
        (request.group.is_empty(), "The group id is empty."),
        (request.member_id.is_empty(), "The member id is empty."),
        (request.member_id.len() > MAX_SHARE_MEMBER_ID, "The member id is longer than 64 bytes."),
        (request.rack.as_deref() == Some(""), "The rack id is empty."),
        (texts.any(|text| text.len() > MAX_STRING_BYTES), "A string is longer than 32767 bytes."),
        (request.epoch < -1, "The member epoch is below -1."),
        (request.epoch == 0 && request.topics.as_ref().is_none_or(Vec::is_empty), "A joining member must subscribe."),
    ];
    let fault = faults.into_iter().find(|(is_faulty, _)| *is_faulty);
    fault.map_or(Ok(()), |(_, text)| Err(Refusal::new(ErrorCode::InvalidRequest, text)))
}

impl ShareGroups {
    /// Answers a request that has passed [`check_heartbeat`].
    pub(crate) fn heartbeat(
        &mut self,
        request: &ShareHeartbeat,
        env: &mut Env<'_>,
    ) -> Result<ConsumerHeartbeatResult, Refusal> {
        if request.epoch == 0 {
            self.create(&request.group, env)?;
        }
        self.with_group(&request.group, env, |group, work| group.heartbeat(request, work))
            .unwrap_or_else(|| Err(ErrorCode::UnknownMemberId.into()))
    }
}

impl ShareGroup {
    fn heartbeat(
        &mut self,
        request: &ShareHeartbeat,
        work: &mut ShareContext<'_, '_>,
    ) -> Result<ConsumerHeartbeatResult, Refusal> {
        let id = &request.member_id;
        let old = self.members.get(id).map(|member| &member.value);
        if old.is_none() && request.epoch != 0 {
            return Err(ErrorCode::UnknownMemberId.into());
        }
        if request.epoch < 0 {
            // The member keeps its locks. Clients send their last acknowledgements while they leave, and the end of the
            // share session releases the rest.
            self.note_leave(id, &work.rules());
            self.set_member(id, None, work);
            return Ok(ConsumerHeartbeatResult {
                member_id: id.clone(),
                epoch: -1,
                interval: Duration::ZERO,
                assignment: None,
            });
        }
        if request.epoch > self.epoch {
            let text = format!("The member epoch {} is above the group epoch {}.", request.epoch, self.epoch);
            return Err(Refusal::new(ErrorCode::FencedMemberEpoch, &text));
        }
        let kept = if request.epoch > 0 { old.cloned() } else { None };
        let mut value = kept.unwrap_or_default();
        value.rack = request.rack.clone().or(value.rack);
        value.client_id = request.client_id.clone();
        value.client_host = request.client_host.clone();
        if let Some(topics) = &request.topics {
            value.topics = topics.iter().cloned().collect();
        }
        if old != Some(&value) {
            self.check_capacity(id, &value, work)?;
            self.set_member(id, Some(value), work);
        }
        let catalog = work.env.catalog;
        let is_new_version = self.compared_version.replace(catalog.version()) != Some(catalog.version());
        if is_new_version && self.hash_topics(catalog) != self.topics_hash {
            self.begin_epoch(work);
        }
        let session_end = work.env.now.instant.after(work.settings.session_timeout);
        work.timers.set((self.id.clone(), GroupDeadline::Session(id.clone())), session_end);
        if let Some(member) = self.members.get_mut(id) {
            member.epoch = self.epoch;
            member.last_beat = Some(work.env.now.instant);
        }
        // Clients send their subscription again after an error or a timeout, when they may have missed an assignment.
        let tells = request.epoch != self.epoch || request.topics.is_some();
        Ok(ConsumerHeartbeatResult {
            member_id: id.clone(),
            epoch: self.epoch,
            interval: work.settings.heartbeat_interval,
            assignment: tells.then(|| self.assignment(id, catalog)),
        })
    }

    /// Checks that the group and its owner have room for a new or changed member.
    fn check_capacity(&self, id: &str, value: &MemberValue, work: &ShareContext<'_, '_>) -> Result<(), Refusal> {
        let config = work.env.config;
        let bytes = member_bytes(&self.id, id, value);
        let old_bytes = self.members.get(id).map(|member| member_memory(&self.id, id, &member.value));
        let full = |text: &str| Err(Refusal::new(ErrorCode::GroupMaxSizeReached, text));
        if bytes > config.max_record_bytes {
            return Err(Refusal::new(ErrorCode::InvalidRequest, "The subscription is too large to be stored."));
        }
        if old_bytes.is_none() && self.members.len() >= work.settings.max_size {
            return full(&format!(
                "The share group has {} members already (group.share.max.size).",
                self.members.len()
            ));
        }
        let growth = member_memory(&self.id, id, value).saturating_sub(old_bytes.unwrap_or(0));
        let allowance = work.charges.allowance(self.partitions.len());
        Ok(check_room(work.charges.members.account(), growth.saturating_sub(allowance))?)
    }

    /// Removes a member whose session has ended, and releases its records.
    pub(super) fn expire_member(&mut self, id: &Arc<str>, work: &mut ShareContext<'_, '_>) {
        self.set_member(id, None, work);
        self.note_end(|lock| lock.owner == *id);
        for partition in self.partitions.keys().copied().collect::<Vec<_>>() {
            self.release(partition, work, |lock, rules| lock.owner == *id && !rules.awaits_lost_workers());
        }
    }

    /// Hashes the ids and partition counts of the subscribed topics.
    pub(super) fn hash_topics(&self, catalog: &dyn Catalog) -> i64 {
        let names: BTreeSet<_> = self.members.values().flat_map(|member| &member.value.topics).collect();
        let mut hasher = SipHasher13::new();
        for (id, partitions) in names.into_iter().filter_map(|name| catalog.public_topic(name)) {
            hasher.write(id.0.as_bytes());
            hasher.write(&partitions.to_be_bytes());
        }
        if self.is_queue {
            hasher.write(&[1]);
        }
        hasher.finish().cast_signed()
    }

    /// Whether each member gets all partitions (queues Q9). A busy worker would otherwise hold up those that it has.
    #[mutation(DealOutQueue => false)]
    fn shares_all(&self) -> bool {
        self.is_queue
    }

    /// The partitions of the member `id`.
    fn assignment(&self, id: &str, catalog: &dyn Catalog) -> Assignment {
        let assign = |name: &Arc<str>| {
            let topic = catalog.public_topic(name)?;
            if self.shares_all() {
                return deal(topic, 0, 1);
            }
            let subscribers = self.members.iter().filter(|(_, member)| member.value.topics.contains(name));
            deal(topic, subscribers.clone().position(|(other, _)| &**other == id)?, subscribers.count())
        };
        self.members.get(id).into_iter().flat_map(|member| &member.value.topics).filter_map(assign).collect()
    }

    /// The partitions of all members, in the order of their ids. Calling `assignment` for each member would take
    /// quadratic time.
    pub(super) fn assignments(&self, catalog: &dyn Catalog) -> Vec<Assignment> {
        let mut subscribers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (at, member) in self.members.values().enumerate() {
            member.value.topics.iter().for_each(|name| subscribers.entry(name).or_default().push(at));
        }
        let mut all = vec![Assignment::new(); self.members.len()];
        for (topic, members) in
            subscribers.iter().filter_map(|(name, members)| Some((catalog.public_topic(name)?, members)))
        {
            for (rank, at) in members.iter().enumerate() {
                if let Some(assignment) = all.get_mut(*at) {
                    let (rank, subscribers) = if self.shares_all() { (0, 1) } else { (rank, members.len()) };
                    assignment.extend(deal(topic, rank, subscribers));
                }
            }
        }
        all
    }
}

/// Returns the partitions of the subscriber with this `rank`. A topic's partitions are dealt out to its subscribers in
/// turn. If there are more subscribers than partitions, they are dealt out again until each subscriber has one.
fn deal(subscribed: (TopicId, i32), rank: usize, subscribers: usize) -> Option<(TopicId, Vec<i32>)> {
    let (topic, partitions) = subscribed;
    let first = i32::try_from(rank).ok()?.checked_rem(partitions)?;
    Some((topic, (first..partitions).step_by(subscribers).collect()))
}
