//! The mutations of gaps, of corrupt journals and of reopenings. They take effect only in runs with `--corruption`.

use millrace_replica::mutation::Mutation as Replica;
use millrace_storage::mutation::Mutation as Storage;

use super::Catcher::{self, Simulator, Test};

const JOURNAL: Catcher = Test("storage/src/shared_journal/tests.rs: a_broken_rule_of_the_shared_journal_is_noticed");
const FILLS: Catcher = Test("storage/src/log/tests/corrupt_range.rs: a_broken_rule_of_corrupt_ranges_is_noticed");
const UNCHECKED: Catcher = Test("storage/src/log/tests/unchecked.rs: trust_in_unchecked_bytes_is_noticed");
const REPLAY: Catcher = Test("storage/src/view/tests/replay.rs: trust_in_changed_pages_is_noticed");
const GAPS: Catcher = Test("core/replica/src/tests/corrupt_range.rs: a_broken_rule_of_corrupt_ranges_is_noticed");
const GIVING_UP: Catcher = Test("core/replica/src/tests/giving_up.rs: no_batch_is_given_up_that_another_replica_has");
const REOPENING: Catcher = Test("core/replica/src/tests/reopening.rs: a_broken_rule_of_reopening_is_noticed");

pub(super) const STORAGE: &[(Storage, Catcher)] = &[
    (Storage::DropCorruptRecord, Simulator),
    (Storage::ReopenAfterFailedFlush, REOPENING),
    (Storage::ReopenAsFlushed, REOPENING),
    (
        Storage::ShrinkAfterReopening,
        Test("storage/src/log/reopen.rs: nothing_shrinks_under_the_readers_of_a_failed_log"),
    ),
    (Storage::ForgetJournaledFlushes, JOURNAL),
    (Storage::SalvageUnflushed, JOURNAL),
    (Storage::FlushWithoutBuffer, JOURNAL),
    (Storage::ReleaseWithBuffer, JOURNAL),
    (Storage::SealWithBuffer, JOURNAL),
    (Storage::KeepBufferWithoutFlushes, JOURNAL),
    (Storage::FillCorruptRangeWithAnyBatch, FILLS),
    (Storage::CorruptRangeNotFlushed, FILLS),
    (Storage::TrustReadBytes, Simulator),
    (Storage::TrustReloadedPages, REPLAY),
    (Storage::TrustChangedFile, REPLAY),
    (Storage::TrustLastLength, UNCHECKED),
    (Storage::TrustFlushedProducer, UNCHECKED),
    (Storage::GiveUpMarker, Test("core/replica/src/tests/giving_up.rs: records_that_may_end_a_transaction_are_kept")),
];

pub(super) const REPLICA: &[(Replica, Catcher)] = &[
    (Replica::ReopenDuringJobs, REOPENING),
    (Replica::KeepEpochAfterLoss, REOPENING),
    (Replica::TruncateAtCorruptRange, Simulator),
    (Replica::DenyBehindCorruptRange, GAPS),
    (Replica::KeepBehindCorruptRange, GAPS),
    (Replica::ReadOnlyCommittedForRepair, Simulator),
    (Replica::RepairOnlyCommitted, GAPS),
    (Replica::TrustEndOfCorruptRange, GAPS),
    (Replica::GiveUpPastOthers, GIVING_UP),
    (Replica::GiveUpWithoutVoter, GIVING_UP),
];
