//! Invariant I39: the records that a leader sends fit to the follower's log.
//!
//! A filler begins at the follower's log end (compaction K4). Records below the leader's purged offset belong to one
//! copy, during which this leader has removed nothing, or to a partial copy that needs none of the removed tombstones
//! (compaction K9). A response tells how far the log is compacted when it is sent.

use std::collections::BTreeMap;

use millrace_protocol::BatchHeader;
use millrace_raft::{Compacted, FetchBody, Message, Raft, ReplicaKey, RoleKind};
use millrace_replica::ReplicaEvent;
use millrace_types::{LeaderEpoch, Offset, TopicPartition};

/// The checker of the leaders of one process.
#[derive(Debug, Default)]
pub struct Served {
    /// The epoch and the count of removals with which each follower has last begun a copy.
    copies: BTreeMap<(TopicPartition, ReplicaKey), (LeaderEpoch, u64)>,
    /// The offset below which each follower's partial copy needs no tombstone, according to its latest fetch.
    clean_to: BTreeMap<(TopicPartition, ReplicaKey), Option<Offset>>,
    /// How far the log of the replica that is handling an event was compacted before that event.
    before: Compacted,
}

impl Served {
    /// Checks an `event` before the replica of `partition`, whose consensus is `raft`, handles it.
    ///
    /// # Errors
    /// The event is a fetch that continues a copy from another leader.
    pub fn begin(&mut self, partition: TopicPartition, raft: &Raft, event: &ReplicaEvent) -> Result<(), String> {
        self.before = raft.compacted();
        let ReplicaEvent::Peer { envelope, .. } = event else { return Ok(()) };
        let Message::Fetch(request) = &envelope.message else { return Ok(()) };
        let from = (partition, envelope.from.key);
        self.clean_to.insert(from, request.prefix.map(|prefix| prefix.clean_to));
        let is_asked = raft.role() == RoleKind::Leader && raft.epoch() == request.epoch;
        let began = self.copies.get(&from).map(|(epoch, _)| *epoch);
        if is_asked && request.copying.is_some() && began != Some(request.epoch) {
            return Err(format!("{from:?} continues a copy that has not begun in epoch {}", request.epoch));
        }
        Ok(())
    }

    /// Checks a `message` with `records` for the replica `to`.
    ///
    /// # Errors
    /// The message is a fetch response whose records do not fit.
    pub fn check(&mut self, to: (TopicPartition, ReplicaKey), message: &Message, records: &[u8]) -> Result<(), String> {
        let Message::FetchResponse(response) = message else { return Ok(()) };
        let copy = (response.epoch, response.compacted.removals);
        let from = response.position.offset;
        if matches!(response.body, FetchBody::Reset { .. }) {
            self.copies.insert(to, copy);
        }
        let Ok(first) = BatchHeader::parse(records) else { return Ok(()) };
        if first.is_filler() && first.base_offset != from {
            return Err(format!("{to:?} ends at {from}, but gets a filler that begins at {}", first.base_offset));
        }
        let told = response.compacted;
        let own = self.before;
        if (from < own.compared && told.compared < own.compared) || (from < own.purged && told.purged < own.purged) {
            return Err(format!("{to:?} gets offset {from} with {told:?}, but the log has {own:?}"));
        }
        if self.clean_to.get(&to).copied().flatten() >= Some(told.purged) {
            self.copies.insert(to, copy);
        }
        match self.copies.get(&to) {
            began if from < response.compacted.purged && began != Some(&copy) => {
                Err(format!("{to:?} gets offset {from} of the copy {copy:?}, but has begun the copy {began:?}"))
            }
            _ => Ok(()),
        }
    }
}
