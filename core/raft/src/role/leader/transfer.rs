//! Handing leadership over (Raft thesis 3.10; rule R18).

use std::cmp::Reverse;

use millrace_mutation::mutation;
use millrace_types::{Instant, Offset};

use super::{Leader, Resignation};
use crate::counters::ResignReason;
use crate::effect::Effect;
use crate::identity::ReplicaKey;
use crate::state::State;

/// A leadership transfer in progress.
#[derive(Debug, Clone, Copy)]
pub(super) struct Transfer {
    to: ReplicaKey,
    /// The deadline of the transfer.
    pub(super) until: Instant,
}

impl Leader {
    /// Starts a leadership transfer. The leader refuses records until the successor has caught up or the transfer times
    /// out. Returns whether the transfer is allowed.
    pub(crate) fn begin_transfer(&mut self, now: Instant, to: ReplicaKey, state: &State) -> bool {
        let measured = 3 * (state.speed(to).distance + state.usual_flush());
        self.transfer_until(now.after(state.settings().transfer_timeout + measured), to, state)
    }

    pub(super) fn transfer_until(&mut self, until: Instant, to: ReplicaKey, state: &State) -> bool {
        let is_ready = to != state.key() && state.configuration().is_data_voter(to) && self.in_sync.contains(to);
        let may_begin = is_ready && self.is_fit(to) && self.transfer.is_none() && !state.members.is_changing();
        if may_begin {
            self.transfer = Some(Transfer { to, until });
        }
        may_begin
    }

    /// Returns a resignation once the successor of a pending transfer has caught up. Abandons the transfer on timeout.
    pub(super) fn complete_transfer(
        &mut self,
        now: Instant,
        state: &State,
        out: &mut Vec<Effect>,
    ) -> Option<Resignation> {
        let Transfer { to, until } = self.transfer?;
        if self.holds_everything(to, state) {
            return Some(Resignation { why: ResignReason::HandedOver, successor: Some(to) });
        }
        if until <= now {
            self.transfer = None;
            out.push(Effect::TransferRefused { to });
        }
        None
    }

    #[mutation(TransferEarly => true)]
    fn holds_everything(&self, key: ReplicaKey, state: &State) -> bool {
        self.match_of(key, state) == Some(state.log.end())
    }

    /// Whether replica `key` may be the successor, meaning that it has not reported itself as ineligible to lead.
    #[mutation(TransferToIneligible => true)]
    fn is_fit(&self, key: ReplicaKey) -> bool {
        !self.progress.get(&key).is_some_and(|progress| progress.is_ineligible())
    }

    /// Whether the leader accepts appends. It refuses them during a transfer, so that the successor can catch up.
    #[mutation(AppendWhileHandingOver => true)]
    pub(crate) fn takes_records(&self) -> bool {
        self.transfer.is_none()
    }

    /// The in-sync replicas that could take over as leader. The most caught-up one comes first, since appends pause
    /// until the successor has the whole log.
    ///
    /// Ties keep the order of the configuration. That order differs between partitions, so a stopping broker spreads
    /// its partitions over several brokers.
    pub(crate) fn successors(&self, state: &State) -> Vec<ReplicaKey> {
        let others = state.configuration().data_voters().filter(|key| *key != state.key());
        let in_sync: Vec<ReplicaKey> = self.in_sync.full().collect();
        let mut successors: Vec<ReplicaKey> = others.filter(|key| in_sync.contains(key) && self.is_fit(*key)).collect();
        successors.sort_by_key(|key| (state.is_drained(*key), Reverse(self.match_of(*key, state))));
        successors
    }

    /// The replicas that should lead after this one has resigned: `chosen` first, then the other in-sync voters, the
    /// most caught-up first.
    pub(crate) fn next_leaders(&self, chosen: Option<ReplicaKey>, state: &State) -> Vec<ReplicaKey> {
        let held = |key: &ReplicaKey| -> Option<Offset> { self.progress.get(key)?.matched() };
        let is_other = |key: &ReplicaKey| *key != state.key() && Some(*key) != chosen;
        let others = self.in_sync.members().filter(|key| is_other(key) && state.configuration().is_data_voter(*key));
        let mut others: Vec<ReplicaKey> = others.collect();
        others.sort_by_key(|key| (state.is_drained(*key), Reverse(held(key))));
        chosen.into_iter().chain(others).collect()
    }
}
