//! Publishes the partition's leader in `PartitionView`, where other threads read it. Also picks the successor for a
//! handover.

use millrace_mutation::mutation;
use millrace_raft::{Event, Refusal, ReplicaKey};

use crate::state::State;
use crate::view::Leadership;

/// A change of the leader that the replica publishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Change {
    /// Whether the leader or the epoch has changed.
    pub(crate) has_changed: bool,
    /// Whether this replica was the leader before the change.
    pub(crate) led: bool,
    /// Whether this replica is the leader after the change.
    pub(crate) leads: bool,
}

/// Publishes the current leader to the read view, and returns what changed. This replica publishes itself as the leader
/// only once its epoch's marker and all earlier records are durable.
pub(crate) fn publish(state: &State) -> Change {
    let view = &state.view;
    let raft = &state.raft;
    let epoch = raft.epoch();
    let leads = state.is_ready_to_lead();
    // Clients may ask for the latest offset as soon as they see the new leader. So the high watermark, and whether it
    // may be reported as the latest offset, must be published before `set_leadership` below (rule R19).
    view.set_reports_latest(raft.latest().is_some() && knows_last_stable_offset(state));
    view.set_held_by_all(raft.held_by_all());
    let me = raft.me().key;
    let leader = raft.leader().filter(|leader| leads || *leader != me).map(|leader| leader.broker);
    let changes = view.changes();
    let led = state.leads();
    if leads && view.led_epoch() != epoch {
        view.set_nonces(raft);
    }
    view.set_leadership(Leadership { epoch, leader, is_own: leads });
    if leads != led {
        tracing::debug!(partition = %state.partition(), epoch, end = state.log.stored().log_end(), leads, "leadership changed");
    }
    Change { has_changed: view.changes() != changes, led, leads }
}

/// An earlier leader may have deleted the first batches of an open transaction, and reported a higher last stable offset.
#[mutation(StableBeforeMajority => true)]
fn knows_last_stable_offset(state: &State) -> bool {
    state.raft.knows_deletions() || state.view.log.known_last_stable_offset() >= state.raft.latest()
}

/// Returns the event that makes a stopping leader transfer leadership, or resign if it has no successor.
///
/// A sole voter gets `None` and keeps leading. This is called repeatedly during shutdown, since a sole voter must still
/// hand over if a second voter joins meanwhile.
pub(crate) fn hand_over(state: &State) -> Option<Event> {
    let leads = state.is_elected() && !state.is_alone() && state.log.is_intact();
    let may = leads && state.raft.admission() != Err(Refusal::Transferring);
    may.then(|| successor(state).map_or(Event::Resign, |to| Event::Transfer { to }))
}

/// The replica that should take over as leader.
pub(crate) fn successor(state: &State) -> Option<ReplicaKey> {
    state.raft.successors().into_iter().next()
}
