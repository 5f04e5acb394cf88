//! Counts the moves that are under way at each broker (membership P4).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, TopicPartition};

use crate::image::Image;
use crate::membership::StuckMove;
use crate::topic::{Assignment, Topic};

/// The maximum number of concurrent moves that add a replica to one broker or remove one from it. Reassignments that
/// clients have requested do not count, and neither do stuck moves.
pub const MAX_MOVES_PER_BROKER: usize = 4;

/// The same limit with the stuck moves. It bounds the copies that compete when all of them resume.
pub const MAX_OPEN_MOVES_PER_BROKER: usize = 16;

/// The most moves in one command.
///
/// The limit is high because of moves that only change the preferred leader. They finish at once, and
/// `MAX_MOVES_PER_BROKER` does not apply to them.
pub const MAX_MOVES_PER_COMMAND: usize = 256;

/// The partitions that are being reassigned, by operations or by clients.
pub fn moving(image: &Image) -> impl Iterator<Item = (TopicPartition, &Arc<Topic>, &Assignment)> {
    image.unsorted_topics().flat_map(|topic| {
        let reassigned = (0..).zip(&topic.partitions).filter(|(_, assignment)| assignment.reassignment.is_some());
        reassigned.map(move |(number, assignment)| (TopicPartition::new(topic.id, number), topic, assignment))
    })
}

/// Tracks which brokers gain or lose a replica in each move of an operation. Reassignments that clients have requested
/// are not counted.
#[derive(Debug, Clone, Default)]
pub struct Traffic {
    open: Places,
    /// The open moves that are not stuck.
    advancing: Places,
}

/// The brokers that each move keeps busy, and the number of moves at each broker.
#[derive(Debug, Clone, Default)]
struct Places {
    moves: BTreeMap<TopicPartition, BTreeSet<BrokerId>>,
    counts: BTreeMap<BrokerId, usize>,
}

impl Traffic {
    /// The moves that are under way in `image`.
    #[must_use]
    pub fn of(image: &Image) -> Self {
        let mut traffic = Self::default();
        for (partition, _, assignment) in moving(image) {
            traffic.note(partition, assignment);
        }
        traffic
    }

    /// Counts the partition's reassignment, if an operation has begun it.
    pub fn note(&mut self, partition: TopicPartition, assignment: &Assignment) {
        if let Some(target) = assignment.reassignment.as_ref().filter(|target| target.operation.is_some()) {
            self.put(partition, occupied(assignment, &target.replicas, target.witness == assignment.witness));
        }
    }

    /// Lets other moves take the places of the `stuck` ones.
    #[mutation(StuckMoveKeepsPlace)]
    pub fn release(&mut self, image: &Image, stuck: &[StuckMove]) {
        for one in stuck {
            let known = image.topic_by_id(one.topic).and_then(|topic| topic.assignment(one.partition));
            if known.and_then(|known| known.reassignment.as_ref()).is_some_and(|target| target.epoch == one.epoch) {
                self.advancing.put(TopicPartition::new(one.topic, one.partition), BTreeSet::new());
            }
        }
    }

    /// The number of moves under way at the broker that has the most.
    #[must_use]
    pub fn busiest(&self) -> usize {
        self.open.counts.values().copied().max().unwrap_or(0)
    }

    /// Counts a move of the partition to the replicas `to`, replacing any move that is already counted for it. `known`
    /// is its current assignment.
    ///
    /// Returns `false` and counts nothing if a broker would exceed one of its limits.
    pub fn admit(&mut self, image: &Image, partition: TopicPartition, known: &Assignment, to: &[BrokerId]) -> bool {
        let stays = |id: BrokerId| !image.membership().is_leaving(id) && !known.has_replica(id) && !to.contains(&id);
        let brokers = occupied(known, to, to.len().is_multiple_of(2) && known.witness.is_some_and(stays));
        let fits = self.advancing.fits(partition, &brokers, MAX_MOVES_PER_BROKER)
            && self.open.fits(partition, &brokers, MAX_OPEN_MOVES_PER_BROKER);
        if fits {
            self.put(partition, brokers);
        }
        fits
    }

    fn put(&mut self, partition: TopicPartition, brokers: BTreeSet<BrokerId>) {
        self.open.put(partition, brokers.clone());
        self.advancing.put(partition, brokers);
    }
}

impl Places {
    #[mutation(MoveWithoutLimit => true)]
    fn fits(&self, partition: TopicPartition, brokers: &BTreeSet<BrokerId>, limit: usize) -> bool {
        let is_counted = |id: &BrokerId| self.moves.get(&partition).is_some_and(|before| before.contains(id));
        brokers.iter().all(|id| is_counted(id) || self.counts.get(id).is_none_or(|count| *count < limit))
    }

    fn put(&mut self, partition: TopicPartition, brokers: BTreeSet<BrokerId>) {
        for id in &brokers {
            *self.counts.entry(*id).or_default() += 1;
        }
        for id in self.moves.insert(partition, brokers).unwrap_or_default() {
            self.counts.entry(id).and_modify(|count| *count -= 1);
        }
    }
}

/// The brokers that a move to `to` keeps busy: those that gain or lose a replica, and the one that loses the witness.
/// The broker of a new witness does not count, because a witness copies no records.
fn occupied(known: &Assignment, to: &[BrokerId], keeps_witness: bool) -> BTreeSet<BrokerId> {
    let gaining = to.iter().filter(|id| !known.replicas.contains(id));
    let losing = known.replicas.iter().filter(|id| !to.contains(id));
    let former_witness = if keeps_witness { None } else { known.witness };
    gaining.chain(losing).copied().chain(former_witness).collect()
}
