//! Injects faults into the simulated cluster, and heals them.

use millrace_raft::{Change, Event, RoleKind, Voter, VoterRole};
use millrace_types::Offset;

use crate::host::key;
use crate::store::{Disk, Records, Store};
use crate::world::{Planned, World};

/// Applies a fault or an operator's action. The second argument is the index of the host that was picked for it.
type Fault = fn(&mut World, usize);

impl World {
    /// Picks a random broker and tries each kind of fault, with the probability that `self.plan` gives it. Also
    /// schedules the next round of faults.
    pub(crate) fn fault(&mut self) {
        if self.now >= self.plan.faults_until {
            return;
        }
        let pause = self.rng.between(1_000, self.plan.fault_every * 2);
        self.at(self.now + pause, Planned::Fault);
        let at = self.rng.index(self.hosts.len());
        let plan = self.plan.clone();
        let faults: [(u64, Fault); 10] = [
            (plan.blocks, Self::block_links),
            (plan.crashes, Self::crash_somehow),
            (plan.blackouts, Self::black_out),
            (plan.pauses, Self::pause),
            (plan.transfers, Self::transfer),
            (plan.changes, Self::change_members),
            (plan.retention, Self::retain),
            (plan.wipes, Self::wipe),
            (plan.stalls, Self::stall),
            (20, Self::hint),
        ];
        for (chance, fault) in faults {
            if self.rng.per_mille(chance) {
                fault(self, at);
            }
        }
    }

    fn block_links(&mut self, at: usize) {
        let others: Vec<usize> = (0..self.hosts.len()).filter(|other| *other != at).collect();
        let all = self.rng.per_mille(400);
        let (inwards, outwards) = self.rng.pick(&[(true, true), (true, true), (true, false), (false, true)]);
        let chosen = self.rng.pick(&others);
        let until = self.now + self.rng.between(5_000, 600_000);
        for other in others.into_iter().filter(|other| all || *other == chosen) {
            for (from, to) in [(other, at), (at, other)] {
                if (to == at && inwards) || (from == at && outwards) {
                    self.network.block((from, to));
                    self.at(until, Planned::Unblock { from, to });
                }
            }
        }
        self.note(format!("links of {} are blocked, in {inwards} out {outwards} all {all}", at + 1));
    }

    /// Whether the simulation may make replica `at` lose acknowledged records. Every committed record must have a
    /// second copy, and no other replica may still be recovering from a loss.
    fn may_lose(&self, at: usize) -> bool {
        let witnesses = usize::from(self.plan.witness);
        let copies = (self.plan.voters / 2 + 1 - witnesses).max(self.plan.settings.min_in_sync.min(2));
        let data_voters = |host: &crate::host::Host| host.store.configuration.data_voters().count();
        let shared = self.hosts.iter().map(data_voters).all(|voters| voters == 0 || voters >= 2);
        copies >= 2 && shared && self.lossy.is_none_or(|lossy| lossy == at) && !self.hosts[at].witness
    }

    fn crash_somehow(&mut self, at: usize) {
        if self.hosts[at].raft.is_none() {
            return;
        }
        let power = self.rng.per_mille(self.plan.power);
        let writes_kept = self.rng.index(self.hosts[at].writes.len() + 1);
        let flushed = self.hosts[at].disk.flushed;
        let end = self.hosts[at].log.end();
        let page_cache = self.plan.settings.flush == millrace_raft::FlushMode::PageCache;
        let loses = power && (!page_cache || self.may_lose(at));
        let kept = if loses { self.rng.between(flushed as u64, end as u64) as Offset } else { end };
        if page_cache && kept < end {
            self.lossy = Some(at);
        }
        self.note(format!("{} crashes{}", at + 1, if power { ", its machine too" } else { "" }));
        self.crash(at, power, kept, writes_kept);
        let corrupts = power && !page_cache && self.may_lose(at) && self.rng.per_mille(self.plan.corruption);
        if corrupts && self.hosts[at].store.flushed > self.hosts[at].log.start {
            let host = &mut self.hosts[at];
            let to = self.rng.between(host.log.start as u64, host.store.flushed as u64 - 1) as Offset;
            host.log.truncate(to);
            self.lossy = Some(at);
            self.note(format!("{} has rotted from {to} on", at + 1));
        }
        if self.rng.per_mille(500) {
            self.reset_connections(at);
        }
        for other in &mut self.contacts[at] {
            other.up = None;
        }
        let back = self.now + self.rng.between(1_000, 400_000);
        self.at(back, Planned::Restart { at });
    }

