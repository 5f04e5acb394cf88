//! The records of the metadata journal. Every record is one JSON object:
//!
//! | record | form |
//! | --- | --- |
//! | entry | `{"entry": {"epoch", "hash", "changes"}}` |
//! | snapshot, which replaces all records before it | `{"snapshot": {"format", "epoch", "hash", "parts", "deleted"}}`, then its parts |
//! | part of a snapshot | `{"part": {"number", "changes"}}`; the changes of all parts build the image |
//! | cell: the ballots that an acceptor has promised and accepted in the next slot | `{"cell": {"slot", "promised", "accepted"}}`; void after the entry of its slot |
//!
//! Replaying a journal applies its entries with [`crate::apply_encoded`], as the running log does.

mod error;
mod recreate;
mod salvage;

use std::collections::BTreeMap;

use millrace_types::TopicId;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::adoption::AdoptionChange;
use crate::apply::apps::adoption;
use crate::apply::{ApplyError, apply_change, apply_encoded};
use crate::ballot::{AcceptorState, Ballot, Value};
use crate::broker::Broker;
use crate::chain::ChainHash;
use crate::entry::{Change, Entry, EntryError, TopicRecord};
use crate::image::{Image, LocalState};
use crate::membership::{Membership, MembershipChange};
use crate::tiering::{TieringChange, TieringRecord, TopicTiering};

pub use error::ReplayError;
pub use recreate::{LostTopic, RecreatedTopic, Traces, recall_tiering};
pub(crate) use salvage::skip_numbers;
pub use salvage::{apply_remains, hold_deletions, skip_epochs, skip_own_numbers};

/// The snapshot format version. A reader refuses any other version.
const FORMAT: u16 = 1;

/// Approximate size of a snapshot's part in bytes.
const PART_BYTES: usize = 256 * 1024;

/// The state restored by replaying a metadata journal.
#[derive(Debug, Clone)]
pub struct Restored {
    /// The image after the last entry.
    pub image: Image,
    /// The encoded entries that follow the snapshot, each with the chain hash at its epoch.
    pub tail: Vec<(Value, ChainHash)>,
    /// The ballots that this acceptor has promised and accepted for the next, still undecided entry.
    pub cell: Option<AcceptorState>,
    /// The count and total size in bytes of the records since the last snapshot.
    pub unsnapshotted: (usize, usize),
}

impl Restored {
    /// Returns the image with every entry that is known to be chosen.
    ///
    /// An entry that the only acceptor has accepted is chosen, although the journal lacks its record. It may register a
    /// broker that is already serving.
    #[must_use]
    pub fn chosen(&self) -> Image {
        let accepted = self.cell.as_ref().and_then(|cell| cell.accepted.as_ref());
        if self.image.acceptors().len() == 1
            && let Some((_, entry)) = accepted
        {
            let mut image = self.image.clone();
            // The metadata log reports an entry that cannot be applied.
            if apply_encoded(&mut image, entry).is_ok() {
                return image;
            }
        }
        self.image.clone()
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Record<'a> {
    #[serde(borrow)]
    Entry(EntryBody<'a>),
    Snapshot(SnapshotHead),
    #[serde(borrow)]
    Part(PartBody<'a>),
    #[serde(borrow)]
    Cell(CellBody<'a>),
}

#[derive(Serialize, Deserialize)]
struct CellBody<'a> {
    slot: u64,
    promised: Option<Ballot>,
    #[serde(borrow)]
    accepted: Option<AcceptedBody<'a>>,
}

#[derive(Serialize, Deserialize)]
struct AcceptedBody<'a> {
    ballot: Ballot,
    #[serde(borrow)]
    changes: &'a RawValue,
}

#[derive(Serialize, Deserialize)]
struct EntryBody<'a> {
    epoch: u64,
    hash: String,
    #[serde(borrow)]
    changes: &'a RawValue,
}

#[derive(Serialize, Deserialize)]
struct SnapshotHead {
    format: u16,
    epoch: u64,
    hash: String,
    parts: usize,
    /// The recorded deletions, oldest first. Earlier releases ignore this field, but would refuse a new change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    deleted: Vec<TopicId>,
}

#[derive(Serialize, Deserialize)]
struct PartBody<'a> {
    number: usize,
    #[serde(borrow)]
    changes: &'a RawValue,
}

/// Encodes `entry` as a journal record. `after` is the image with the entry applied.
///
/// # Errors
/// If serialization fails, which cannot happen for an entry made by [`crate::plan`].
pub fn entry_record(entry: &Entry, after: &Image) -> Result<Vec<u8>, EntryError> {
    encoded_entry_record(&entry.encode()?, after)
}

