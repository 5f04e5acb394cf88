//! Writes and replays the records of share groups, and keeps the deadlines and the usage in step with them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_types::{Offset, TopicId, TopicPartition};

use super::delayed::PAGE;
use super::delivery::{Delivery, RecordRun, RecordState};
use super::leader::Leader;
use super::locks::Custody;
use super::record::{MemberValue, ShareKey, decode_page, encode_page};
use super::work::{GROUP_BYTES, PARTITION_BYTES};
use super::{Env, GroupDeadline, Member, ShareContext, ShareGroup, ShareGroups, Usage};
use crate::catalog::Catalog;
use crate::memory::{check_room, next_member_memory};
use crate::outcome::Record;
use crate::record::FormatError;
use crate::record::flexible::{decode, encode};
use crate::request::share::Job;
use crate::response::Refusal;

/// The most pages that share a batch with their partition's state. Only the removal of jobs changes more.
const MAX_ATOMIC_PAGES: usize = 512;

impl ShareGroups {
    /// Applies a record of the log. Each kind of record changes only its own part of the group, so compaction may leave
    /// them in any order. A group's own tombstone is written after those of its parts.
    pub(crate) fn replay(&mut self, id: &Arc<str>, key: ShareKey, value: Option<&[u8]>) -> Result<(), FormatError> {
        let Some(value) = value else {
            match (key, self.groups.get_mut(id)) {
                (ShareKey::Member(member), Some(group)) => drop(group.members.remove(&member)),
                (ShareKey::Delivery(partition), Some(group)) => group.replay_state(partition, Delivery::default()),
                (ShareKey::Page(partition, number), Some(group)) => group.replay_page(partition, number, Vec::new()),
                (ShareKey::Parked(partition, number), Some(group)) => {
                    group.partitions.entry(partition).or_default().queue.parked.replay(number, None)?;
                }
                (ShareKey::Group, _) | (_, None) => drop(self.groups.remove(id)),
            }
            return Ok(());
        };
        match key {
            ShareKey::Group => {
                let read = decode(value, "ShareGroupMetadataValue", |reader| {
                    Ok((reader.int32("epoch")?, reader.int64("metadataHash")?))
                })?;
                let group = self.entry(id);
                (group.epoch, group.topics_hash) = read;
            }
            ShareKey::Member(member) => {
                let value = MemberValue::decode(value)?;
                self.entry(id).members.insert(member, Member { value, ..Member::default() });
            }
            ShareKey::Delivery(partition) => {
                let delivery = Delivery { stored_bytes: id.len() + value.len(), ..Delivery::decode(value)? };
                self.entry(id).replay_state(partition, delivery);
            }
            ShareKey::Parked(partition, number) => {
                self.entry(id).partitions.entry(partition).or_default().queue.parked.replay(number, Some(value))?;
            }
            ShareKey::Page(partition, number) => {
                self.entry(id).replay_page(partition, number, decode_page(number, value)?)
            }
        }
        Ok(())
    }

    fn entry(&mut self, id: &Arc<str>) -> &mut ShareGroup {
        self.groups.entry(id.clone()).or_insert_with(|| ShareGroup { id: id.clone(), ..ShareGroup::default() })
    }

    /// Creates the group `id` unless it exists.
    pub(super) fn create(&mut self, id: &Arc<str>, env: &mut Env<'_>) -> Result<(), Refusal> {
        if self.contains(id) {
            return Ok(());
        }
        if !env.is_import {
            let owner = env.config.pools.owner(env.catalog.group_owner(id), None);
            check_room(&env.config.pools.stored.account(&owner), GROUP_BYTES + id.len())?;
        }
        self.entry(id);
        self.with_group(id, env, ShareGroup::begin_epoch);
        Ok(())
    }

    /// Starts the groups after the replay. Every session and every lock gets its full time again.
    pub(crate) fn loaded(&mut self, env: &mut Env<'_>) {
        self.usage = Usage::default();
        self.groups.values_mut().for_each(|group| group.charges = None);
        for id in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.with_group(&id, env, ShareGroup::loaded);
        }
        self.forget_deleted_topics(env);
    }

    /// Drops the delivery state of the topics that have been deleted.
    pub(crate) fn forget_deleted_topics(&mut self, env: &mut Env<'_>) {
        for id in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.with_group(&id, env, |group, work| {
                let catalog = work.env.catalog;
                group.remove_partitions(work, |partition, delivery| {
                    catalog.topic_name(partition.topic).is_none() && knows_of_topic(catalog.version(), delivery)
                })
            });
        }
    }
}

