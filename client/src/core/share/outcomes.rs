//! Collects the outcomes of acknowledgements for the commit that follows them.
//!
//! An acknowledgement is sent once. Its request has a timeout, so a commit needs none of its own.

use std::collections::BTreeMap;

use super::session::AckRange;
use super::{Key, ShareCore, ShareEvent};
use crate::core::call::CallId;
use crate::error::Result;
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
    /// The first error of each partition, or else its success.
    results: AcknowledgementResults,
    /// The number of errors in `results`.
    failed: usize,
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

    /// Returns an error that the next commit would report, instead of that commit.
    pub(super) fn take_failure(&mut self) -> Result<()> {
        let commit = self.commits.get_mut(&self.next).filter(|commit| commit.failed > 0);
        let Some(Commit { results, failed, .. }) = commit else { return Ok(()) };
        *failed -= 1;
        results.extract_if(.., |_, result| result.is_err()).next().map_or(Ok(()), |(_, result)| result)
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
                if known.is_ok() {
                    known.clone_from(&result);
                    commit.failed += usize::from(result.is_err());
                    self.changed |= result.is_err();
                }
            }
            let decisions = acks.iter().filter_map(|ack| Some((*ack.offsets.start(), ack.decision?)));
            self.events.push_back(ShareEvent::Acknowledged(partition, decisions.collect(), result));
        }
    }
}
