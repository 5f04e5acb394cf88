//! The simulated operator's state, and its commands to the metadata log. The commands enter the metadata core in the
//! same way as those of the HTTP admin interface.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::membership::{MembershipCommand, OperationKind};
use millrace_metadata::{Command, CommandResult};
use millrace_node::metadata_core::MetadataEvent;
use millrace_raft::ReplicaKey;
use millrace_replica::{Caller, ConnectionId, ReplyTo};
use millrace_storage::SimDisk;
use millrace_types::TopicPartition;

use crate::broker::{Event, Happening};
use crate::invariant::bound::Bindings;
use crate::invariant::in_sync::Found;
use crate::invariant::limits::MoveAges;
use crate::invariant::progress::Waits;
use crate::queue::Micros;
use crate::world::{Changes, World};

/// The connection id under which the operator sends commands. No client has this id, since theirs start at 1.
const CALLER: Caller = Caller::Connection(ConnectionId(0));

/// The state of the operator, and of the checkers of membership.
#[derive(Debug, Default)]
pub(in crate::world) struct Operator {
    last_token: u64,
    /// The tokens of the unanswered commands, each with the number of the process that received the command.
    pub(super) pending: BTreeMap<u64, u64>,
    /// The tokens of the unanswered test commands, which check that a recovered cluster decides in time (L2).
    pub(super) probes: BTreeSet<u64>,
    /// The time at which the operator next looks after the cluster, once the faults have ended.
    pub(super) next_care: Micros,
    /// A copy of a broker's disk, taken just before a start.
    pub(super) copy: Option<(ReplicaKey, SimDisk)>,
    /// The time at which a broker last founded a cluster on behalf of a group of new brokers.
    pub(super) founded_at: Micros,
    /// Whether a disk was wiped during the founding.
    pub(super) has_wiped_founder: bool,
    /// The id of a cluster that lost its founder's disk before it opened.
    pub(super) abandoned: Option<String>,
    pub(super) bindings: Bindings,
    /// The partitions that operations are reassigning, each with its state when the reassignment began.
    pub(super) found: BTreeMap<TopicPartition, Found>,
    pub(super) move_ages: MoveAges,
    pub(super) waits: Waits,
    pub(in crate::world) changes: Changes,
}

impl World {
    /// Gives the operator's `command` to the broker on machine `at`. Returns its token.
    pub(super) fn submit_at(&mut self, at: usize, command: Command) -> u64 {
        let token = self.give_command(at, command);
        self.operator.pending.insert(token, self.brokers[at].number());
        token
    }

    /// Gives `command` to the metadata core on machine `at`. Returns its token.
    pub(super) fn give_command(&mut self, at: usize, command: Command) -> u64 {
        self.operator.last_token += 1;
        let token = self.operator.last_token;
        let process = self.brokers[at].number();
        self.trace.line(self.micros(), format_args!("command {token} for {}: {command:?}", self.brokers[at].broker));
        let event = MetadataEvent::Command { from: ReplyTo { caller: CALLER, token }, command };
        self.after(0, Happening::Broker(process, Event::Message(event.into())));
        token
    }

    /// Gives `command` to a random broker that accepts client connections. Does nothing if there is none.
    pub(super) fn submit(&mut self, command: MembershipCommand) {
        let serving = self.members_where(|machine| machine.process.as_deref().is_some_and(|one| one.is_listening()));
        if let Some(at) = self.draw(&serving) {
            self.submit_at(at, Command::Membership(command));
        }
    }

    /// Submits the command that begins an operation. One time in three, it sets a low limit on the bytes per second.
    pub(super) fn begin_operation(&mut self, kind: OperationKind) {
        let bytes_per_second = self.fault_rng.pick(&[None, None, Some(100_000)]);
        self.submit(MembershipCommand::Begin { kind, bytes_per_second });
    }

    pub(in crate::world) fn operator_answered(&mut self, at: usize, call: ReplyTo, result: &CommandResult) {
        if call.caller != CALLER {
            return;
        }
        self.trace.line(self.micros(), format_args!("command {} gets {result:?}", call.token));
        self.operator.pending.remove(&call.token);
        self.answer_applicant(at, call.token, result);
        // If brokers keep only a few metadata log entries in memory, a lagging broker may have to catch up from a
        // snapshot. The snapshot does not show whether the broker's own proposed command took effect (M12). So in such
        // runs, a test command is allowed to fail.
        let has_tail = self.cluster.log.tail_entries >= self.brokers.len();
        if self.operator.probes.remove(&call.token) && has_tail && matches!(result, CommandResult::Failed(_)) {
            let broker = self.brokers[at].broker;
            self.history.violated("decided", format!("a command through {broker} fails without faults: {result:?}"));
        }
    }

    /// Whether a running broker still owes the operator an answer.
    pub(super) fn awaits_answer(&self) -> bool {
        self.operator.pending.values().any(|process| self.machine_of(*process).is_some())
    }

    /// Draws one of `choices`; `None` if there is none.
    pub(super) fn draw<T: Copy>(&mut self, choices: &[T]) -> Option<T> {
        (!choices.is_empty()).then(|| self.fault_rng.pick(choices))
    }
}
