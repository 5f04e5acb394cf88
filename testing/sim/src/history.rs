//! Records the clients' requests and the brokers' responses for the invariant checkers.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use millrace_types::{LeaderEpoch, Offset};
use uuid::Uuid;

use crate::accounts::Password;
use crate::coverage::Coverage;
use crate::invariant::atomic::Transactions;
use crate::invariant::degraded::Service;
use crate::invariant::delivered::Deliveries;
use crate::invariant::jobs::Jobs;
use crate::invariant::leased::Leases;
use crate::invariant::noise::Quiet;
use crate::invariant::owners::Owners;
use crate::invariant::prepared::States;
use crate::invariant::recreated::Recreated;
use crate::invariant::registered::Registered;
use crate::invariant::tasks::TaskOwners;
use crate::invariant::watched::Missed;
use crate::invariant::{FinalLog, acked, function, idempotent, order, reads, suffix};
use crate::ledger::{KeyLog, Ledger};
use crate::observed::{Ack, Churned, Commit, Guarded, Outcome, Part, Partition, Reached, Sent, Tick, Value, Violation};

/// The knowledge that the clients of a run with security share about the guest.
#[derive(Debug, Default)]
pub struct Guest {
    /// The password that the administrator has requested last; `None` if it has requested to delete the credential.
    pub password: Option<Password>,
    /// The ids of the guest's topics that any client has seen.
    pub topic_ids: BTreeMap<&'static str, Uuid>,
    /// The id and the next epoch of the guest's latest fetch session.
    pub fetch_session: (i32, i32),
    /// The index of the broker that has led the guest's first topic most recently.
    pub leader: u64,
    /// The indexes of the machines that are no members of the cluster.
    pub absent: Vec<u64>,
}

/// The history of a key-value store.
#[derive(Debug, Default)]
pub struct Keys {
    /// The committed records.
    pub log: KeyLog,
    /// The holders of its locks.
    pub leases: Leases,
    /// The values whose clients were told that nothing is written.
    pub refused: BTreeSet<Bytes>,
    /// The last deletion that a watch has missed.
    pub missed: Option<Missed>,
    /// The calls and their outcomes, as lines of JSON.
    pub lines: String,
}

/// All client operations of a run and their results.
#[derive(Debug, Default)]
pub struct History {
    /// The partitions of the permanent topics, which exist for the whole run.
    pub parts: BTreeMap<Part, Partition>,
    /// Commits by group and partition.
    pub commits: BTreeMap<(String, Part), Vec<Commit>>,
    /// The topics that the administrator creates and deletes during the run.
    pub churned: BTreeMap<String, Churned>,
    /// The history of the topics that are deleted and recreated while clients use them.
    pub recreated: Recreated,
    /// The committed batches of the partitions with compaction or transactions, internal ones included.
    pub ledgers: BTreeMap<Part, Ledger>,
    /// Transactional ids whose producer epoch is about to run out, and that no client has taken yet.
    pub aged_ids: Vec<String>,
    /// The committed state of each transactional producer at its coordinator.
    pub states: States,
    /// The transactions and records that clients have sent to those partitions.
    pub transactions: Transactions,
    /// The members of the group that consumes, transforms and produces.
    pub owners: Owners,
    /// The members of the streams group. Its simulated threads share the checker.
    pub tasks: Rc<RefCell<TaskOwners>>,
    /// The cases of compaction, transactions and groups that the run has reached.
    pub reached: Reached,
    /// The cases of logins, ACLs and quotas that the run has reached.
    pub guarded: Guarded,
    /// The cases of tiered storage, of keys or of adoption that the run has reached.
    pub coverage: Coverage,
    /// The guest of a run with security.
    pub guest: Guest,
    /// The deliveries of a run with a share group.
    pub deliveries: Deliveries,
    /// The jobs of a run with slow ones.
    pub jobs: Jobs,
    /// The history of a run with a key-value store.
    pub keys: Keys,
    /// The results of clients during a lasting fault.
    pub service: Service,
    /// The expectations of a run with noise.
    pub noise: Quiet,
    /// The answers of the schema registry.
    pub registered: Registered,
    /// The number of acknowledged sends and offset commits.
    pub acks: u64,
    /// The number of records that consumers have received.
    pub reads: u64,
    violation: Option<Violation>,
    tick: Tick,
    next_value: Value,
}

impl History {
    /// Advances the logical clock and returns its new value.
    pub fn tick(&mut self) -> Tick {
        self.tick += 1;
        self.tick
    }

    /// Returns a record value that is unique in this run.
    pub fn new_value(&mut self) -> Value {
        self.next_value += 1;
        self.next_value
    }

