//! Handing leadership over (Raft thesis 3.10; rule R18).

use std::cmp::Reverse;

use millrace_mutation::mutation;
use millrace_types::{Instant, Offset};

use super::{Leader, Resignation};
use crate::effect::Effect;
use crate::identity::ReplicaKey;
use crate::state::State;
use crate::tally::End;

/// A leadership that is being handed over.
#[derive(Debug, Clone, Copy)]
pub(super) struct Transfer {
    to: ReplicaKey,
    /// The deadline of the transfer.
    pub(super) until: Instant,
}

impl Leader {
    /// Begins to hand over. The leader refuses records until the successor holds everything, or the time is up. Returns
    /// whether the transfer is allowed.
    pub(crate) fn begin_transfer(&mut self, now: Instant, to: ReplicaKey, state: &State) -> bool {
        let is_ready = to != state.key() && state.configuration().is_data_voter(to) && self.in_sync.contains(to);
        let may_begin = is_ready && self.is_fit(to) && self.transfer.is_none() && !state.members.is_changing();
        if may_begin {
            self.transfer = Some(Transfer { to, until: now.after(state.settings().transfer_timeout) });
        }
        may_begin
    }

    /// Resigns when the successor holds everything.
    pub(super) fn settle_transfer(
        &mut self,
        now: Instant,
        state: &State,
        out: &mut Vec<Effect>,
    ) -> Option<Resignation> {
        let Transfer { to, until } = self.transfer?;
        if self.holds_everything(to, state) {
            return Some(Resignation { why: End::HandedOver, successor: Some(to) });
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

    /// A replica that has reported itself as unfit is not chosen as the successor.
    #[mutation(TransferToUnfit => true)]
    fn is_fit(&self, key: ReplicaKey) -> bool {
        !self.progress.get(&key).is_some_and(|progress| progress.is_unfit())
    }

    /// A leader that hands over takes no records, which its successor would have to fetch first.
    #[mutation(AppendWhileHandingOver => true)]
    pub(crate) fn takes_records(&self) -> bool {
        self.transfer.is_none()
    }

    /// The in-sync replicas that could lead in this one's place. The one that holds most comes first, since nothing is
    /// appended until the successor holds everything. Otherwise the order is that of the configuration, which differs
    /// between partitions: so several brokers take over when this one stops.
    pub(crate) fn successors(&self, state: &State) -> Vec<ReplicaKey> {
        let others = state.configuration().data_voters().filter(|key| *key != state.key());
        let in_sync: Vec<ReplicaKey> = self.in_sync.full().collect();
        let mut successors: Vec<ReplicaKey> = others.filter(|key| in_sync.contains(key) && self.is_fit(*key)).collect();
        successors.sort_by_key(|key| Reverse(self.match_of(*key, state)));
        successors
    }

    /// The replicas that should lead after this one has resigned: `chosen` first, then the other in-sync voters, those
    /// that hold most first.
    pub(crate) fn next_leaders(&self, chosen: Option<ReplicaKey>, state: &State) -> Vec<ReplicaKey> {
        let held = |key: &ReplicaKey| -> Option<Offset> { self.progress.get(key)?.matched() };
        let is_other = |key: &ReplicaKey| *key != state.key() && Some(*key) != chosen;
        let others = self.in_sync.members().filter(|key| is_other(key) && state.configuration().is_data_voter(*key));
        let mut others: Vec<ReplicaKey> = others.collect();
        others.sort_by_key(|key| Reverse(held(key)));
        chosen.into_iter().chain(others).collect()
    }
}
