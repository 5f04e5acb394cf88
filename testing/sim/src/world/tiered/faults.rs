//! The faults that aim at manifests: a deposed leader whose calls go on, and a recovery that gives up uploaded records.

use millrace_cluster::calls::CALL_TIMEOUT;
use millrace_node::host::Message;
use millrace_replica::{FORCE_TIMEOUT, PartitionOp, ReplicaEvent};
use millrace_tier::{Request, TieringProblem};

use crate::broker::{Event, Happening, NOBODY, Recovery};
use crate::queue::Micros;
use crate::world::{HEAL, Phase, World};

/// Within this time, the brokers of a fast cluster notice that a route is blocked or open.
const NOTICED: Micros = 400_000;

impl World {
    /// In some cases, cuts off the leader on machine `at` that makes `request`. The news of its lost sessions is
    /// delayed, so it works beside its successor. Returns the time for which the request is held back.
    pub(super) fn depose(&mut self, at: usize, request: &Request) -> Micros {
        let now = self.micros();
        let percent = self.options.tiered.map_or(0, |own| own.depose_percent);
        let (Request::Put(path, _) | Request::List { folder: path, .. }) = request else { return 0 };
        let is_due = self.phase == Phase::Safety && now >= self.tiering.deposed_until;
        let Some((partition, _)) = self.tiering.owner(path).filter(|_| is_due && self.tiering.rng.chance(percent))
        else {
            return 0;
        };
        let length = self.tiering.rng.between(NOTICED, 2 * NOTICED);
        self.tiering.deposed_until = now + length + NOTICED / 2;
        self.delay_news(at, partition, length);
        self.block(|from, to| from == at || to == at, |_| length);
        self.tiering.rng.between(NOTICED / 2, length)
    }

    /// Deletes the records that a forced leader finds in neither tier, as its alarm tells the operator. This concerns
    /// only records that the lost majority had deleted.
    pub(in crate::world) fn give_up_gaps(&mut self) {
        if !self.options.tiered.is_some_and(|own| own.forces) {
            return;
        }
        for (part, view) in self.leaders() {
            if let Some(TieringProblem::Gap(_, before)) = view.tier_status().and_then(|status| status.problem.clone())
                && self.history.ledgers.get(&part).is_some_and(|ledger| before <= ledger.start)
                && let Some(at) = view.leader().and_then(|(broker, _)| self.place_of(broker))
            {
                let deadline = self.brokers[at].clock.now(self.micros()).instant.after(CALL_TIMEOUT);
                let call = ReplicaEvent::Call { from: NOBODY, op: PartitionOp::DeleteRecords { before, deadline } };
                self.broker(at, Event::Message(Message::Replica(view.partition, call)));
            }
        }
    }

    /// Schedules the steps of a forced recovery (rule R15). The last one ends the faults.
    pub(in crate::world) fn plan_recovery(&mut self) {
        let at = self.any_machine();
        let behind = self.tiering.rng.between(200_000, 900_000);
        let lost = behind + self.tiering.rng.between(200_000, 800_000);
        self.after(behind, Happening::Recovery(at, Recovery::FallBehind));
        self.after(lost, Happening::Recovery(at, Recovery::LoseMajority));
        self.after(lost + NOTICED, Happening::Recovery(at, Recovery::Force));
    }

    /// Carries out a `step` of the recovery that only the replicas on machine `at` survive.
    pub(in crate::world) fn recover(&mut self, at: usize, step: Recovery) {
        let touches = |from, to| from == at || to == at;
        match step {
            Recovery::FallBehind => self.block(touches, |_| 3 * NOTICED),
            Recovery::LoseMajority => self.block(|_, _| true, |_| HEAL),
            Recovery::Force => {
                self.block(touches, |_| NOTICED / 4);
                self.after(NOTICED / 2, Happening::Recovery(at, Recovery::Rejoin));
                // Waiting for that long would take most of the run's events.
                self.brokers[at].clock.skipped += Micros::try_from(FORCE_TIMEOUT.as_micros()).unwrap_or(0);
                for (partition, part) in self.names.clone() {
                    self.tiering.forced.insert(partition);
                    self.brokers.iter_mut().for_each(|machine| machine.watermarks.forget(partition));
                    // The recovery gives up deletions too.
                    self.history.parts.entry(part).or_default().trim_acked = 0;
                    let force = ReplicaEvent::Force { token: 0, voters: vec![self.brokers[at].broker] };
                    self.broker(at, Event::Message(Message::Replica(partition, force)));
                }
            }
            Recovery::Rejoin => {
                let processes = self.brokers.iter().filter_map(|machine| machine.process.as_deref());
                let mut replicas =
                    processes.flat_map(|process| self.names.keys().filter_map(|one| process.consensus(*one)));
                if replicas.any(|raft| raft.configuration().id.generation == 0) {
                    return self.after(NOTICED / 8, Happening::Recovery(at, step));
                }
                self.unblock_all_routes();
                self.after(NOTICED, Happening::Calm);
            }
        }
    }
}
