//! A group's committed offset comes from the last acknowledged commit, or from a commit with an unknown outcome.
//!
//! A deposed coordinator can answer from stale state until it sees a later epoch or notices that it has no majority
//! (rule R17). So a coordinator only has to return commits acknowledged in its own epoch or earlier. This exception
//! applies only to reads: an acknowledged commit is in the log, so every later coordinator finds it.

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
    (asked, found): (Tick, Offset),
) -> Result<(), Violation> {
    let last_begun = commits
        .iter()
        .filter(|commit| commit.epoch <= epoch && commit.acked.is_some_and(|acked| acked < asked))
        .map(|commit| commit.invoked)
        .max();
    let explains = |commit: &Commit| match (commit.acked, last_begun) {
        // `last_begun` is the send time of the newest commit that the coordinator must know. That commit overwrites
        // every commit acknowledged before it was sent, so those cannot explain `found`.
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
