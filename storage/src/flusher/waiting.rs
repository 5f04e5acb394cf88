//! The flushes that wait for the next group. A log has one, which grows with its appends until the group begins.

use std::collections::BTreeMap;

use millrace_types::TopicPartition;

use crate::flush_work::FlushWork;

/// The next group. Each flush has a `T` that tells how to answer it.
#[derive(Debug)]
pub struct WaitingFlushes<T> {
    flushes: Vec<(TopicPartition, FlushWork, T)>,
    /// The index of each log's last flush.
    places: BTreeMap<TopicPartition, usize>,
}

impl<T> Default for WaitingFlushes<T> {
    fn default() -> Self {
        Self { flushes: Vec::new(), places: BTreeMap::new() }
    }
}

impl<T> WaitingFlushes<T> {
    /// Adds a flush. If it follows one that still waits, it takes that one's place: its answer then stands for both, and
    /// the other `T` is returned.
    pub fn push(&mut self, partition: TopicPartition, work: FlushWork, answer: T) -> Option<T> {
        if let Some((_, earlier, replaced)) = self.predecessor(partition, &work) {
            earlier.absorb(work);
            return Some(std::mem::replace(replaced, answer));
        }
        self.places.insert(partition, self.flushes.len());
        self.flushes.push((partition, work, answer));
        None
    }

    fn predecessor(
        &mut self,
        partition: TopicPartition,
        work: &FlushWork,
    ) -> Option<&mut (TopicPartition, FlushWork, T)> {
        if !work.follows {
            return None;
        }
        self.flushes.get_mut(*self.places.get(&partition)?)
    }

    /// The flushes, in the order of their arrival.
    #[must_use]
    pub fn flushes(&self) -> &[(TopicPartition, FlushWork, T)] {
        &self.flushes
    }

    /// Takes all flushes for a group.
    pub fn take(&mut self) -> Vec<(TopicPartition, FlushWork, T)> {
        self.places.clear();
        std::mem::take(&mut self.flushes)
    }
}
