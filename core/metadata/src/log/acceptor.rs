//! The Paxos acceptor. It promises and accepts ballots only in the open slot: the log position right after the last
//! chosen entry (M3).

use millrace_mutation::mutation;
use millrace_types::BrokerId;

use crate::apply::apply_encoded;
use crate::ballot::{AcceptorState, Ballot, Value};
use crate::identity::{Acceptor, Proposer};

use super::core::Log;
use super::message::Message;

impl Log {
    /// The brokers that vote on the next entry.
    pub(super) fn voters(&self) -> Vec<BrokerId> {
        if self.head.epoch() == 0 {
            self.members.acceptors()
        } else {
            self.acceptors().iter().map(|acceptor| acceptor.broker).collect()
        }
    }

    /// Returns the acceptors of the next slot, as listed in the image after the last chosen entry (M2).
    #[mutation(AcceptorsOfEarlierState => self.acceptors_before_head())]
    fn acceptors(&self) -> Vec<Acceptor> {
        self.head.acceptors().to_vec()
    }

    /// Whether the process is an acceptor of the next slot. The image identifies acceptors by broker id and data
    /// directory. The acceptors of the first slot come from the cluster file, which has only broker ids.
    pub(super) fn is_voter(&self, process: Proposer) -> bool {
        if self.head.epoch() == 0 {
            return self.members.acceptors().contains(&process.broker);
        }
        self.acceptors().into_iter().any(|acceptor| is_acceptor(process, acceptor))
    }

    /// The number of acceptors that must accept the next entry for it to be chosen.
    pub(super) fn quorum(&self) -> usize {
        let voters = self.voters().len();
        if self.head.epoch() == 0 { founding_quorum(voters) } else { majority(voters) }
    }

    /// Whether this broker is the only acceptor.
    pub(super) fn is_sole(&self) -> bool {
        self.voters() == [self.me.broker] && self.is_voter(self.me)
    }

    /// The owner of the next slot: the process that proposed the last chosen entry, and so may skip the prepare phase.
    pub(super) fn owner(&self) -> Option<Proposer> {
        self.head.proposal().map(|proposal| proposal.by)
    }

    /// The highest ballot that this acceptor has promised for the next slot.
    ///
    /// Every acceptor implicitly promises ballot 0 to the proposer of the previous entry. That is why this proposer may
    /// skip the prepare phase.
    fn promised(&self) -> Option<Ballot> {
        let written = self.cell.as_ref().and_then(|cell| cell.promised);
        written.max(self.owner().map(|by| Ballot { n: 0, by }))
    }

    /// Whether this broker may vote in `slot`. If not, it answers the proposer with:
    /// - the chosen entries, if the slot is already decided;
    /// - `Behind`, if this broker lacks earlier entries;
    /// - `NotAcceptor`, if this broker is not an acceptor of the slot.
    fn may_vote(&mut self, from: Proposer, slot: u64) -> bool {
        let applied = self.head.epoch();
        if slot <= applied {
            if from != self.me {
                self.serve(from.broker, slot.saturating_sub(1));
            }
            false
        } else if slot > applied + 1 {
            self.send(from.broker, Message::Behind { slot, applied });
            false
        } else if !self.is_voter(self.me) {
            self.send(from.broker, Message::NotAcceptor { slot });
            false
        } else {
            true
        }
    }

    fn cell_mut(&mut self) -> &mut AcceptorState {
        let slot = self.head.epoch() + 1;
        let promised = self.promised();
        self.cell.get_or_insert(AcceptorState { slot, promised, accepted: None })
    }

    pub(super) fn on_prepare(&mut self, from: Proposer, slot: u64, ballot: Ballot) {
        if !self.may_vote(from, slot) {
            return;
        }
        let promised = self.promised();
        if let Some(promised) = promised.filter(|promised| *promised > ballot) {
            self.send(from.broker, Message::Nack { slot, ballot, promised });
            return;
        }
        if promised != Some(ballot) {
            self.cell_mut().promised = Some(ballot);
            self.write_cell();
        }
        let accepted = self.cell.as_ref().and_then(|cell| cell.accepted.clone());
        self.send_promise(from.broker, Message::Promise { slot, ballot, accepted });
    }

    /// Sends a `Promise` message once the promised ballot is durable in the journal (M3).
    #[mutation(PromiseBeforeDurable => self.send(to, promise))]
    fn send_promise(&mut self, to: BrokerId, promise: Message) {
        self.send_when_durable(to, promise);
    }

    pub(super) fn on_accept(&mut self, from: Proposer, slot: u64, ballot: Ballot, value: Value) {
        if !self.may_vote(from, slot) {
            return;
        }
        if let Some(promised) = self.promise_against(ballot) {
            self.send(from.broker, Message::Nack { slot, ballot, promised });
            return;
        }
        let known = self.cell.as_ref().and_then(|cell| cell.accepted.as_ref());
        let is_repeated = known.is_some_and(|(accepted, entry)| *accepted == ballot && *entry == value);
        if !is_repeated {
            if !self.applies(&value) {
                return;
            }
            let cell = self.cell_mut();
            cell.promised = cell.promised.max(Some(ballot));
            cell.accepted = Some((ballot, value));
            self.write_cell();
        }
        self.send_acceptance(from.broker, Message::Accepted { slot, ballot });
    }

    /// Returns the promised ballot if it is higher than `ballot`, in which case the accept request must be rejected
    /// (M3).
    #[mutation(AcceptBelowPromise => None)]
    fn promise_against(&self, ballot: Ballot) -> Option<Ballot> {
        self.promised().filter(|promised| *promised > ballot)
    }

    /// Sends an `Accepted` message once the accepted entry is durable in the journal (M3).
    #[mutation(AcceptBeforeDurable => self.send(to, acceptance))]
    fn send_acceptance(&mut self, to: BrokerId, acceptance: Message) {
        self.send_when_durable(to, acceptance);
    }

    /// Whether the entry can be applied to the latest image. Acceptors check this first, because an invalid entry would
    /// halt every broker if it were chosen.
    fn applies(&self, value: &Value) -> bool {
        // The entry must be a bare JSON list. The journal does not store whitespace around the list. An entry with such
        // whitespace would therefore have a different hash after a restart.
        let is_bare_list = value.first() == Some(&b'[') && value.last() == Some(&b']');
        is_bare_list && apply_encoded(&mut self.head.clone(), value).is_ok()
    }
}

/// Whether `process` has the broker id and data directory of `acceptor`. A broker whose disk was wiped does not match,
/// because it has lost its promises (M7).
#[mutation(CountWipedAcceptor => process.broker == acceptor.broker)]
fn is_acceptor(process: Proposer, acceptor: Acceptor) -> bool {
    process.acceptor() == acceptor
}

/// Returns how many of `brokers` must agree to found a cluster: all of them.
///
/// If a majority were enough, a majority that has lost its disks could found a second cluster while the rest still
/// holds the first (M8).
#[mutation(FoundByMajority => majority(brokers))]
pub(super) fn founding_quorum(brokers: usize) -> usize {
    brokers
}

const fn majority(brokers: usize) -> usize {
    brokers / 2 + 1
}
