//! Holds back the answer to a command that created partitions until those partitions have leaders.
//!
//! A client that creates a topic usually requests its metadata next. Delaying the answer until the partitions have
//! leaders lets that request succeed on the first try. If the wait times out, the command still succeeds.

use std::collections::{BTreeMap, VecDeque};

use millrace_metadata::CommandResult;
use millrace_replica::ReplyTo;
use millrace_types::{Instant, Now, TopicPartition};

use super::LEADER_WAIT;
use super::event::MetadataEffect;

/// Command results that are held back until their new partitions have leaders.
///
/// Invariant: `answers[n].missing` equals the number of entries in `partitions` whose value is `n`.
#[derive(Debug, Default)]
pub(super) struct AwaitingLeaders {
    /// Maps each partition without a leader to the key in `answers` of the answer that waits for it.
    partitions: BTreeMap<TopicPartition, u64>,
    answers: BTreeMap<u64, Waiting>,
    /// The deadline of each waiting answer, with its key in `answers`. Both increase from front to back.
    deadlines: VecDeque<(Instant, u64)>,
    next: u64,
}

#[derive(Debug)]
struct Waiting {
    to: ReplyTo,
    result: CommandResult,
    missing: usize,
}

impl AwaitingLeaders {
    /// Keeps an answer until every one of `partitions` has a leader.
    pub(super) fn hold(&mut self, now: Now, to: ReplyTo, result: CommandResult, partitions: Vec<TopicPartition>) {
        let number = self.next;
        self.next += 1;
        let missing = partitions.len();
        self.partitions.extend(partitions.into_iter().map(|partition| (partition, number)));
        self.answers.insert(number, Waiting { to, result, missing });
        self.deadlines.push_back((now.instant.after(LEADER_WAIT), number));
    }

    /// Stops waiting for `partition`, because it has a leader or is no longer hosted here. Sends the held answer if
    /// that answer waits for no other partition.
    pub(super) fn led(&mut self, partition: TopicPartition, out: &mut Vec<MetadataEffect>) {
        let Some(number) = self.partitions.remove(&partition) else { return };
        let Some(waiting) = self.answers.get_mut(&number) else { return };
        waiting.missing -= 1;
        if waiting.missing == 0 {
            self.release(number, out);
        }
    }

    /// Sends the answers that have waited long enough.
    pub(super) fn expire(&mut self, now: Now, out: &mut Vec<MetadataEffect>) {
        while let Some((deadline, number)) = self.deadlines.front().copied() {
            if deadline > now.instant && self.answers.contains_key(&number) {
                break;
            }
            self.deadlines.pop_front();
            if self.release(number, out) {
                self.partitions.retain(|_, waiting| *waiting != number);
            }
        }
    }

    /// Returns the moment at which [`AwaitingLeaders::expire`] is due.
    pub(super) fn deadline(&self) -> Instant {
        self.deadlines.front().map_or(Instant::NEVER, |(deadline, _)| *deadline)
    }

    fn release(&mut self, number: u64, out: &mut Vec<MetadataEffect>) -> bool {
        let waiting = self.answers.remove(&number);
        let found = waiting.is_some();
        out.extend(waiting.map(|Waiting { to, result, .. }| MetadataEffect::Answer { to, result }));
        found
    }
}
