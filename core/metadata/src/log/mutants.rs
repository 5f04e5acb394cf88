//! Helpers for mutations (rules that tests break on purpose). Compiled only for tests.

use crate::entry::{Change, Entry};
use crate::identity::Acceptor;

use super::core::Log;

impl Log {
    /// Returns the acceptors as they were before the last entry. Falls back to the current acceptors if the entry that
    /// set the earlier list is no longer in memory.
    pub(super) fn acceptors_before_head(&self) -> Vec<Acceptor> {
        let head = self.head.epoch();
        if self.acceptors_set_by(head).is_none() {
            return self.head.acceptors().to_vec();
        }
        let earlier = (1..head).rev().find_map(|epoch| self.acceptors_set_by(epoch));
        earlier.unwrap_or_else(|| self.head.acceptors().to_vec())
    }

    fn acceptors_set_by(&self, epoch: u64) -> Option<Vec<Acceptor>> {
        let (entries, _) = self.tail.after(epoch.checked_sub(1)?, epoch, usize::MAX)?;
        let changes = Entry::decode(entries.first()?).ok()?.changes;
        changes.into_iter().find_map(|change| match change {
            Change::SetAcceptors { acceptors } | Change::Genesis { acceptors, .. } => Some(acceptors),
            _ => None,
        })
    }
}