/// Wraps an encoded entry in a journal record. `after` is the image with the entry applied.
pub(crate) fn encoded_entry_record(encoded: &[u8], after: &Image) -> Result<Vec<u8>, EntryError> {
    let changes: &RawValue = serde_json::from_slice(encoded)?;
    let body = EntryBody { epoch: after.epoch, hash: after.hash.to_string(), changes };
    Ok(serde_json::to_vec(&Record::Entry(body))?)
}

/// Encodes an acceptor's promised and accepted ballots as a journal record.
pub(crate) fn cell_record(cell: &AcceptorState) -> Result<Vec<u8>, EntryError> {
    let accepted = match &cell.accepted {
        Some((ballot, value)) => Some(AcceptedBody { ballot: *ballot, changes: serde_json::from_slice(value)? }),
        None => None,
    };
    let body = CellBody { slot: cell.slot, promised: cell.promised, accepted };
    Ok(serde_json::to_vec(&Record::Cell(body))?)
}

/// Encodes a snapshot of `image` as journal records. Replaying these records restores an equal image.
///
/// # Errors
/// If serialization fails, which cannot happen for an image made by [`crate::apply()`].
pub fn snapshot_records(image: &Image) -> Result<Vec<Vec<u8>>, EntryError> {
    let mut parts: Vec<Vec<u8>> = Vec::new();
    let mut pending = Entry::default();
    let mut size = 0;
    for change in snapshot_changes(image) {
        size += approximate_size(&change);
        pending.changes.push(change);
        if size >= PART_BYTES {
            parts.push(std::mem::take(&mut pending).encode()?);
            size = 0;
        }
    }
    if !pending.changes.is_empty() {
        parts.push(pending.encode()?);
    }
    let hash = image.hash.to_string();
    let deleted = image.deleted.to_vec();
    let head = SnapshotHead { format: FORMAT, epoch: image.epoch, hash, parts: parts.len(), deleted };
    let mut records = vec![serde_json::to_vec(&Record::Snapshot(head))?];
    for (number, part) in parts.iter().enumerate() {
        let changes: &RawValue = serde_json::from_slice(part)?;
        records.push(serde_json::to_vec(&Record::Part(PartBody { number, changes }))?);
    }
    Ok(records)
}

/// The changes that build `image` from an empty one.
fn snapshot_changes(image: &Image) -> impl Iterator<Item = Change> {
    // In a single-broker cluster, `Genesis` lists no acceptors, so that earlier releases can read the snapshot.
    // Replaying the broker's registration makes it the acceptor anyway.
    let alone = image.brokers.len() == 1
        && image.acceptors.iter().all(|one| image.broker(one.broker).is_some_and(|b| b.directory == one.directory));
    let acceptors = if alone { Vec::new() } else { image.acceptors.to_vec() };
    let genesis = Change::Genesis { cluster_id: image.cluster_id.clone(), acceptors, level: image.founding_level };
    let genesis = (!image.cluster_id.is_empty()).then_some(genesis);
    let proposed = image.proposal.map(Change::Proposed);
    let brokers = image.brokers.values().cloned().map(Change::RegisterBroker);
    let counted = image.starts.iter().all(|(id, start)| image.broker(*id).is_some_and(|one| one.incarnation == *start));
    let starts = (!counted).then(|| Change::BrokerStarts(BTreeMap::clone(&image.starts)));
    let brokers = brokers.chain(starts);
    let configs = &image.configs;
    let all = (!configs.default.is_empty())
        .then(|| Change::SetBrokerConfig { broker: None, overrides: configs.default.clone() });
    let each = configs
        .brokers
        .iter()
        .map(|(id, overrides)| Change::SetBrokerConfig { broker: Some(*id), overrides: overrides.clone() });
    let topics = image.topics().map(|topic| {
        Change::CreateTopic(TopicRecord {
            id: topic.id,
            name: topic.name.to_string(),
            partitions: topic.partitions.clone(),
            overrides: topic.overrides.clone(),
        })
    });
    let client_metrics = image
        .client_metrics
        .iter()
        .map(|(name, overrides)| Change::SetClientMetrics { name: name.clone(), overrides: overrides.clone() });
    let groups = image
        .group_configs
        .iter()
        .map(|(group, overrides)| Change::SetGroupConfig { group: group.clone(), overrides: overrides.clone() });
    let configs = all.into_iter().chain(each).chain(client_metrics).chain(groups);
    // Omit the membership state while it is at its default. Release 0.1.0 cannot read that change, and a downgrade must
    // stay possible until the upgrade is finalized (membership U5).
    let membership = Some(&*image.membership).filter(|membership| **membership != Membership::default());
    let membership = membership.map(|state| Change::Membership(MembershipChange::Restore(Box::new(state.clone()))));
    let security = image.security.snapshot().map(Change::Security);
    let topics = topics.chain(tiering_changes(image).map(Change::Tiering));
    let topics = topics.chain(adoption::snapshot(image).map(Change::Adoption));
    genesis.into_iter().chain(proposed).chain(brokers).chain(membership).chain(security).chain(configs).chain(topics)
}

