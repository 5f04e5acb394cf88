//! The read barrier: a quorum check that this broker's image is up to date. Commands that change nothing, such as
//! rejected ones, are answered only after this check, because their result could come from a stale image (M9).

use std::collections::BTreeSet;

use millrace_mutation::mutation;

use crate::identity::Proposer;

use super::core::Log;
use super::message::Message;
use super::round::Stage;

impl Log {
    /// Starts a read barrier by asking the acceptors whether the next slot is still undecided.
    #[mutation(AnswerWithoutBarrier => self.on_barrier_passed())]
    pub(super) fn start_barrier(&mut self) {
        self.number += 1;
        self.begin_stage(Stage::Barrier { id: self.number, open: BTreeSet::new(), undecided: BTreeSet::new() });
    }

    /// Handles a read barrier query: tells `from` this broker's epoch, and whether it has accepted an entry in `slot`.
    pub(super) fn on_query(&mut self, from: Proposer, id: u64, slot: u64) {
        let applied = self.head.epoch();
        if slot != applied + 1 {
            // If this broker is behind, it has accepted nothing in the slot. If this broker is ahead, the asking broker
            // sees from `applied` that it has to catch up.
            self.send(from.broker, Message::Head { id, applied, undecided: false });
        } else if self.is_voter(self.me) {
            self.send(from.broker, Message::Head { id, applied, undecided: self.has_accepted() });
        } else {
            self.send(from.broker, Message::NotAcceptor { slot });
        }
    }

    /// Whether this acceptor has accepted an entry in the next slot, in which case that entry might already be chosen.
    /// An acceptance that is still being written counts too, because it can become durable at any moment.
    #[mutation(BarrierIgnoresAccepted => false)]
    fn has_accepted(&self) -> bool {
        self.cell.as_ref().is_some_and(|cell| cell.accepted.is_some())
    }

    pub(super) fn on_head(&mut self, from: Proposer, id: u64, applied: u64, undecided: bool) {
        let slot = self.head.epoch() + 1;
        let quorum = self.quorum();
        let voter = self.is_voter(from);
        let voters = self.voters().len();
        let needed = self.needed();
        let Stage::Barrier { id: mine, open, undecided: accepted } = &mut self.round.stage else { return };
        if *mine != id || !voter {
            return;
        }
        if applied >= slot {
            // The acceptor has already applied this slot, so the commands were checked against an outdated image. Queue
            // them again, to be checked after this broker has caught up.
            self.round.stage = Stage::Idle;
            self.round.resend = None;
            self.requeue();
            self.note_reach(from, applied);
            self.back_off();
        } else if undecided {
            // The sender has accepted an entry, which may already be chosen. The barrier can still pass if a majority
            // reports that it has accepted nothing. Once too few acceptors remain for such a majority, decide the slot
            // with a Paxos round. Do not start that round earlier, because it would preempt the entry's proposer.
            accepted.insert(from.broker);
            if voters - accepted.len() < quorum {
                self.start_round();
            }
        } else {
            open.insert(from.broker);
            if needed.is_reached_by(open.iter()) {
                self.on_barrier_passed();
            }
        }
    }

    /// Answers the commands of the batch. The read barrier has proved that the image was still current after they
    /// arrived, so their results are valid.
    pub(super) fn on_barrier_passed(&mut self) {
        self.round.stage = Stage::Idle;
        self.round.resend = None;
        let epoch = self.head.epoch();
        let requests = self.batch.take().map_or_else(Vec::new, |batch| batch.requests);
        self.answer_when_durable(requests, epoch);
    }
}
