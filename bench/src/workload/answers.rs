//! Accounts for each Produce request of a raw connection as acknowledged, refused or unanswered.

use millrace_driver::clock::now_ns;
use millrace_driver::raw::Receiver;
use millrace_driver::tally::{Outcome, Since, Tally, UNANSWERED};

use crate::raw::produce::error_code;

/// Reads the responses of one connection.
pub(super) struct Answers<'a> {
    receiver: Receiver,
    tally: &'a Tally,
    pub(super) outcome: Outcome,
    /// Whether the connection has failed. All later requests are unanswered.
    pub(super) is_broken: bool,
}

impl<'a> Answers<'a> {
    pub(super) fn new(receiver: Receiver, tally: &'a Tally) -> Self {
        Self { receiver, tally, outcome: Outcome::default(), is_broken: false }
    }

    /// Waits for the response to a request, and returns whether it is an acknowledgement. A failed request has a
    /// latency too, because the slowest requests are those that time out.
    pub(super) fn receive(&mut self, correlation: i32, since: Since) -> bool {
        let code = if self.is_broken { None } else { self.read(correlation) };
        self.tally.waited(since, now_ns(), &mut self.outcome);
        self.is_broken = code.is_none();
        match code {
            Some(0) => {}
            Some(code) => self.outcome.refused(code),
            None => self.outcome.fault(UNANSWERED, 1),
        }
        code == Some(0)
    }

    fn read(&mut self, correlation: i32) -> Option<i16> {
        let code = self.receiver.receive(correlation).map(error_code);
        let code = code.and_then(|code| code.map_err(|_| self.receiver.malformed("Produce")));
        code.inspect_err(|error| self.outcome.fault(&error.to_string(), 1)).ok()
    }
}