/// Whether cluster metadata of this `version` would contain the topic of `delivery` unless it was deleted (share groups
/// D5). A new coordinator's metadata may be behind. Dropping the state then would deliver accepted records again.
#[mutation(ForgetUnknownShareTopic => true)]
fn knows_of_topic(version: i64, delivery: &Delivery) -> bool {
    version >= delivery.known_at
}

/// Whether a partition's state needs a new record (share groups D1). Replies wait for the records before them, so this
/// makes an acknowledgement durable before it is answered.
#[mutation(KeepDeliveryInMemory => delivery.stored_bytes == 0)]
fn needs_record(delivery: &Delivery) -> bool {
    delivery.has_changed
}

/// The pages that need a new record (queues Q4).
#[mutation(KeepDelayedInMemory => BTreeSet::new())]
fn take_changed_pages(delivery: &mut Delivery) -> BTreeSet<i64> {
    std::mem::take(&mut delivery.queue.delayed.changed)
}

/// The current number of partitions of `topic`; 0 if it is unknown.
fn partition_count(catalog: &dyn Catalog, topic: TopicId) -> i32 {
    catalog.topic_name(topic).and_then(|name| catalog.topic(&name)).map_or(0, |(_, count)| count)
}

impl ShareGroup {
    /// Replaces a partition's state, but not its pages. A state without stored bytes stands for none.
    fn replay_state(&mut self, partition: TopicPartition, mut delivery: Delivery) {
        let old = self.partitions.remove(&partition).unwrap_or_default().queue;
        delivery.queue.delayed = old.delayed;
        delivery.queue.parked = old.parked;
        self.partitions.insert(partition, delivery);
    }

    fn replay_page(&mut self, partition: TopicPartition, number: i64, jobs: Vec<Job>) {
        let delayed = &mut self.partitions.entry(partition).or_default().queue.delayed;
        delayed.change(number, |old| *old = jobs);
        delayed.changed.clear();
    }

    fn loaded(&mut self, work: &mut ShareContext<'_, '_>) {
        let now = work.env.now.instant;
        let settings = work.settings;
        self.partitions.retain(|_, delivery| delivery.stored_bytes > 0 || delivery.finished() < delivery.next);
        work.usage.members += self.members.len();
        for (id, member) in &mut self.members {
            member.epoch = self.epoch;
            member.last_beat = Some(now);
            work.usage.bytes += member_memory(&self.id, id, &member.value);
            work.timers.set((self.id.clone(), GroupDeadline::Session(id.clone())), now.after(settings.session_timeout));
        }
        let until = now.after(settings.lock_duration);
        let rules = work.rules();
        for (partition, delivery) in &mut self.partitions {
            delivery.queue.charged = 0;
            if delivery.first_partitions == 0 {
                delivery.first_partitions = partition_count(work.env.catalog, partition.topic);
            }
            for run in &mut delivery.runs {
                if let Some(lock) = &mut run.lock {
                    lock.until = until;
                    lock.custody = Custody::new(now);
                    lock.until = lock.holder_end(&rules).unwrap_or(until);
                }
                if let Some(RecordState::Backoff(end, due)) = &mut run.hold {
                    *end =
                        rules.instant_of(*due, settings.max_backoff.max(settings.backoff).max(settings.lock_duration));
                }
            }
            delivery.find_held_jobs(&rules);
            // A crash can cut a removal of many pages short.
            delivery.queue.delayed.truncate(delivery.next);
            delivery.queue.parked.truncate(delivery.next);
        }
        self.remove_partitions(work, |_, delivery| delivery.stored_bytes == 0);
        for partition in self.partitions.keys().copied().collect::<Vec<_>>() {
            self.store(partition, work);
            self.set_timer(partition, work);
        }
    }

    pub(super) fn write(&self, key: &ShareKey, value: Option<Bytes>, work: &mut ShareContext<'_, '_>) {
        work.env.out.records.push(Record { key: key.encode(&self.id), value });
    }

