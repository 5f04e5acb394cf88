//! A group's committed offset comes from the last acknowledged commit, or from a commit with an unknown outcome.
//!
//! A deposed coordinator can answer from stale state until it sees a later epoch or notices that it has no majority
//! (rule R17). So its answer may miss the commits that were acknowledged in later epochs. But no acknowledged commit
//! may be lost: it is in the log, so every later coordinator must find it.

use millrace_types::{LeaderEpoch, Offset};

use super::violation;
use crate::observed::{Commit, Part, Tick, Violation};

/// Checks the committed offset `found`, which the coordinator of `epoch` returned for a request sent at `asked`. An
/// offset of -1 means that nothing is committed.
///
/// # Errors
/// No valid ordering of `commits` leaves `found` as the committed offset.
pub fn check(
    group: &str,
    part: &Part,
    commits: &[Commit],
    epoch: LeaderEpoch,
    asked: Tick,
    found: Offset,
) -> Result<(), Violation> {
    let last_begun = commits
        .iter()
        .filter(|commit| commit.epoch <= epoch && commit.acked.is_some_and(|acked| acked < asked))
        .map(|commit| commit.invoked)
        .max();
    let explains = |commit: &Commit| match (commit.acked, last_begun) {
        // The newest commit that the coordinator must know was sent at `last_begun`. It has overwritten every commit
        // that was acknowledged before that time. So `found` cannot come from one of those older commits.
        (Some(acked), Some(begun)) => acked >= begun || commit.invoked == begun,
        _ => true,
    };
    let none_is_fine = last_begun.is_none() && found < 0;
    if none_is_fine || commits.iter().any(|commit| commit.offset == found && explains(commit)) {
        return Ok(());
    }
    let text =
        format!("group {group} finds {found} committed for {part} in epoch {epoch}; its commits were {commits:?}");
    violation("commits", text)
}
