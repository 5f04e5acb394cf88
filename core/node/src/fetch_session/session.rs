//! The state of one fetch session: its partitions, which of them the next fetch must read, and the offsets last sent to
//! the client.
//!
//! A partition that has returned records moves to the end of the session's order, so that `max_bytes` starves none of
//! the others.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use millrace_replica::ConnectionId;
use millrace_types::{Offset, TopicPartition};
use uuid::Uuid;

use super::{INITIAL_EPOCH, next_epoch};
use crate::connection_state::Viewer;

/// A topic in a request: by name below Fetch version 13, by id from then on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum TopicKey {
    Name(Arc<str>),
    Id(Uuid),
}

/// A partition in a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PartitionKey {
    pub(crate) topic: TopicKey,
    pub(crate) partition: i32,
}

/// A client's fetch position and limits for a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FetchPosition {
    pub(crate) offset: Offset,
    pub(crate) max_bytes: usize,
    /// The leader epoch that the client knows, `-1` when the request has none.
    pub(crate) leader_epoch: i32,
    /// The epoch of the record before the offset, `-1` when the request has none (KIP-320).
    pub(crate) last_epoch: i32,
}

/// The offsets of a partition that the client last received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SentOffsets {
    pub(crate) high_watermark: Offset,
    pub(crate) log_start: Offset,
}

/// Identifies a slot, which is the entry of one partition in a fetch session. The id is unrelated to the partition
/// number.
pub(crate) type SlotId = u64;

#[derive(Debug)]
struct Slot {
    key: PartitionKey,
    wanted: FetchPosition,
    sent: Option<SentOffsets>,
    /// The slot's position in the read order, which it keeps while it is idle.
    turn: u64,
    /// The topic id and partition that `key` referred to when the slot was last read. `key` itself may hold only a
    /// topic name.
    resolved: Option<TopicPartition>,
}

/// One session.
///
/// A partition is *pending* if the next fetch must read it: its last read returned data or an error, it has not been
/// read yet, or its high watermark has moved. Fetches skip all other partitions. For each of those, the owning
/// connection has a watch at the replica, which fires when the high watermark moves.
#[derive(Debug)]
pub(crate) struct FetchSession {
    id: i32,
    epoch: i32,
    uses_topic_ids: bool,
    owner: ConnectionId,
    /// The client that has opened the session; `None` if it may do everything.
    viewer: Option<Viewer>,
    /// The metadata epoch in which the permissions for the idle partitions were checked.
    checked: u64,
    slots: BTreeMap<SlotId, Slot>,
    by_key: HashMap<PartitionKey, SlotId>,
    by_partition: HashMap<TopicPartition, SlotId>,
    /// The slots that the next fetch must read, in the order to read them. Invariant: `pending[t] == s` implies
    /// `slots[s].turn == t`.
    pending: BTreeMap<u64, SlotId>,
    next_slot: SlotId,
    next_turn: u64,
}

impl FetchSession {
    /// A session without partitions.
    pub(crate) fn new(id: i32, uses_topic_ids: bool, owner: ConnectionId, viewer: Option<Viewer>) -> Self {
        Self {
            id,
            epoch: next_epoch(INITIAL_EPOCH),
            uses_topic_ids,
            owner,
            viewer,
            checked: 0,
            slots: BTreeMap::new(),
            by_key: HashMap::new(),
            by_partition: HashMap::new(),
            pending: BTreeMap::new(),
            next_slot: 0,
            next_turn: 0,
        }
    }

    pub(crate) const fn id(&self) -> i32 {
        self.id
    }

    /// Returns the epoch that the next fetch of the session must have.
    pub(crate) const fn epoch(&self) -> i32 {
        self.epoch
    }

    pub(crate) const fn uses_topic_ids(&self) -> bool {
        self.uses_topic_ids
    }

    pub(crate) const fn owner(&self) -> ConnectionId {
        self.owner
    }

