//! Collects the outcomes of acknowledgements for the commit that follows them.
//!
//! An acknowledgement is sent once. Its request has a timeout, so a commit needs none of its own.

use std::collections::BTreeMap;

use millrace_types::ErrorCode;

use super::session::AckRange;
use super::{Key, ShareCore, ShareEvent};
use crate::core::call::CallId;
use crate::error::{ClientError, Result};
use crate::model::share::AcknowledgementResults;

#[derive(Debug, Default)]
pub(super) struct Outcomes {
    /// The number of the next commit.
    next: u64,
    /// The commits that are not reported yet, including the next one if it has acknowledgements.
    commits: BTreeMap<u64, Commit>,
}

#[derive(Debug, Default)]
struct Commit {
    /// The number of acknowledgements without an outcome.
    open: usize,
    /// The first refusal of each partition, or else its first error, or else its success.
    results: AcknowledgementResults,
    /// The number of refusals in `results`.
    failed: usize,
}

/// Whether later acknowledgements would fail too. Any other error means only that a lock is lost, and that its record
/// comes again.
fn is_refusal(error: &ClientError) -> bool {
    let lost = [
        ErrorCode::InvalidRecordState,
        ErrorCode::FencedStateEpoch,
        ErrorCode::ShareSessionNotFound,
        ErrorCode::InvalidShareSessionEpoch,
        ErrorCode::ShareSessionLimitReached,
    ];
    !error.is_retriable() && error.code().is_none_or(|code| !lost.contains(&code))
}

impl Outcomes {
    /// Adds an acknowledgement to the next commit, and returns that commit's number.
    pub(super) fn expect(&mut self) -> u64 {
        self.commits.entry(self.next).or_default().open += 1;
        self.next
    }

    pub(super) fn commit(&mut self) -> CallId {
        self.commits.entry(self.next).or_default();
        self.next += 1;
        CallId(self.next - 1)
    }

    /// Returns a refusal that the next commit would report, instead of that commit.
    pub(super) fn take_failure(&mut self) -> Result<()> {
        let commit = self.commits.get_mut(&self.next).filter(|commit| commit.failed > 0);
        let Some(Commit { results, failed, .. }) = commit else { return Ok(()) };
        *failed -= 1;
        let refusal = results.extract_if(.., |_, result| result.as_ref().is_err_and(is_refusal)).next();
        refusal.map_or(Ok(()), |(_, result)| result)
    }

    /// Keeps only the refusals for the next commit.
    pub(super) fn forget_lost_locks(&mut self) {
        if let Some(commit) = self.commits.get_mut(&self.next) {
            commit.results.retain(|_, result| result.as_ref().is_err_and(is_refusal));
        }
    }

    /// Removes the oldest commit if it is complete.
    pub(super) fn poll(&mut self) -> Option<(CallId, AcknowledgementResults)> {
        let oldest = self.commits.first_entry().filter(|entry| *entry.key() < self.next && entry.get().open == 0)?;
        Some((CallId(*oldest.key()), oldest.remove().results))
    }
}

impl ShareCore {
    /// Gives each of the application's acknowledgements the outcome of its partition.
    pub(super) fn settle(&mut self, mut acks: Vec<AckRange>, outcome: impl Fn(Key) -> Result<()>) {
        acks.retain(|ack| ack.commit.is_some());
        for acks in acks.chunk_by(|one, next| (one.key(), one.commit) == (next.key(), next.commit)) {
            let Some(first) = acks.first() else { continue };
            let partition = first.partition.clone();
            let result = outcome(first.key()).map_err(|error| error.on_topic(&partition.topic));
            if let Some(commit) = first.commit.and_then(|number| self.outcomes.commits.get_mut(&number)) {
                commit.open -= acks.len();
                let known = commit.results.entry(partition.clone()).or_insert(Ok(()));
                let is_refused = result.as_ref().is_err_and(is_refusal);
                if known.is_ok() || (is_refused && !known.as_ref().is_err_and(is_refusal)) {
                    known.clone_from(&result);
                    commit.failed += usize::from(is_refused);
                    self.changed |= result.is_err();
                }
            }
            let decisions = acks.iter().filter_map(|ack| Some((*ack.offsets.start(), ack.decision?)));
            self.events.push_back(ShareEvent::Acknowledged(partition, decisions.collect(), result));
        }
    }
}
