//! Counts the cases of slow jobs that a sweep has reached.

use std::fmt;
use std::ops::AddAssign;

/// A case of slow jobs.
#[derive(Debug, Clone, Copy)]
pub enum JobCase {
    /// A job was accepted.
    Done,
    /// Its lock had lasted beyond its duration.
    Slow,
    /// Its lock had lasted for an hour.
    Hour,
    /// Its lock had ended.
    Late,
    /// A job has got its dead letter.
    Dead,
    /// A command has removed a job.
    Removed,
    /// A finished job has come back, because the operator has moved the group.
    Repeated,
    /// A finished job's record was deleted.
    Deleted,
    /// A full queue has refused a batch.
    Full,
    /// A guard has refused a command.
    Refused,
    /// A forced command has succeeded.
    Forced,
    /// Another command has succeeded.
    Allowed,
    /// A job was accepted under a lease.
    Leased,
    /// A lease has ended without its confirmation.
    Unconfirmed,
    /// Dead jobs were sent again.
    Redriven,
    /// A guard has protected dead letters.
    LettersGuarded,
    /// Compaction was switched on.
    Compacted,
    /// Tiering was switched off.
    Untiered,
    /// The group's offsets in the topic were deleted.
    Forgotten,
    /// A job was committed in a partition that a reassignment had changed.
    Reassigned,
    /// A request has elected a preferred leader.
    Elected,
    /// A consumer's commit under the queue's name was refused.
    CommitRefused,
    /// A default of the brokers was changed.
    Inherited,
    /// The queue was deleted.
    QueueDeleted,
}

/// The names of the cases, in their order.
const NAMES: [&str; 24] = [
    "jobs done",
    "beyond their lock's duration",
    "after an hour",
    "accepted late",
    "dead",
    "removed",
    "repeated",
    "deleted after their end",
    "batches refused",
    "commands refused",
    "forced",
    "allowed",
    "done under leases",
    "leases unconfirmed",
    "redrives",
    "refusals for dead letters",
    "switches to compaction",
    "ends of tiering",
    "deletions of offsets",
    "jobs in reassigned partitions",
    "elections",
    "commits refused",
    "changed defaults",
    "deletions of the queue",
];

/// How often each [`JobCase`] has happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JobCases([u64; NAMES.len()]);

impl JobCases {
    /// A sweep of this many seeds must reach every case.
    pub const COMPLETE_WITHIN: u64 = 1_000;

    /// Counts `case` if it `has_happened`.
    pub fn count(&mut self, case: JobCase, has_happened: bool) {
        self.0[case as usize] += u64::from(has_happened);
    }

    /// How often `case` has happened.
    #[must_use]
    pub fn of(&self, case: JobCase) -> u64 {
        self.0[case as usize]
    }

    /// The name of a case that has never happened.
    #[must_use]
    pub fn missing(&self) -> Option<&'static str> {
        self.0.iter().zip(NAMES).find(|(count, _)| **count == 0).map(|(_, name)| name)
    }
}

impl AddAssign for JobCases {
    fn add_assign(&mut self, other: Self) {
        self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own += other);
    }
}

impl fmt::Display for JobCases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<String> = self.0.iter().zip(NAMES).map(|(count, name)| format!("{count} {name}")).collect();
        f.write_str(&counts.join(", "))
    }
}