    /// The first violation found.
    #[must_use]
    pub const fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Reports a violation. Only the first violation is kept.
    pub fn violated(&mut self, invariant: &'static str, text: String) {
        self.violation.get_or_insert(Violation { invariant, text });
    }

    /// Reports the violation in a checker's result, if there is one.
    pub fn check(&mut self, result: Result<(), Violation>) {
        if let Err(violation) = result {
            self.violation.get_or_insert(violation);
        }
    }

    /// Records that a producer has sent `value`.
    pub fn sent(&mut self, part: &Part, value: Value, idempotent: bool) {
        let invoked = self.tick();
        let sent = Sent { invoked, idempotent, outcome: Outcome::Unknown };
        self.parts.entry(part.clone()).or_default().sent.insert(value, sent);
    }

    /// Records that `value` was acknowledged at `offset`.
    pub fn acked(&mut self, part: &Part, value: Value, offset: Offset) {
        let acked = self.tick();
        self.acks += 1;
        let partition = self.parts.entry(part.clone()).or_default();
        let Some(sent) = partition.sent.get_mut(&value) else { return };
        sent.outcome = Outcome::Acked(offset);
        let ack = Ack { value, invoked: sent.invoked, acked };
        partition.acked.insert(offset, ack);
        self.saw(part, offset, value, "a producer");
    }

    /// Records that `value` was refused, so it must not be in the log.
    pub fn refused(&mut self, part: &Part, value: Value) {
        if let Some(sent) = self.parts.get_mut(part).and_then(|partition| partition.sent.get_mut(&value)) {
            sent.outcome = Outcome::Refused;
        }
    }

    /// Records that a client saw `value` at `offset`. `who` names the client in the message of a violation.
    pub fn saw(&mut self, part: &Part, offset: Offset, value: Value, who: &str) {
        let result = function::check(self.parts.entry(part.clone()).or_default(), part, offset, value, who);
        self.check(result);
    }

    /// Checks the log of `part`, which was reopened with log end offset `end`.
    ///
    /// `may_lose` is set after a power loss or a failed flush: records acknowledged from the page cache may then be
    /// missing. `loss_reported` tells whether the broker's recovery has reported such a loss.
    pub fn check_reopened(&mut self, part: &Part, end: Offset, may_lose: bool, loss_reported: bool) {
        let Some(partition) = self.parts.get_mut(part) else { return };
        let result = suffix::check_reopened(partition, part, end, may_lose, loss_reported);
        let is_lossy = may_lose && !partition.durable;
        self.check(result);
        if is_lossy {
            self.lost(part, end);
        }
    }

    /// Accepts the reported loss of the records at `end` and above.
    pub fn lost(&mut self, part: &Part, end: Offset) {
        if let Some(partition) = self.parts.get_mut(part) {
            suffix::lost(partition, end);
        }
        if let Some(ledger) = self.ledgers.get_mut(part).filter(|ledger| ledger.end > end) {
            let records = ledger.lose(end);
            self.reached.losses += 1;
            self.reached.excused += self.transactions.excuse(&records);
            self.parts.entry(part.clone()).or_default().losses += 1;
        }
    }

    /// Records an offset commit request. Returns its number, to be passed to [`Self::committed`].
    pub fn committing(&mut self, group: &str, part: &Part, offset: Offset) -> usize {
        let invoked = self.tick();
        let commits = self.commits.entry((group.to_owned(), part.clone())).or_default();
        commits.push(Commit { offset, invoked, acked: None, epoch: 0 });
        commits.len() - 1
    }

    /// Records that the group's coordinator has acknowledged the offset commit `number`. `epoch` is an upper bound on
    /// that coordinator's leader epoch.
    pub fn committed(&mut self, group: &str, part: &Part, number: usize, epoch: LeaderEpoch) {
        let tick = self.tick();
        self.acks += 1;
        let commits = self.commits.entry((group.to_owned(), part.clone())).or_default();
        if let Some(commit) = commits.get_mut(number) {
            commit.acked = Some(tick);
            commit.epoch = epoch;
        }
    }

    /// Checks each partition's final log against the recorded sends and reads. Skips partitions marked as corrupt.
    pub fn check_final(&mut self, logs: &BTreeMap<Part, FinalLog>) {
        for (part, partition) in self.parts.clone() {
            let Some(log) = logs.get(&part).filter(|_| !partition.corrupt) else { continue };
            self.check(acked::check(&partition, &part, log));
            self.check(idempotent::check(&partition, &part, log));
            self.check(order::check(&partition, &part));
            self.check(reads::check_final(&partition, &part, log));
        }
    }
}
