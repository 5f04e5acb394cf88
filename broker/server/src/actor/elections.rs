//! Limits the elections that the replicas of one arbiter run at once.
//!
//! The sessions spread the elections after the loss of a leader. But replicas also campaign again after a defeat, or
//! when a lost majority returns. Tens of thousands at once would all time out, for good. The first attempt of a named
//! successor is counted, but never waits.

use std::collections::VecDeque;

use millrace_types::TopicPartition;

/// The elections that run at once. They end well within the election timeout on a small machine.
const PLACES: usize = 256;

/// The places for elections, and the replicas that wait for one.
#[derive(Debug, Default)]
pub(super) struct Elections {
    taken: usize,
    /// Invariant: a replica waits only while all places are taken.
    waiting: VecDeque<TopicPartition>,
}

impl Elections {
    pub(super) const fn is_full(&self) -> bool {
        self.taken >= PLACES
    }

    /// Queues a replica that has found all places taken.
    pub(super) fn wait(&mut self, partition: TopicPartition) {
        debug_assert!(self.is_full());
        self.waiting.push_back(partition);
    }

    /// Counts an election that has begun. One that could not wait may exceed the limit.
    pub(super) const fn take(&mut self) {
        self.taken += 1;
    }

    /// Gives a place back. Returns the replica that has it now, and must give it back in turn.
    pub(super) fn pass_on(&mut self) -> Option<TopicPartition> {
        let next = self.waiting.pop_front_if(|_| self.taken <= PLACES);
        self.taken -= usize::from(next.is_none());
        next
    }
}

#[cfg(test)]
mod tests {
    use millrace_types::TopicId;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn places_pass_on_in_order_and_only_within_the_limit() {
        let [first, second] = [1, 2].map(|number| TopicPartition::new(TopicId(Uuid::nil()), number));
        let mut elections = Elections::default();
        (0..=PLACES).for_each(|_| elections.take());
        elections.wait(first);
        elections.wait(second);
        assert_eq!([(); 3].map(|()| elections.pass_on()), [None, Some(first), Some(second)]);
        assert!(elections.is_full(), "the two have their places");
        assert_eq!((elections.pass_on(), elections.is_full()), (None, false));
    }
}
