//! Simulates the metadata core's part in reassigning the partition.

use millrace_raft::{Voter, VoterRole};

use super::Cluster;
use super::cluster::key;
use crate::{HardState, ReplicaEvent, TargetVoters};

impl Cluster {
    /// Reassigns the partition to the brokers `to` in metadata epoch `epoch`, starting any that are not running.
    pub fn move_to(&mut self, to: &[usize], epoch: u64) {
        let voter = |at: &usize| Voter { key: self.nodes[*at].storage.me().key, role: VoterRole::Data };
        self.target = Some(TargetVoters {
            voters: to.iter().map(voter).collect(),
            epoch: Some(epoch),
            ..TargetVoters::default()
        });
        for at in to {
            self.gone.remove(at);
            if !self.runs(*at) {
                self.start(*at);
            }
        }
        for at in 0..self.nodes.len() {
            self.deliver_target(at);
        }
    }

    /// Completes the reassignment in the metadata, and tells the replicas on all other brokers to retire (stop and
    /// delete their data).
    pub fn finish_move(&mut self) {
        let Some(target) = &mut self.target else { return };
        assert_eq!(self.reached.last().copied(), target.epoch, "a leader has reported it");
        target.epoch = None;
        let stays = |at: &usize| target.voters.iter().any(|voter| voter.key.broker == key(*at).broker);
        self.gone = (0..self.nodes.len()).filter(|at| !stays(at)).collect();
        for at in 0..self.nodes.len() {
            self.deliver_target(at);
        }
    }

    /// Whether the running replicas on `brokers` agree that the members are exactly these brokers.
    pub fn are_members(&self, brokers: &[usize]) -> bool {
        brokers.iter().filter_map(|at| self.nodes[*at].replica.as_ref()).all(|replica| {
            let members = replica.consensus().configuration();
            members.learners.is_empty()
                && members.voters.len() == brokers.len()
                && brokers.iter().all(|at| members.is_data_voter(self.nodes[*at].storage.me().key))
        })
    }

    /// Whether a broker is a voter, as far as the leader knows.
    pub fn votes(&self, at: usize) -> bool {
        let leader = self.leader().and_then(|leader| self.nodes[leader].replica.as_ref());
        leader.is_some_and(|leader| leader.consensus().configuration().voter(self.nodes[at].storage.me().key).is_some())
    }

    /// Tells a broker's replica the target voters and whether to retire, as the broker's metadata would.
    pub(super) fn deliver_target(&mut self, at: usize) {
        if let Some(target) = self.target.clone() {
            self.step(at, ReplicaEvent::Target(target));
            let retires = self.gone.contains(&at);
            self.step(at, ReplicaEvent::Retire(retires));
            let leader = self.leader().filter(|leader| retires && *leader != at);
            if let Some(leader) = leader {
                let epoch = self.view(leader).epoch();
                let leader = self.nodes[leader].storage.me().key;
                self.step(at, ReplicaEvent::Hint { leader, epoch });
            }
        }
    }

    /// Deletes the data of the replica on broker `at`, if that replica has left the partition and has stopped.
    pub(super) fn remove_retired(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let Some(replica) = node.replica.as_ref().filter(|replica| node.stopped && replica.is_retired()) else {
            return;
        };
        let hard_state = HardState::of_retired(replica.consensus());
        node.replica = None;
        node.retired = true;
        node.clear_sessions();
        node.storage.retire(self.partition, &hard_state);
        self.update_sessions();
    }
}
