//! I7: a recovering replica, which may have lost acknowledged records, does not lead and is not in sync. Its vote
//! counts only if all data voters vote.

use millrace_raft::{Effect, Message, Raft, RoleKind, Status, UncleanRecovery};
use millrace_types::LeaderEpoch;

use super::{Checked, Ghost};
use crate::world::World;

/// Remembers each vote granted in a step, and whether the voter was recovering. This reads the voter's actual state,
/// since a mutation may falsify the flag in the message.
pub(super) fn note_votes(ghost: &mut Ghost, raft: &Raft, out: &[Effect]) {
    let me = raft.me().key;
    let status = raft.status();
    if status.role == RoleKind::Candidate {
        ghost.votes.entry((me, status.epoch)).or_default().insert(me, status.recovering);
    }
    for effect in out {
        let Effect::Send { to, message: Message::VoteResponse(response) } = effect else { continue };
        if !response.pre && response.vote.is_ok() {
            ghost.votes.entry((*to, response.asked)).or_default().insert(me, status.recovering);
        }
    }
}

/// Checks that the leader was elected either by a majority of non-recovering voters, or by all data voters. Runs with
/// `UncleanRecovery::After` are exempt.
pub(super) fn check_election(world: &World, at: usize, epoch: LeaderEpoch) -> Checked {
    let (Some(raft), me) = (&world.hosts[at].raft, world.hosts[at].key) else { return Ok(()) };
    let members = raft.configuration();
    let votes = world.ghost.votes.get(&(me, epoch)).cloned().unwrap_or_default();
    let clean = votes.iter().filter(|(key, recovering)| !**recovering && members.voter(**key).is_some()).count();
    let all = members.data_voters().all(|key| votes.contains_key(&key));
    let gives_up = matches!(world.plan.settings.unclean_recovery, UncleanRecovery::After(_));
    if (clean >= members.majority() && votes.get(&me) == Some(&false)) || all || gives_up {
        return Ok(());
    }
    Err(format!("{me} leads epoch {epoch} by the votes {votes:?}, true for those who may have lost records"))
}

pub(super) fn check(world: &World, at: usize, status: &Status) -> Checked {
    if status.recovering {
        return Err(format!("{} leads and recovers", world.hosts[at].key));
    }
    Ok(())
}
