//! Adds, replaces and removes members, and runs their timeouts.

use std::sync::Arc;

use millrace_types::ErrorCode;

use super::{Change, ConsumerGroup};
use crate::config::ConsumerTiming;
use crate::incremental::duration;
use crate::memory::{COPIES, next_member_memory};
use crate::record::{ConsumerKey, ConsumerMember, CurrentValue, RecordKey, Subscription};
use crate::response::Refusal;
use crate::work::{GroupContext, Timer};

impl ConsumerGroup {
    /// Checks that the group and its owner have room for `member` under the id `id`. `replaced` is the existing member
    /// whose place it takes, which may be the member itself.
    pub(crate) fn check_capacity(
        &self,
        id: &Arc<str>,
        member: &ConsumerMember,
        replaced: Option<&Arc<str>>,
        work: &GroupContext<'_>,
    ) -> Result<(), Refusal> {
        let full = |text: &str| Err(Refusal::new(ErrorCode::GroupMaxSizeReached, text));
        let max = work.config.consumer.max_size;
        if replaced.is_none() && self.members.len() >= max {
            return full(&format!("The group has reached group.consumer.max.size, which is {max} members."));
        }
        let bytes = ConsumerKey::Member(id.clone()).encoded_len(&self.id) + member.encode().len();
        if bytes > work.config.max_record_bytes {
            return full("The member's subscription exceeds max.message.bytes of __consumer_offsets.");
        }
        let freed = replaced.map_or(0, |id| self.records.stored_bytes(&ConsumerKey::Member(id.clone())));
        let place = if replaced.is_none() { next_member_memory(self.members.len()) } else { 0 };
        Ok(work.check_room(place + COPIES * bytes.saturating_sub(freed))?)
    }

    /// Stores a new or changed member. Raises the group epoch if the change affects the assignment.
    pub(super) fn put_member(&mut self, id: &Arc<str>, member: ConsumerMember, work: &mut GroupContext<'_>) {
        let old = self.members.get(id);
        let is_new = old.is_none();
        let is_relevant = match old {
            Some(old) => old.subscription != member.subscription || old.assignor != member.assignor,
            None => member.subscription != Subscription::default(),
        };
        let may_lose_topics = old.is_some_and(|old| {
            old.subscription.pattern != member.subscription.pattern
                || !old.subscription.names.is_subset(&member.subscription.names)
        });
        self.write(Change::Member(id.clone(), Some(member)), work);
        if is_new {
            self.write(Change::Current(id.clone(), Some(CurrentValue::default())), work);
        }
        if is_relevant {
            self.follow_patterns(work);
            self.raise_epoch(work);
        }
        if may_lose_topics {
            // The member must not go on receiving topics that it has unsubscribed from, so the usual delay is skipped.
            self.assign(work);
        }
    }

    /// Gives the place and the partitions of the static member `old` to its next process, `new` (groups A7).
    pub(super) fn replace_static(&mut self, old: &Arc<str>, new: &Arc<str>, work: &mut GroupContext<'_>) {
        if self.members.contains_key(new) {
            self.remove_members(std::slice::from_ref(new), work);
        }
        let member = self.members.get(old).cloned();
        let target = self.targets.get(old).cloned();
        let current = self.current.get(old).map(CurrentValue::inherited).unwrap_or_default();
        self.erase(old, work);
        self.write(Change::Member(new.clone(), member), work);
        self.write(Change::Target(new.clone(), target), work);
        self.write(Change::Current(new.clone(), Some(current)), work);
    }

    /// Removes members, which frees their partitions, and raises the group epoch once.
    pub(crate) fn remove_members(&mut self, ids: &[Arc<str>], work: &mut GroupContext<'_>) {
        ids.iter().for_each(|id| self.erase(id, work));
        self.follow_patterns(work);
        self.raise_epoch(work);
        if !self.has_members() {
            // No heartbeat will come to compute the assignment of an empty group (groups A2).
            self.assign(work);
        }
    }

    fn erase(&mut self, id: &Arc<str>, work: &mut GroupContext<'_>) {
        self.write(Change::Current(id.clone(), None), work);
        self.write(Change::Target(id.clone(), None), work);
        self.write(Change::Member(id.clone(), None), work);
        self.hidden.remove(id);
        self.heard.remove(id);
        self.deadlines.cancel(id);
    }

    /// Checks that `id` is a member and, if `instance_id` is given, the current process of that static member.
    pub(super) fn find(
        &self,
        id: &str,
        instance_id: Option<&Arc<str>>,
    ) -> Result<(&ConsumerMember, &CurrentValue), ErrorCode> {
        match instance_id.map(|instance_id| self.statics.get(instance_id)) {
            Some(None) => Err(ErrorCode::UnknownMemberId),
            Some(Some(holder)) if **holder != *id => Err(ErrorCode::FencedInstanceId),
            _ => self.members.get(id).zip(self.current.get(id)).ok_or(ErrorCode::UnknownMemberId),
        }
    }

    pub(super) fn timing(&self, work: &GroupContext<'_>) -> ConsumerTiming {
        work.catalog.timing(&self.id, work.config.consumer.timing)
    }

    pub(super) fn restart_session(&mut self, id: &Arc<str>, work: &GroupContext<'_>) {
        let Some(member) = self.members.get(id) else { return };
        let timeout = match &member.classic {
            Some(classic) => duration(classic.session_timeout_ms),
            None => self.timing(work).session_timeout,
        };
        self.deadlines.sessions.set(id.clone(), work.now.instant.after(timeout));
    }

    /// Gives a member its rebalance timeout to act. The member is removed unless the timeout is cancelled before.
    pub(super) fn start_rebalance_timeout(&mut self, id: &Arc<str>, work: &GroupContext<'_>) {
        if let Some(member) = self.members.get(id) {
            self.deadlines.rebalances.set(id.clone(), work.now.instant.after(duration(member.rebalance_timeout_ms)));
        }
    }

    /// Removes the members whose session or rebalance timeout has expired.
    pub(crate) fn expire_members(&mut self, work: &mut GroupContext<'_>) {
        let expired = self.deadlines.take_expired(&self.id, work.now.instant);
        if !expired.is_empty() {
            self.remove_members(&expired, work);
        }
    }

    /// Sets the shard's timers to this group's next deadlines. Must be called after every change of the group.
    pub(crate) fn set_timers(&self, work: &mut GroupContext<'_>) {
        self.deadlines.set_timer(&self.id, work);
        if self.searches.is_running() {
            work.timers.set(Timer::Patterns(self.id.clone()), work.now.instant);
        }
    }
}