/// The state of tiered storage. It must follow the topics, whose creation chooses folders and clears the store's id.
fn tiering_changes(image: &Image) -> impl Iterator<Item = TieringChange> {
    let topics =
        image.unsorted_topics().filter(|topic| topic.tiering != TopicTiering::default() || topic.first_generation > 0);
    let topics = topics.map(|topic| {
        let TopicTiering { folder, gone_folder } = topic.tiering.clone();
        TieringChange::SetTopic(
            topic.id,
            TieringRecord { folder, gone_folder, first_generation: topic.first_generation },
        )
    });
    let purges = image.tiering.purges.iter().map(|(path, at)| TieringChange::SetPurge(path.clone(), *at));
    let generation = image.tiering.generation;
    let is_restoring = image.tiering.is_restoring;
    let restored = (generation > 0).then_some(TieringChange::SetRestored(generation, is_restoring));
    let copies = image
        .tiering
        .copies
        .iter()
        .map(|(name, copy)| TieringChange::SetCopy(name.clone(), Some(Box::new(copy.clone()))));
    let backups = [
        image.tiering.backs_up_all.then_some(TieringChange::SetBackUpAll(true)),
        image.tiering.first_store_id.map(TieringChange::SetFirstStore),
        image.tiering.store_id.map(TieringChange::SetStore),
        restored,
    ];
    topics.chain(purges).chain(copies).chain(backups.into_iter().flatten())
}

/// The approximate size of a change in bytes, used only to split a snapshot into parts.
fn approximate_size(change: &Change) -> usize {
    match change {
        Change::CreateTopic(topic) => {
            let replicas: usize = topic.partitions.iter().map(|partition| 2 + 4 * partition.involved().count()).sum();
            let overrides: usize = topic.overrides.values().map(|value| 64 + value.len()).sum();
            256 + topic.name.len() + replicas + overrides
        }
        Change::SetClientMetrics { name, overrides } | Change::SetGroupConfig { group: name, overrides } => {
            256 + name.len() + overrides.values().map(|value| 32 + value.len()).sum::<usize>()
        }
        Change::Security(change) => 256 + change.approximate_size(),
        Change::Adoption(AdoptionChange::Adopt(_, topic)) => {
            let rows = topic.stopped.len() + topic.returned.len() + topic.stray.len() + 2 * topic.carried.len();
            512 + 64 * rows + 256 * topic.gaps.len()
        }
        _ => 256,
    }
}

/// Rebuilds an image from the records of a journal, in their order.
#[derive(Debug)]
pub struct Replay {
    image: Image,
    number: usize,
    snapshot: Option<Pending>,
    cell: Option<AcceptorState>,
    /// The entries after the snapshot, as they were written.
    tail: Vec<(Value, ChainHash)>,
    /// The count and total size in bytes of the records since the last snapshot.
    unsnapshotted: (usize, usize),
}

/// A snapshot whose parts have not all been read yet.
#[derive(Debug)]
struct Pending {
    epoch: u64,
    hash: ChainHash,
    next: usize,
    parts: usize,
}

impl Replay {
    /// A replay that has read no record yet.
    #[must_use]
    pub fn new(local: LocalState) -> Self {
        Self {
            image: Image::new(local),
            number: 0,
            snapshot: None,
            cell: None,
            tail: Vec::new(),
            unsnapshotted: (0, 0),
        }
    }

    /// Reads one record.
    ///
    /// # Errors
    /// When the record cannot be read or applied, does not follow the previous one, or stores a hash that differs from
    /// that of the resulting image.
    pub fn feed(&mut self, record: &[u8]) -> Result<(), ReplayError> {
        let number = self.number;
        self.number += 1;
        self.unsnapshotted = (self.unsnapshotted.0 + 1, self.unsnapshotted.1 + record.len());
        let record: Record<'_> =
            serde_json::from_slice(record).map_err(|source| ReplayError::Malformed { number, source })?;
        match record {
            Record::Entry(body) => self.entry(number, &body),
            Record::Snapshot(head) => self.head(number, head),
            Record::Part(body) => self.part(number, &body),
            Record::Cell(body) => {
                let accepted = body.accepted.map(|one| (one.ballot, Value::from(one.changes.get().as_bytes())));
                self.cell = Some(AcceptorState { slot: body.slot, promised: body.promised, accepted });
                Ok(())
            }
        }
    }

