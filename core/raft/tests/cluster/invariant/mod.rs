//! The invariants of every run, one file each, and the history that is needed to check them.
//!
//! | file | invariant | source |
//! | --- | --- | --- |
//! | `election.rs` | I1: one leader per epoch | Raft 5.2 |
//! | `matching.rs` | I2: an offset and an epoch identify a record and everything before it | Raft 5.3 |
//! | `completeness.rs` | I3: committed records are in the log of every later leader, and never change | Raft 5.4 |
//! | `epoch_markers.rs` | I4: after recovery no epoch begins above the log's end | rule R8 |
//! | `acked.rs` | I5, I8: records below the high watermark are in the log of every later leader, and followers have the same ones | KIP-101, KIP-966 |
//! | `latest.rs` | I6: the latest offset never falls | KIP-207 |
//! | `unclean.rs` | I7: votes and acknowledgements of a recovering replica do not count | KIP-966 |
//! | `incarnation.rs` | I9: incarnations grow | rule R12 |
//! | `watermark.rs` | I10, I11: a majority, and enough data voters, hold the records below the high watermark | rule R9 |
//! | `witness.rs` | I12: no in-sync replica is behind the witness | rule R14 |
//! | `calm.rs` | I13: without faults no epoch ends | KIP-996 |
//! | `network.rs` (one folder up) | I18: a fenced incarnation changes nothing | rule R12 |
//! | `configurations.rs` | I19: majorities of two configurations that can elect a leader have a common voter | Raft thesis 4.1 |
//! | `deletion.rs` | I21: records whose deletion was answered do not come back | rule R21, KIP-107 |

mod acked;
mod calm;
mod completeness;
mod configurations;
mod deletion;
mod election;
mod epoch_markers;
mod incarnation;
mod latest;
mod matching;
mod unclean;
mod watermark;
mod witness;

use std::collections::BTreeMap;

use millrace_raft::{Effect, ReplicaKey, Restored, RoleKind};
use millrace_types::{LeaderEpoch, Offset};

use crate::store::LogRecord;
use crate::world::World;

/// The history of a run that the invariant checks need. The replicas never see it.
#[derive(Debug, Default)]
pub(crate) struct Ghost {
    /// The leader of each epoch.
    pub(crate) leaders: BTreeMap<LeaderEpoch, ReplicaKey>,
    /// For each record, identified by offset and epoch: its value, and the epoch of the preceding record.
    records: BTreeMap<(Offset, LeaderEpoch), (u64, LeaderEpoch)>,
    starts: BTreeMap<LeaderEpoch, Offset>,
    /// The committed records, with the epoch in which each was committed first.
    pub(crate) committed: BTreeMap<Offset, (LogRecord, LeaderEpoch)>,
    /// The commit offset of each epoch's leader.
    commits: BTreeMap<LeaderEpoch, Offset>,
    /// The acknowledged records, each with the epoch in which the high watermark first passed it.
    pub(crate) acked: BTreeMap<Offset, (LogRecord, LeaderEpoch)>,
    high_watermarks: BTreeMap<LeaderEpoch, Offset>,
    incarnations: BTreeMap<ReplicaKey, u64>,
    /// For each candidate and epoch: the voters that granted their vote, and whether each was recovering then.
    votes: BTreeMap<(ReplicaKey, LeaderEpoch), BTreeMap<ReplicaKey, bool>>,
    /// For each epoch, the offset up to which its leader may have acknowledged DeleteRecords requests.
    deleted: BTreeMap<LeaderEpoch, Offset>,
}

type Checked = Result<(), String>;

impl Ghost {
    /// Forgets the last incarnation of replica `key`. Restoring a disk snapshot legitimately lowers the incarnation.
    pub(crate) fn forget_starts(&mut self, key: ReplicaKey) {
        self.incarnations.remove(&key);
    }
}

impl World {
    fn judge(&mut self, invariant: &'static str, checked: Checked) {
        if let Err(text) = checked {
            self.violated(invariant, text);
        }
    }

    /// Checks the invariants after host `at` has handled an event, before the resulting effects `out` are carried out.
    pub(crate) fn check_step(&mut self, at: usize, out: &[Effect]) {
        let Some(raft) = &self.hosts[at].raft else { return };
        let status = raft.status();
        unclean::note_votes(&mut self.ghost, raft, out);
        if status.role == RoleKind::Leader {
            if self.ghost.leaders.get(&status.epoch) != Some(&self.hosts[at].key) {
                let elected = unclean::check_election(self, at, status.epoch);
                self.judge("I7", elected);
                let one = election::check(&mut self.ghost, self.hosts[at].key, status.epoch);
                self.judge("I1", one);
                let complete = completeness::check_leader(self, at, status.epoch);
                self.judge("I3", complete);
                let acked = acked::check_leader(self, at, status.epoch);
                self.judge("I5", acked);
            }
            let committed = completeness::check_commit(self, at, &status);
            self.judge("I3", committed);
            if out.iter().any(|effect| matches!(effect, Effect::HighWatermark(_))) {
                let below = watermark::check(self, at, &status);
                self.judge("I10/I11", below);
                let acked = acked::check_passed(self, at, &status);
                self.judge("I5", acked);
            }
            let unclean = unclean::check(self, at, &status);
            self.judge("I7", unclean);
            let latest = latest::check(self, at, &status);
            self.judge("I6", latest);
            let deleted = deletion::check(self, at, &status);
            self.judge("I21", deleted);
        } else if !status.is_busy && out.iter().any(|effect| matches!(effect, Effect::HighWatermark(_))) {
            let committed = acked::check_follower(self, at, &status);
            self.judge("I5", committed);
        }
        if self.plan.witness {
            let behind = witness::check(self);
            self.judge("I12", behind);
        }
    }

    /// Checks the log of `at` after an append.
    pub(crate) fn check_append(&mut self, at: usize, from: Offset, end: Offset) {
        let matching = matching::check(&mut self.ghost, &self.hosts[at], from, end);
        self.judge("I2", matching);
    }

    /// Checks the state that host `at` has restored at startup.
    pub(crate) fn check_boot(&mut self, at: usize, restored: &Restored) {
        self.judge("I4", epoch_markers::check(restored));
        let grows = incarnation::check(&mut self.ghost, &self.hosts[at]);
        self.judge("I9", grows);
    }

    pub(crate) fn check_configurations(&mut self) {
        let meet = configurations::check(self);
        self.judge("I19", meet);
    }

    pub(crate) fn check_calm(&mut self) {
        let calm = calm::check(self);
        self.judge("I13", calm);
    }

    /// Checks at the end of a run that the leader holds every acknowledged record, each once.
    pub(crate) fn check_end(&mut self) {
        if let Some(leader) = self.leaders().pop() {
            let whole = acked::check_leader(self, leader, LeaderEpoch::MAX);
            self.judge("I8", whole);
        }
    }
}