    pub(crate) const fn viewer(&self) -> Option<&Viewer> {
        self.viewer.as_ref()
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Advances the session epoch. Called when the fetch with the current epoch begins.
    pub(crate) fn advance_epoch(&mut self) {
        self.epoch = next_epoch(self.epoch);
    }

    /// Moves the session to another connection. The new connection has no watches yet, so all partitions become
    /// pending.
    pub(crate) fn take_over(&mut self, owner: ConnectionId) {
        self.owner = owner;
        self.set_all_pending();
    }

    /// Makes all partitions pending, unless their permissions were checked in the metadata epoch `epoch`.
    pub(crate) fn check_again_unless(&mut self, epoch: u64) {
        if std::mem::replace(&mut self.checked, epoch) != epoch {
            self.set_all_pending();
        }
    }

    pub(crate) fn partitions(&self) -> Vec<PartitionKey> {
        self.slots.values().map(|slot| slot.key.clone()).collect()
    }

    pub(crate) fn set_all_pending(&mut self) {
        let slots: Vec<SlotId> = self.slots.keys().copied().collect();
        for slot in slots {
            self.set_pending(slot);
        }
    }

    /// Adds a partition, or changes its position and limits.
    pub(crate) fn want(&mut self, key: PartitionKey, wanted: FetchPosition) {
        if let Some(&slot) = self.by_key.get(&key) {
            if let Some(known) = self.slots.get_mut(&slot) {
                known.wanted = wanted;
            }
            return self.set_pending(slot);
        }
        let slot = self.next_slot;
        self.next_slot += 1;
        self.by_key.insert(key.clone(), slot);
        self.slots.insert(slot, Slot { key, wanted, sent: None, turn: self.next_turn, resolved: None });
        self.next_turn += 1;
        self.set_pending(slot);
    }

    /// Removes `key` from the session. Returns the partition whose watch the caller must cancel, or `None` if the key
    /// is unknown or was never resolved to a partition.
    pub(crate) fn forget(&mut self, key: &PartitionKey) -> Option<TopicPartition> {
        let slot = self.by_key.remove(key)?;
        let removed = self.slots.remove(&slot)?;
        self.pending.remove(&removed.turn);
        let partition = removed.resolved?;
        self.by_partition.remove(&partition);
        Some(partition)
    }

    /// Marks `partition` as pending because its watch has fired. Returns its slot, or `None` if it is not in the
    /// session.
    pub(crate) fn fired(&mut self, partition: &TopicPartition) -> Option<SlotId> {
        let slot = *self.by_partition.get(partition)?;
        self.set_pending(slot);
        Some(slot)
    }

    /// Records the topic id and partition that a slot refers to, since the slot's key may hold only a topic name.
    pub(crate) fn resolve(&mut self, slot: SlotId, partition: TopicPartition) {
        if let Some(known) = self.slots.get_mut(&slot) {
            if known.resolved != Some(partition) {
                known.resolved.map(|former| self.by_partition.remove(&former));
                known.resolved = Some(partition);
            }
            self.by_partition.insert(partition, slot);
        }
    }

    /// Whether a read of this session has found the slot's topic.
    pub(crate) fn is_resolved(&self, slot: SlotId) -> bool {
        self.slots.get(&slot).is_some_and(|known| known.resolved.is_some())
    }

    /// Returns the partitions that the next fetch must read, in the order to read them.
    pub(crate) fn pending(&self) -> Vec<(SlotId, PartitionKey, FetchPosition)> {
        self.pending.values().filter_map(|slot| self.get(*slot)).collect()
    }

    /// Returns the key of a slot, with the client's position and limits.
    pub(crate) fn get(&self, slot: SlotId) -> Option<(SlotId, PartitionKey, FetchPosition)> {
        self.slots.get(&slot).map(|known| (slot, known.key.clone(), known.wanted))
    }

    /// Remembers the high watermark and log start offset that this response sends for `slot`. Returns true if they
    /// differ from those sent last, or if none were sent yet.
    pub(crate) fn note_sent(&mut self, slot: SlotId, sent: SentOffsets) -> bool {
        self.slots.get_mut(&slot).is_some_and(|known| known.sent.replace(sent) != Some(sent))
    }

    /// Takes a slot out of the pending queue, so that fetches skip it. Used for a partition that is fully read and
    /// watched; the slot becomes pending again when the watch fires.
    pub(crate) fn set_idle(&mut self, slot: SlotId) {
        if let Some(known) = self.slots.get(&slot) {
            self.pending.remove(&known.turn);
        }
    }

    /// Moves a slot whose partition just returned records to the back of the pending queue, so that the next fetch
    /// reads the other partitions first.
    pub(crate) fn rotate(&mut self, slot: SlotId) {
        if let Some(known) = self.slots.get_mut(&slot) {
            self.pending.remove(&known.turn);
            known.turn = self.next_turn;
            self.pending.insert(known.turn, slot);
            self.next_turn += 1;
        }
    }

    fn set_pending(&mut self, slot: SlotId) {
        if let Some(known) = self.slots.get(&slot) {
            self.pending.insert(known.turn, slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_types::TopicId;

    use super::*;

    const WANTED: FetchPosition = FetchPosition { offset: 0, max_bytes: 1024, leader_epoch: -1, last_epoch: -1 };

    fn key(partition: i32) -> PartitionKey {
        PartitionKey { topic: TopicKey::Name(Arc::from("t")), partition }
    }

    fn tp(partition: i32) -> TopicPartition {
        TopicPartition::new(TopicId(Uuid::from_u128(1)), partition)
    }

    fn session(partitions: i32) -> FetchSession {
        let mut session = FetchSession::new(9, false, ConnectionId(1), None);
        for partition in 0..partitions {
            session.want(key(partition), WANTED);
        }
        session
    }

    fn pending(session: &FetchSession) -> Vec<i32> {
        session.pending().into_iter().map(|(_, key, _)| key.partition).collect()
    }

    #[test]
    fn a_watched_partition_becomes_pending_when_it_fires_or_is_named_again() {
        let mut session = session(3);
        for slot in 0..3 {
            session.resolve(slot, tp(i32::try_from(slot).expect("small")));
            session.set_idle(slot);
        }
        assert!(pending(&session).is_empty());
        assert_eq!(session.fired(&tp(2)), Some(2));
        session.want(key(0), FetchPosition { offset: 5, ..WANTED });
        assert_eq!(pending(&session), [0, 2], "an idle partition keeps its turn");
        assert_eq!(session.fired(&tp(7)), None);
    }

    #[test]
    fn a_partition_that_was_served_comes_last() {
        let mut session = session(3);
        session.rotate(0);
        assert_eq!(pending(&session), [1, 2, 0]);
        session.want(key(0), WANTED);
        assert_eq!(pending(&session), [1, 2, 0], "being wanted again does not change the turn");
    }

    #[test]
    fn a_removed_partition_does_not_fire() {
        let mut session = session(2);
        session.resolve(1, tp(1));
        assert_eq!(session.forget(&key(1)), Some(tp(1)));
        assert_eq!(session.forget(&key(1)), None);
        assert_eq!(session.fired(&tp(1)), None);
        assert_eq!(pending(&session), [0]);
        assert_eq!(session.len(), 1);
    }

    #[test]
    fn all_partitions_are_pending_for_another_connection() {
        let mut session = session(2);
        session.set_idle(0);
        session.set_idle(1);
        session.take_over(ConnectionId(2));
        assert_eq!(pending(&session), [0, 1]);
    }

    #[test]
    fn the_client_receives_unchanged_offsets_once() {
        let mut session = session(1);
        let sent = SentOffsets { high_watermark: 4, log_start: 0 };
        assert!(session.note_sent(0, sent));
        assert!(!session.note_sent(0, sent));
        assert!(session.note_sent(0, SentOffsets { high_watermark: 5, log_start: 0 }));
    }
}
