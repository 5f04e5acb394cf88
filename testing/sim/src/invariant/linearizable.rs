//! Invariant I17: administrative commands are linearizable. Each takes effect between its request and its answer, in
//! the order of the metadata epochs.
//!
//! Once any broker has applied an entry of the metadata log, that entry is final. So the broker that answers a command
//! must have applied every entry that any broker had applied before the request, even if the command changes nothing.

use std::collections::BTreeMap;

use millrace_replica::ReplyTo;

use super::violation;
use crate::observed::Violation;

/// The commands that one process has not answered yet. Each is stored with the highest metadata epoch that any broker
/// had applied when the command arrived.
#[derive(Debug, Default)]
pub struct Asked(BTreeMap<ReplyTo, u64>);

impl Asked {
    /// Records a request. `newest` is the highest epoch that any broker has applied.
    pub fn asked(&mut self, call: ReplyTo, newest: u64) {
        self.0.insert(call, newest);
    }

    /// Checks the successful answer to `call`. `applied` is the highest metadata epoch that the answering broker has
    /// applied.
    ///
    /// # Errors
    /// The answer is based on an outdated state.
    pub fn answered(&mut self, call: ReplyTo, applied: u64) -> Result<(), Violation> {
        match self.0.remove(&call) {
            Some(newest) if applied < newest => violation(
                "linearizable",
                format!("a command is answered at epoch {applied}, but epoch {newest} was chosen before its request"),
            ),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_replica::{Caller, ConnectionId};

    #[test]
    fn an_answer_from_an_outdated_state_is_a_violation() {
        let call = |token| ReplyTo { caller: Caller::Connection(ConnectionId(1)), token };
        let mut asked = Asked::default();
        asked.asked(call(1), 7);
        asked.asked(call(2), 8);
        assert_eq!(asked.answered(call(1), 7), Ok(()));
        assert!(asked.answered(call(2), 7).is_err());
    }
}
