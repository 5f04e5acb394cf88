//! The barrier: it proves that the state was the head of the log. No refusal is answered without it (M9).

use std::collections::BTreeSet;

use millrace_mutation::mutation;

use crate::identity::Proposer;

use super::core::Log;
use super::message::Message;
use super::proposer::Stage;

impl Log {
    /// Asks the acceptors whether the slot after the head is open.
    #[mutation(AnswerWithoutBarrier => self.on_barrier_passed())]
    pub(super) fn start_barrier(&mut self) {
        self.number += 1;
        self.begin_stage(Stage::Barrier { id: self.number, open: BTreeSet::new(), undecided: BTreeSet::new() });
    }

    /// Answers the query of another broker's barrier.
    pub(super) fn on_query(&mut self, from: Proposer, id: u64, slot: u64) {
        let applied = self.head.epoch();
        if slot != applied + 1 {
            // A broker that is behind has accepted nothing in the slot. One that is ahead shows that the asking broker
            // is behind.
            self.send(from.broker, Message::Head { id, applied, undecided: false });
        } else if self.is_voter(self.me) {
            self.send(from.broker, Message::Head { id, applied, undecided: self.has_accepted() });
        } else {
            self.send(from.broker, Message::NotAcceptor { slot });
        }
    }

    /// Whether this acceptor has accepted an entry in the slot after the head, so that it may be chosen. It counts
    /// before it is durable, since it can be durable by the time it is chosen.
    #[mutation(BarrierIgnoresAccepted => false)]
    fn has_accepted(&self) -> bool {
        self.cell.as_ref().is_some_and(|cell| cell.accepted.is_some())
    }

    pub(super) fn on_head(&mut self, from: Proposer, id: u64, applied: u64, undecided: bool) {
        let (slot, quorum, voter) = (self.head.epoch() + 1, self.quorum(), self.is_voter(from));
        let voters = self.voters().len();
        let Stage::Barrier { id: mine, open, undecided: accepted } = &mut self.round.stage else { return };
        if *mine != id || !voter {
            return;
        }
        if applied >= slot {
            // This broker is behind. The commands are planned again on the newer state.
            self.round.stage = Stage::Idle;
            self.round.resend = None;
            self.requeue();
            self.note_reach(from, applied);
            self.back_off();
        } else if undecided {
            // The accepted entry may be chosen. It is not chosen if a majority has accepted nothing. When such a
            // majority is no longer possible, the proposer finishes the slot. It does not do so earlier: its ballot
            // would disturb the proposer of that entry.
            accepted.insert(from.broker);
            if voters - accepted.len() < quorum {
                self.start_round();
            }
        } else {
            open.insert(from.broker);
            if open.len() >= quorum {
                self.on_barrier_passed();
            }
        }
    }

    /// The state was still the head after the commands had arrived, so their results hold.
    pub(super) fn on_barrier_passed(&mut self) {
        self.round.stage = Stage::Idle;
        self.round.resend = None;
        let epoch = self.head.epoch();
        let requests = self.batch.take().map_or_else(Vec::new, |batch| batch.requests);
        self.answer_when_durable(requests, epoch);
    }
}