    /// The image after the last record.
    ///
    /// # Errors
    /// When the last snapshot is incomplete.
    pub fn finish(self) -> Result<Image, ReplayError> {
        match self.snapshot {
            None => Ok(self.image),
            Some(pending) => Err(ReplayError::Order {
                number: self.number,
                reason: format!(
                    "the snapshot has {} parts, but the journal ends after {}",
                    pending.parts, pending.next
                ),
            }),
        }
    }

    /// Finishes the replay, and returns the state from which the metadata log resumes.
    ///
    /// # Errors
    /// As [`Replay::finish`].
    pub fn restore(mut self) -> Result<Restored, ReplayError> {
        let cell = self.cell.take();
        let tail = std::mem::take(&mut self.tail);
        let unsnapshotted = self.unsnapshotted;
        let image = self.finish()?;
        // Discard the promised and accepted ballots of a slot whose entry is already durable.
        let cell = cell.filter(|cell| cell.slot == image.epoch + 1);
        Ok(Restored { image, tail, cell, unsnapshotted })
    }

    /// Finishes the replay, checks that the journal belongs to `broker` and `cluster_id`, and returns the state from
    /// which the metadata log resumes.
    ///
    /// # Errors
    /// In the same cases as [`Replay::finish`]. Also if the journal belongs to another cluster, or if the data
    /// directory is registered under another broker id.
    pub fn restore_for(self, cluster_id: &str, broker: &Broker) -> Result<Restored, ReplayError> {
        let restored = self.restore()?;
        let image = &restored.image;
        if !image.cluster_id.is_empty() && image.cluster_id != cluster_id {
            return Err(ReplayError::OtherCluster {
                journal: image.cluster_id.clone(),
                directory: cluster_id.to_owned(),
            });
        }
        let owner = image.brokers.values().find(|known| known.directory == broker.directory && known.id != broker.id);
        match owner {
            Some(owner) => Err(ReplayError::OtherBroker { registered: owner.id, configured: broker.id }),
            None => Ok(restored),
        }
    }

    fn entry(&mut self, number: usize, body: &EntryBody<'_>) -> Result<(), ReplayError> {
        let expected = self.image.epoch + 1;
        if self.snapshot.is_some() || body.epoch != expected {
            let reason = format!("it has epoch {}, but epoch {expected} is next", body.epoch);
            return Err(ReplayError::Order { number, reason });
        }
        let encoded = body.changes.get().as_bytes();
        apply_encoded(&mut self.image, encoded).map_err(|error| match error {
            ApplyError::Entry(source) => ReplayError::Entry { number, source },
            source => ReplayError::Apply { number, source },
        })?;
        let hash = self.image.hash;
        self.tail.push((Value::from(encoded), hash));
        if hash.to_string() != body.hash {
            return Err(ReplayError::Hash { epoch: body.epoch, expected: body.hash.clone(), found: hash });
        }
        Ok(())
    }

    fn head(&mut self, number: usize, head: SnapshotHead) -> Result<(), ReplayError> {
        if head.format != FORMAT {
            return Err(ReplayError::Format { found: head.format });
        }
        if number != 0 {
            return Err(ReplayError::Order { number, reason: "a snapshot has to be the first record".to_owned() });
        }
        let Some(hash) = ChainHash::parse(&head.hash) else {
            return Err(ReplayError::Hash { epoch: head.epoch, expected: head.hash, found: ChainHash::default() });
        };
        for id in head.deleted.iter() {
            std::sync::Arc::make_mut(&mut self.image.deleted).record(*id);
        }
        self.snapshot = Some(Pending { epoch: head.epoch, hash, next: 0, parts: head.parts });
        self.complete();
        Ok(())
    }

    fn part(&mut self, number: usize, body: &PartBody<'_>) -> Result<(), ReplayError> {
        let expected = self.snapshot.as_ref().map(|pending| pending.next);
        if expected != Some(body.number) {
            let expected = expected.map_or_else(|| "no part".to_owned(), |part| format!("part {part}"));
            let reason = format!("it is part {} of a snapshot, but {expected} is expected", body.number);
            return Err(ReplayError::Order { number, reason });
        }
        let entry =
            Entry::decode(body.changes.get().as_bytes()).map_err(|source| ReplayError::Entry { number, source })?;
        for change in &entry.changes {
            apply_change(&mut self.image, change).map_err(|source| ReplayError::Apply { number, source })?;
        }
        if let Some(pending) = &mut self.snapshot {
            pending.next += 1;
        }
        self.complete();
        Ok(())
    }

    fn complete(&mut self) {
        if let Some(Pending { epoch, hash, .. }) = self.snapshot.take_if(|pending| pending.next == pending.parts) {
            self.image.epoch = epoch;
            self.image.hash = hash;
            self.unsnapshotted = (0, 0);
        }
    }
}

#[cfg(test)]
mod tests;
