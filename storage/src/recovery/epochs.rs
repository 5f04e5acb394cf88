//! Recovers a log's leader epochs from the write-ahead log, and corrects them with the epochs found in the batches.

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset};

use super::RecoveryInput;
use crate::epoch_cache::EpochCache;

/// Validates the leader epochs of batches against the write-ahead log. A batch's checksum does not cover its epoch. If
/// a bit flip raised the epoch unnoticed, a replica that lacks committed records could win an election.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Epochs<'a> {
    known: Option<&'a RecoveryInput>,
}

impl<'a> Epochs<'a> {
    pub(crate) const fn new(known: &'a RecoveryInput) -> Self {
        Self { known: Some(known) }
    }

    /// Whether `epoch` is a valid leader epoch for the batch at `offset`. Normally it must equal the epoch that the WAL
    /// records for that offset.
    ///
    /// The exception is an unflushed batch at or after the start of the last recorded epoch. It may have a newer epoch,
    /// up to the replica's current one. An epoch's first batch is appended before the WAL records the epoch's start, so
    /// a crash in between leaves such a batch. The epoch's start always reaches the WAL before that batch is
    /// acknowledged or recorded as flushed.
    #[mutation(AcceptAnyEpoch => true)]
    pub(crate) fn allow(&self, offset: Offset, epoch: LeaderEpoch) -> bool {
        let Some((known, latest)) = self.known.and_then(|known| Some((known, known.epoch?))) else { return true };
        // The write-ahead log does not keep the epochs of deleted records, nor does a rebuilt one have those of a lost
        // first segment. But none is above those that it keeps.
        if offset < known.log_start.unwrap_or(0).max(known.epochs.first().map_or(0, |first| first.1)) {
            return epoch <= known.epochs.first().map_or(latest, |first| first.0);
        }
        let after = known.epochs.partition_point(|(_, start)| *start <= offset);
        let floor = after.checked_sub(1).and_then(|at| known.epochs.get(at)).map(|at| at.0);
        let may_be_later = after == known.epochs.len() && offset >= known.flushed.unwrap_or(0);
        floor == Some(epoch) || (may_be_later && floor.is_none_or(|floor| epoch > floor) && epoch <= latest)
    }
}

/// Merges the epochs from the WAL (`known`) with the epochs found in `batches`; both lists are sorted. On a conflict,
/// the batches win. A WAL epoch is dropped if it starts above `end`, or above the first record of a newer epoch. The
/// returned flag tells whether any epoch was dropped (rule W5).
pub(super) fn merge(
    known: &[(LeaderEpoch, Offset)],
    batches: &[(LeaderEpoch, Offset)],
    end: Offset,
) -> (EpochCache, bool) {
    let mut all: Vec<(LeaderEpoch, Offset)> = Vec::with_capacity(known.len() + batches.len());
    let mut dropped = false;
    for (epoch, start) in known {
        let after = batches.partition_point(|batch| batch.0 <= *epoch);
        let begins_before = |batch: &(LeaderEpoch, Offset)| batch.1 < *start;
        let later = batches.get(after).is_some_and(begins_before);
        let last = after.checked_sub(1).and_then(|last| batches.get(last));
        let own = last.is_some_and(|last| last.0 == *epoch && begins_before(last));
        if *start > end || later {
            dropped = true;
        } else if !own {
            all.push((*epoch, *start));
        }
    }
    all.extend_from_slice(batches);
    all.sort_unstable();
    let mut cache = EpochCache::default();
    for (epoch, start) in all {
        let start = cache.entries().last().map_or(start, |last| start.max(last.1));
        cache.push(epoch, start);
    }
    (cache, dropped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_of_the_known_epoch_or_of_one_whose_start_was_not_recorded() {
        let epochs = vec![(1, 0), (2, 10), (4, 20), (5, 20)];
        let known =
            RecoveryInput { epoch: Some(9), log_start: Some(3), flushed: Some(30), epochs, ..RecoveryInput::default() };
        let allowed = |offset| (0..12).filter(|epoch| Epochs::new(&known).allow(offset, *epoch)).collect::<Vec<_>>();
        assert_eq!(allowed(2), [0, 1], "below the log start offset");
        assert_eq!((allowed(3), allowed(9), allowed(10)), (vec![1], vec![1], vec![2]));
        assert_eq!((allowed(20), allowed(29)), (vec![5], vec![5]), "the epoch that has records");
        assert_eq!(allowed(30), [5, 6, 7, 8, 9], "behind the flushed offset, up to the latest");
        let fresh = RecoveryInput { epoch: Some(1), ..RecoveryInput::default() };
        assert!(Epochs::new(&fresh).allow(0, 1) && !Epochs::new(&fresh).allow(0, 2));
        assert!(Epochs::default().allow(0, 7), "a log without any known epoch");
    }

    #[test]
    fn markers_and_batches_are_merged() {
        let (cache, dropped) = merge(&[(1, 0), (2, 10), (4, 20)], &[(1, 0), (3, 12)], 20);
        assert_eq!(cache.entries(), [(1, 0), (2, 10), (3, 12), (4, 20)]);
        assert!(!dropped);
    }

    #[test]
    fn epochs_that_begin_above_the_end_are_dropped_and_reported() {
        let (cache, dropped) = merge(&[(1, 0), (2, 10), (4, 20)], &[(1, 0)], 15);
        assert_eq!(cache.entries(), [(1, 0), (2, 10)]);
        assert!(dropped);
    }

    #[test]
    fn batches_win_over_epochs_that_contradict_them() {
        let (cache, dropped) = merge(&[(5, 20)], &[(1, 0), (6, 13)], 30);
        assert_eq!(cache.entries(), [(1, 0), (6, 13)]);
        assert!(dropped);
        let (cache, _) = merge(&[(2, 9)], &[(2, 5)], 30);
        assert_eq!(cache.entries(), [(2, 5)]);
    }
}
