//! Tells the client why a command fails while most acceptors are unreachable.
//!
//! Without a majority of the acceptors a command fails after 10 s, or at once if the majority has been missing that
//! long.
//!
//! A failed write or flush stops a broker's metadata log until a restart. The broker then serves its partitions, but is
//! not ready. A full disk or a lack of file descriptors does not stop the metadata log.

use millrace_types::{BrokerId, ErrorCode};

use crate::outcome::{CommandResult, ItemError};

use super::core::Log;
use super::request::timed_out;

impl Log {
    fn unreachable_acceptors(&self) -> Vec<BrokerId> {
        let is_reachable = |id: &BrokerId| match self.sessions.get(*id) {
            Some(session) => self.is_voter(session.peer),
            None => *id == self.me.broker && self.is_voter(self.me),
        };
        self.voters().into_iter().filter(|id| !is_reachable(id)).collect()
    }

    /// Whether the reachable acceptors can decide an entry. Restored ones may be a majority, and still too few (M15).
    pub(super) fn reaches_quorum(&self) -> bool {
        let mut reachable = self.voters();
        let unreachable = self.unreachable_acceptors();
        reachable.retain(|id| !unreachable.contains(id));
        self.needed().is_reached_by(reachable.iter()) && !self.awaits_forgotten_brokers()
    }

    /// Notes whether a majority of the acceptors is reachable. Before the cluster is founded, a missing majority is not
    /// recorded.
    pub(super) fn note_majority(&mut self) {
        let reachable = self.voters().len() - self.unreachable_acceptors().len();
        let is_minority = self.head.epoch() > 0 && reachable < self.quorum();
        self.minority_since = is_minority.then(|| self.minority_since.unwrap_or(self.now));
    }

    /// The result of a command that was not decided in time.
    pub(super) fn expired(&self) -> CommandResult {
        match self.minority_since {
            Some(_) => self.without_majority("The change may still take effect when they return."),
            None => timed_out(),
        }
    }

    /// An error that names the unreachable acceptors, and ends with the sentence `outcome`.
    pub(super) fn without_majority(&self, outcome: &str) -> CommandResult {
        let list = |ids: Vec<BrokerId>| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let all = list(self.voters());
        let missing = list(self.unreachable_acceptors());
        let text = format!(
            "Topics, settings and brokers can change only with a majority of the brokers {all}, but broker {} cannot \
             reach {missing}. {outcome}",
            self.me.broker
        );
        CommandResult::Failed(ItemError::new(ErrorCode::RequestTimedOut, text))
    }
}