    /// All machines lose power. At most one of them loses unflushed records.
    fn black_out(&mut self, at: usize) {
        let chosen = self.lossy.unwrap_or(at);
        for at in 0..self.hosts.len() {
            let flushed = self.hosts[at].disk.flushed;
            let end = self.hosts[at].log.end();
            let loses = at == chosen && self.may_lose(at) && self.hosts[at].raft.is_some();
            let kept = if loses { self.rng.between(flushed as u64, end as u64) as Offset } else { end };
            if kept < end {
                self.lossy = Some(at);
            }
            let writes_kept = self.rng.index(self.hosts[at].writes.len() + 1);
            self.crash(at, true, kept, writes_kept);
            for other in &mut self.contacts[at] {
                other.up = None;
            }
            let back = self.now + self.rng.between(1_000, 100_000);
            self.at(back, Planned::Restart { at });
        }
        self.note("all machines lose power".to_owned());
    }

    fn pause(&mut self, at: usize) {
        self.hosts[at].paused_until = self.now + self.rng.between(10_000, 500_000);
    }

    fn transfer(&mut self, _at: usize) {
        let to = self.rng.index(self.plan.voters);
        if let Some(leader) = self.leaders().pop() {
            self.step(leader, Event::Transfer { to: self.hosts[to].key });
        }
    }

    fn change_members(&mut self, at: usize) {
        let Some(leader) = self.leaders().pop() else { return };
        let key = self.hosts[at].key;
        let configuration = self.hosts[leader].raft.as_ref().expect("it leads").configuration().clone();
        let change = if configuration.learners.contains(&key) {
            if self.rng.per_mille(800) {
                Change::AddVoter(Voter { key, role: VoterRole::Data })
            } else {
                Change::RemoveLearner(key)
            }
        } else if configuration.voter(key).is_some() {
            // Keep at least two voters in page cache mode. A power loss may destroy one copy of a record, so a second
            // copy must exist.
            let fewest = if self.plan.settings.flush == millrace_raft::FlushMode::PageCache { 2 } else { 1 };
            if configuration.voters.len() <= fewest {
                return;
            }
            Change::RemoveVoter(key)
        } else if self.hosts[at].witness {
            Change::AddVoter(Voter { key, role: VoterRole::Witness })
        } else {
            Change::AddLearner(key)
        };
        self.step(leader, Event::Change(change));
    }

    fn retain(&mut self, _at: usize) {
        let Some(leader) = self.leaders().pop() else { return };
        let raft = self.hosts[leader].raft.as_ref().expect("it leads");
        let Some(latest) = raft.latest() else { return };
        let start = self.rng.between(raft.status().log_start as u64, latest as u64) as Offset;
        self.raise_start(leader, start);
        self.step(leader, Event::LogStart { start });
    }

