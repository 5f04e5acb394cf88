//! Invariant I39: the records that a leader sends fit to the follower's log.
//!
//! A filler begins at the follower's log end (compaction K4). Records below the leader's purged offset belong to one
//! copy, during which this leader has removed nothing, or to a partial copy that needs none of the removed tombstones
//! (compaction K9). A response tells how far the log is compacted when it is sent.

use std::collections::BTreeMap;

use millrace_protocol::BatchHeader;
use millrace_raft::{Compacted, FetchBody, Message, ReplicaKey};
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
    /// Called before the replica of `partition`, whose log is `compacted`, handles `event`.
    pub fn begin(&mut self, partition: TopicPartition, compacted: Compacted, event: &ReplicaEvent) {
        self.before = compacted;
        if let ReplicaEvent::Peer { envelope, .. } = event
            && let Message::Fetch(request) = &envelope.message
        {
            self.clean_to.insert((partition, envelope.from.key), request.prefix.map(|prefix| prefix.clean_to));
        }
    }

    /// Checks a `message` with `records` for the replica `to`.
    ///
    /// # Errors
    /// The message is a fetch response whose records do not fit.
    pub fn check(&mut self, to: (TopicPartition, ReplicaKey), message: &Message, records: &[u8]) -> Result<(), String> {
        let Message::FetchResponse(response) = message else { return Ok(()) };
        let (copy, from) = ((response.epoch, response.compacted.removals), response.position.offset);
        if matches!(response.body, FetchBody::Reset { .. }) {
            self.copies.insert(to, copy);
        }
        let Ok(first) = BatchHeader::parse(records) else { return Ok(()) };
        if first.is_filler() && first.base_offset != from {
            return Err(format!("{to:?} ends at {from}, but gets a filler that begins at {}", first.base_offset));
        }
        let (told, own) = (response.compacted, self.before);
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