    /// Raises the group epoch, so that each member gets its assignment with its next heartbeat.
    pub(super) fn begin_epoch(&mut self, work: &mut ShareContext<'_, '_>) {
        self.epoch = self.epoch.saturating_add(1);
        self.topics_hash = self.hash_topics(work.env.catalog);
        let value = encode(|writer| {
            writer.int32(self.epoch);
            writer.int64(self.topics_hash);
        });
        self.write(&ShareKey::Group, Some(value), work);
    }

    /// Adds, changes or removes a member.
    ///
    /// The new epoch is written first. If a crash kept only the member's record, the other members would not hear of
    /// their new assignments.
    pub(super) fn set_member(&mut self, id: &Arc<str>, value: Option<MemberValue>, work: &mut ShareContext<'_, '_>) {
        if let Some(old) = self.members.remove(id) {
            work.usage.members -= 1;
            work.usage.bytes -= member_memory(&self.id, id, &old.value);
            work.timers.cancel(&(self.id.clone(), GroupDeadline::Session(id.clone())));
        }
        let encoded = value.as_ref().map(MemberValue::encode);
        if let Some(value) = value {
            work.usage.members += 1;
            work.usage.bytes += member_memory(&self.id, id, &value);
            self.members.insert(id.clone(), Member { value, ..Member::default() });
        }
        self.begin_epoch(work);
        self.write(&ShareKey::Member(id.clone()), encoded, work);
    }

    /// The number of partitions that `topic` had when the group began to read it.
    fn first_partitions(&self, topic: TopicId) -> Option<i32> {
        let (at, delivery) = self.partitions.range(TopicPartition::new(topic, 0)..).next()?;
        Some(delivery.first_partitions).filter(|count| at.topic == topic && *count > 0)
    }

    /// Whether `partition` was added to a topic that the group was reading (share groups D10). All its records are
    /// newer than the group's start, and producers can write them before a member hears of the partition.
    #[mutation(SkipAddedPartition => false)]
    pub(super) fn was_added(&self, partition: TopicPartition) -> bool {
        self.first_partitions(partition.topic).is_some_and(|count| partition.partition >= count)
    }

    /// Sets the start offset of a partition, which refers to the log of the given leader, and forgets its records
    /// in flight. Returns false if the owner has no room.
    pub(super) fn begin_partition(
        &mut self,
        partition: TopicPartition,
        next: Offset,
        leader: Leader,
        work: &mut ShareContext<'_, '_>,
    ) -> bool {
        let first_partitions = self.first_partitions(partition.topic);
        let needs_room = !self.partitions.contains_key(&partition) && !work.env.is_import;
        if needs_room && work.charges.stored.grow(PARTITION_BYTES).is_err() {
            return false;
        }
        let delivery = self.partitions.entry(partition).or_default();
        delivery.queue.keys = None;
        delivery.queue.lacks_memory = None;
        delivery.truncate(0);
        delivery.next = next;
        delivery.queue.lost = 0;
        delivery.has_changed = true;
        delivery.leader = leader;
        delivery.known_at = work.env.catalog.version().max(delivery.known_at);
        delivery.first_partitions =
            first_partitions.unwrap_or_else(|| partition_count(work.env.catalog, partition.topic));
        true
    }

    /// Lets the time pass in a partition. Writes its state if that has changed, and answers the calls that wait for it.
    pub(super) fn store(&mut self, partition: TopicPartition, work: &mut ShareContext<'_, '_>) {
        let Some(delivery) = self.partitions.get_mut(&partition) else { return };
        let rules = delivery.configure(work.rules());
        delivery.advance(&rules);
        delivery.report(&mut work.usage.queues);
        delivery.runs.shrink_to(2 * delivery.runs.len());
        let keys = delivery.key_bytes().0;
        let memory = delivery.runs.capacity() * size_of::<RecordRun>() + keys + delivery.queue.ended.bytes();
        work.usage.bytes = work.usage.bytes + memory - std::mem::replace(&mut delivery.queue.charged, memory);
        if delivery.queue.counted.awaiting_dead_letters > 0 && !delivery.follows_source(partition, work.env.catalog) {
            work.dead_letter_writer.post((self.id.clone(), partition));
        }
        delivery.has_changed |= !delivery.queue.delayed.changed.is_empty();
        delivery.has_changed |= !delivery.queue.parked.moved.is_empty() || !delivery.queue.parked.changed.is_empty();
        if !needs_record(delivery) {
            return;
        }
        let value = delivery.encode();
        delivery.stored_bytes = self.id.len() + value.len();
        delivery.has_changed = false;
        write_state(&self.id, partition, delivery, Some(value), work);
        self.set_timer(partition, work);
        self.wake(partition, work);
    }

