//! Turns the calls and jobs of request handlers into effects, and finds the request that waits for each answer.

use std::collections::HashMap;

use millrace_replica::PartitionOp;

use super::ConnectionEffect;
use super::in_flight::RequestNumber;
use crate::api::Outbox;
use crate::call::Call;

/// The calls and jobs of one connection.
#[derive(Default)]
pub(super) struct Dispatcher {
    /// Those that a handler has queued in its current step.
    pub(super) outbox: Outbox,
    /// Those that are under way, by their tokens, each with the request that waits for it.
    callers: HashMap<u64, RequestNumber>,
}

impl Dispatcher {
    /// Empties the outbox into `out`. The answers will belong to the request `caller`.
    pub(super) fn dispatch(&mut self, caller: RequestNumber, out: &mut Vec<ConnectionEffect>) {
        let Self { outbox, callers } = self;
        for (token, partition) in outbox.cancelled.drain(..) {
            out.push(ConnectionEffect::CancelWatch { token, partition });
        }
        out.extend(outbox.audits.drain(..).map(|event| ConnectionEffect::Audit(Box::new(event))));
        for token in outbox.given_up.drain(..) {
            callers.remove(&token);
        }
        callers.extend(outbox.expected.drain(..).map(|token| (token, caller)));
        for (token, call) in outbox.calls.drain(..) {
            // A watch belongs to the connection, and outlives its request.
            if !matches!(call, Call::Partition(_, PartitionOp::Watch { .. })) {
                callers.insert(token, caller);
            }
            out.push(ConnectionEffect::Call { token, call });
        }
        for (token, command) in outbox.commands.drain(..) {
            callers.insert(token, caller);
            out.push(ConnectionEffect::Command { token, command: Box::new(command) });
        }
        for (token, job) in outbox.warms.drain(..) {
            callers.insert(token, caller);
            out.push(ConnectionEffect::Warm { token, job });
        }
        if std::mem::take(&mut outbox.continues) {
            out.push(ConnectionEffect::Continue(caller));
        }
        if let Some(parts) = outbox.downloads.awaited.take() {
            out.push(ConnectionEffect::Download(parts));
        }
        for (token, job) in outbox.checks.drain(..) {
            callers.insert(token, caller);
            out.push(ConnectionEffect::Check { token, job });
        }
        for (token, job) in outbox.builds.drain(..) {
            callers.insert(token, caller);
            out.push(ConnectionEffect::Build { token, job });
        }
    }

    /// Ends the call or job `token`. Returns its request, unless that has given it up.
    pub(super) fn take_caller(&mut self, token: u64) -> Option<RequestNumber> {
        self.callers.remove(&token)
    }

    /// Drops the queued calls and jobs of a connection that has closed. Cancellations and audit events stay.
    pub(super) fn drop_queued_work(&mut self) {
        self.outbox.calls.clear();
        self.outbox.expected.clear();
        self.outbox.commands.clear();
        self.outbox.warms.clear();
        self.outbox.checks.clear();
        self.outbox.builds.clear();
    }

    /// Forgets the calls and jobs that are under way.
    pub(super) fn forget_callers(&mut self) {
        self.callers.clear();
    }
}