    /// Restarts broker `at` with an empty disk, and therefore with a new directory id.
    fn wipe(&mut self, at: usize) {
        let whole = self.hosts.iter().all(|host| host.raft.as_ref().is_none_or(|raft| !raft.status().recovering));
        let wiped = self
            .hosts
            .iter()
            .any(|host| host.key.directory != key(self.index(host.key), self.index(host.key) as u128 + 1).directory);
        let may = self.lossy.is_none() && whole && !wiped && self.plan.voters >= 3;
        if !may || self.hosts[at].raft.is_none() {
            return;
        }
        self.note(format!("{} crashes and is wiped", at + 1));
        self.crash(at, true, 0, 0);
        self.lossy = Some(at);
        let host = &mut self.hosts[at];
        host.key = key(at, 100 + at as u128);
        host.log = Records::default();
        host.disk = Disk::default();
        host.store = Store::default();
        host.unclean = false;
        self.reset_connections(at);
        let back = self.now + self.rng.between(1_000, 200_000);
        self.at(back, Planned::Restart { at });
    }

    fn stall(&mut self, at: usize) {
        if self.hosts[at].raft.is_some() {
            self.hosts[at].stalled = true;
            self.step(at, Event::Ineligible(true));
            let until = self.now + self.rng.between(10_000, 300_000);
            self.at(until, Planned::Unstall { at });
        }
    }

    /// Tells replica `at` which replica led a random epoch, as another broker's hint would. That epoch may be long
    /// over.
    fn hint(&mut self, at: usize) {
        let known: Vec<_> = self.ghost.leaders.iter().map(|(epoch, leader)| (*epoch, *leader)).collect();
        if !known.is_empty() {
            let (epoch, leader) = self.rng.pick(&known);
            self.step(at, Event::Hint { leader, epoch });
        }
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self) {
        self.note("healed".to_owned());
        self.healed = true;
        self.network.heal();
        for at in 0..self.hosts.len() {
            self.hosts[at].paused_until = 0;
            self.boot(at);
            self.step(at, Event::Ineligible(false));
        }
    }

    /// Takes the operator's next step in replacing a voter whose disk was wiped: remove the old voter, add the new
    /// replica as a learner, then promote it.
    pub(crate) fn replace_wiped(&mut self) {
        let Some(leader) = self.leaders().pop() else { return };
        let raft = self.hosts[leader].raft.as_ref().expect("it leads");
        let configuration = raft.configuration().clone();
        let is_gone = |voter: &&Voter| self.hosts.iter().all(|host| host.key != voter.key);
        let change = if let Some(gone) = configuration.voters.iter().find(is_gone) {
            Change::RemoveVoter(gone.key)
        } else if let Some(learner) = configuration.learners.first().filter(|_| self.plan.wipes > 0) {
            Change::AddVoter(Voter { key: *learner, role: VoterRole::Data })
        } else if let Some(missing) =
            self.hosts.iter().find(|host| self.plan.wipes > 0 && configuration.voter(host.key).is_none())
        {
            Change::AddLearner(missing.key)
        } else {
            return;
        };
        self.step(leader, Event::Change(change));
    }

    /// Describes what is still wrong with the cluster after the faults have ended, or returns `None` if it is healthy.
    pub(crate) fn unhealed(&self) -> Option<String> {
        let leaders = self.leaders();
        let [leader] = leaders[..] else { return Some(format!("{} leaders", leaders.len())) };
        let raft = self.hosts[leader].raft.as_ref().expect("it leads");
        let status = raft.status();
        if raft.latest().is_none() {
            return Some(format!("the epoch of {} is not committed", leader + 1));
        }
        for voter in &raft.configuration().voters {
            let host = &self.hosts[self.index(voter.key)];
            let Some(follower) = host.raft.as_ref().map(millrace_raft::Raft::status) else { continue };
            if host.key != voter.key {
                return Some(format!("{} is a voter that is gone", voter.key));
            }
            if follower.leader != Some(self.hosts[leader].key) || follower.role == RoleKind::Unattached {
                return Some(format!("{} does not follow {}", voter.key, leader + 1));
            }
            if follower.recovering {
                return Some(format!("{} still recovers", voter.key));
            }
            if voter.role == VoterRole::Data && !status.in_sync.contains(&voter.key) {
                return Some(format!("{} is not in sync", voter.key));
            }
        }
        None
    }
}