    pub(super) fn set_timer(&self, partition: TopicPartition, work: &mut ShareContext<'_, '_>) {
        let timer = (self.id.clone(), GroupDeadline::Records(partition));
        match self.partitions.get(&partition).and_then(|delivery| delivery.next_look(partition, work)) {
            Some(deadline) => work.timers.set(timer, deadline),
            None => work.timers.cancel(&timer),
        }
    }

    /// Deletes the state of the partitions that `is_gone` selects, and returns them.
    pub(super) fn remove_partitions(
        &mut self,
        work: &mut ShareContext<'_, '_>,
        is_gone: impl Fn(&TopicPartition, &Delivery) -> bool,
    ) -> Vec<TopicPartition> {
        let gone: Vec<_> = self.partitions.iter().filter(|(at, state)| is_gone(at, state)).map(|(at, _)| *at).collect();
        gone.iter().for_each(|partition| self.remove_partition(*partition, work));
        gone
    }

    pub(super) fn remove_partition(&mut self, partition: TopicPartition, work: &mut ShareContext<'_, '_>) {
        let Some(mut delivery) = self.partitions.remove(&partition) else { return };
        work.usage.bytes -= delivery.queue.charged;
        delivery.queue.keys = None;
        delivery.truncate(0);
        delivery.report(&mut work.usage.queues);
        write_state(&self.id, partition, &mut delivery, None, work);
        self.set_timer(partition, work);
    }
}

/// Writes the `value` of a partition's state and its changed pages. A job that moves between the two is in one batch.
fn write_state(
    group: &str,
    partition: TopicPartition,
    delivery: &mut Delivery,
    value: Option<Bytes>,
    work: &mut ShareContext<'_, '_>,
) {
    let out = &mut *work.env.out;
    let pages = take_changed_pages(delivery);
    let parked = &mut delivery.queue.parked;
    let moved = std::mem::take(&mut parked.moved);
    let changed = std::mem::take(&mut parked.changed);
    let page = |number: &i64| Record {
        key: ShareKey::Parked(partition, *number).encode(group),
        value: parked.encode(*number),
    };
    let atomic = moved.len() + if pages.len() <= MAX_ATOMIC_PAGES { pages.len() } else { 0 };
    // A finished job goes before the state can deliver the next one of its key. A job that is to be read again goes
    // after the state that says so.
    let ahead = delivery.queue.truncated_to.take().map_or(i64::MAX, |end| end / PAGE);
    out.records.extend(changed.difference(&moved).filter(|number| **number < ahead).map(page));
    if atomic > 0 {
        out.atomic.push(out.records.len()..out.records.len() + 1 + atomic);
    }
    out.records.push(Record { key: ShareKey::Delivery(partition).encode(group), value });
    out.records.extend(moved.iter().map(page));
    for number in pages {
        let value = encode_page(&delivery.queue.delayed, number);
        out.records.push(Record { key: ShareKey::Page(partition, number).encode(group), value });
    }
    out.records.extend(changed.difference(&moved).filter(|number| **number >= ahead).map(page));
}

/// The approximate size of a member's record.
pub(super) fn member_bytes(group: &str, id: &str, value: &MemberValue) -> usize {
    let texts = [&value.client_id, &value.client_host].into_iter().chain(&value.rack).chain(&value.topics);
    16 + group.len() + id.len() + texts.map(|text| text.len() + 3).sum::<usize>()
}

/// The approximate memory of a member. Each name of a topic is an allocation and an entry of a set.
pub(super) fn member_memory(group: &str, id: &str, value: &MemberValue) -> usize {
    next_member_memory(1) + member_bytes(group, id, value) + 56 * value.topics.len()
}
