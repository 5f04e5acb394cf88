//! Checks that each group reads each acknowledged record once, and in its producer's order.
//!
//! A backlog can have billions of records, and a read can overtake its acknowledgement. So both sides keep only a
//! count and a sum of hashes for each partition, which are compared at the end.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use millrace_driver::tally::Outcome;
use millrace_driver::values::Stamp;
use millrace_types::{Offset, Random};

use super::file::WorkloadFile;

pub(super) const LOST: &str = "acknowledged but not read";
pub(super) const UNACKNOWLEDGED: &str = "read but not acknowledged";
pub(super) const REPEATED: &str = "read twice by a group";
pub(super) const DISORDERED: &str = "written twice or out of order";
pub(super) const FOREIGN: &str = "corrupt or foreign records";
pub(super) const REPLACED: &str = "partitions with other records than those acknowledged";

#[derive(Debug, Clone, Copy, Default)]
struct Digest {
    count: u64,
    sum: u64,
}

impl Digest {
    fn add(&mut self, stamp: Stamp) {
        self.count += 1;
        self.sum = self.sum.wrapping_add(Random::seed(&[stamp.number, stamp.due]));
    }
}

/// One group's progress in one partition. The members share it, so it outlasts a rebalance.
#[derive(Debug, Clone)]
struct Progress {
    read: Digest,
    next_offset: Offset,
    /// The lowest number that may follow, for each producer of the topic.
    next_numbers: Vec<u64>,
}

#[derive(Debug, Clone)]
struct Partition {
    acknowledged: Digest,
    groups: Vec<Progress>,
}

/// The index of a topic, and of a group among those of that topic.
#[derive(Debug, Clone, Copy)]
pub(super) struct Group {
    pub(super) topic: usize,
    pub(super) index: usize,
}

/// The acknowledgements and reads of a run.
#[derive(Debug)]
pub(super) struct Ledger {
    topics: Vec<Vec<Mutex<Partition>>>,
    /// Acknowledged records times the groups of their topic.
    owed: AtomicU64,
    reads: AtomicU64,
}

impl Ledger {
    pub(super) fn new(file: &WorkloadFile) -> Self {
        let next_numbers = vec![0; file.producers_per_topic];
        let progress = Progress { read: Digest::default(), next_offset: 0, next_numbers };
        let empty = Partition { acknowledged: Digest::default(), groups: vec![progress; file.groups_per_topic] };
        let topic = |_| (0..file.partitions_per_topic).map(|_| Mutex::new(empty.clone())).collect::<Vec<_>>();
        Self { topics: (0..file.topics).map(topic).collect(), owed: AtomicU64::new(0), reads: AtomicU64::new(0) }
    }

    /// Enters an acknowledgement, or returns the name of a fault.
    pub(super) fn acknowledge(&self, topic: usize, partition: i32, stamp: Stamp) -> Result<(), &'static str> {
        let mut partition = self.partition(topic, partition)?;
        partition.acknowledged.add(stamp);
        self.owed.fetch_add(partition.groups.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Enters a read, and returns the name of any fault.
    pub(super) fn read(&self, group: Group, partition: i32, offset: Offset, stamp: Stamp) -> Result<(), &'static str> {
        let mut partition = self.partition(group.topic, partition)?;
        let progress = &mut partition.groups[group.index];
        if offset < progress.next_offset {
            return Err(REPEATED);
        }
        progress.next_offset = offset.saturating_add(1);
        progress.read.add(stamp);
        self.reads.fetch_add(1, Ordering::Relaxed);
        let producer = stamp.number / self.topics.len() as u64 % progress.next_numbers.len() as u64;
        let next = &mut progress.next_numbers[producer as usize];
        if stamp.number < *next {
            return Err(DISORDERED);
        }
        *next = stamp.number.saturating_add(1);
        Ok(())
    }

    /// The records that were read, as a sum over all groups.
    pub(super) fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// The acknowledged records that wait to be read, as a sum over all groups. This is a cheap estimate.
    pub(super) fn backlog(&self) -> u64 {
        self.owed.load(Ordering::Relaxed).saturating_sub(self.reads())
    }

    /// The acknowledged records of a topic.
    pub(super) fn acknowledged(&self, topic: usize) -> u64 {
        self.topics[topic].iter().map(|partition| lock(partition).acknowledged.count).sum()
    }

    /// Returns the differences between acknowledgements and reads as faults.
    pub(super) fn differences(&self) -> Outcome {
        let mut outcome = Outcome::default();
        for partition in self.topics.iter().flatten().map(lock) {
            let acknowledged = partition.acknowledged;
            for Progress { read, .. } in &partition.groups {
                outcome.fault(LOST, acknowledged.count.saturating_sub(read.count));
                outcome.fault(UNACKNOWLEDGED, read.count.saturating_sub(acknowledged.count));
                outcome.fault(REPLACED, u64::from(read.count == acknowledged.count && read.sum != acknowledged.sum));
            }
        }
        outcome
    }

    fn partition(&self, topic: usize, partition: i32) -> Result<MutexGuard<'_, Partition>, &'static str> {
        let found = usize::try_from(partition).ok().and_then(|index| self.topics[topic].get(index));
        found.map(lock).ok_or("records in a partition that the run has not created")
    }
}

/// Ignores poisoning, because a worker's panic fails the run when that worker is joined.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
