//! Options of the runs in which brokers join and leave.
//!
//! With `--membership`, a run begins with brokers that form a new cluster or upgrade an existing one. An operator then
//! adds, drains, decommissions and replaces brokers, without waiting for earlier actions. Disks are wiped and cloned,
//! and addresses pass between brokers. No fault destroys more than the replication promises to survive. A clone starts
//! only after all brokers have seen a later start of the original, since nothing else can tell the two apart.
//!
//! A fifth of the runs upgrade a cluster. The feature level of their old brokers follows from the seed, and can be any
//! below this release's level. In the first 1,000 seeds it is always 0.
//!
//! These runs do not cover:
//!
//! - the wire format and the cryptographic keys of discovery requests and gossip datagrams;
//! - host names with several addresses, and a broker that has founded a cluster alone by mistake (J9);
//! - the previous release's code: an outdated broker is this release at that release's feature level;
//! - brokers with the role `witness`.

use std::time::Duration;

use millrace_metadata::membership::{FEATURE_LEVEL, Feature};
use millrace_support::SeededRng;

use super::{FaultOptions, Kinds, Options};

/// The lower seeds upgrade only from release 0.1.0. The search for mutations uses them.
pub const FIRST_SEED_OF_ALL_LEVELS: u64 = 1_000;

/// How the cluster of a run begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The first brokers have a cluster file.
    File,
    /// The first brokers have a cluster file and run an earlier release.
    OldRelease,
    /// One broker founds the cluster alone, and the others join it.
    Alone,
    /// The first brokers start with empty disks, list each other in `--join`, and found the cluster together.
    Seeds,
}

/// The last change that the simulated operator makes, after the faults have ended and the cluster has recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The brokers stay as they are.
    Stay,
    /// All brokers but one are decommissioned.
    Shrink,
    /// All brokers that the cluster began with are replaced by new ones.
    Renew,
}

/// An action of the simulated operator, or a fault that occurs only in runs whose brokers join and leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// A new broker starts with an empty disk and `--join`.
    Join,
    /// A broker is drained.
    Drain,
    /// A broker is decommissioned.
    Decommission,
    /// A broker is replaced by another.
    Replace,
    /// The replicas are rebalanced.
    Rebalance,
    /// An operation is cancelled.
    Cancel,
    /// A broker is unregistered. The cluster refuses this while it still needs the broker, for example for a replica.
    Forget,
    /// A disk is wiped, and its broker joins again, with or without its `node.id`.
    Wipe,
    /// A machine is lost with its disk.
    Lose,
    /// A second machine starts on an old copy of a broker's disk.
    Clone,
    /// A new broker with an empty disk asks for the `node.id` of a running broker.
    Usurp,
    /// A broker restarts at a new peer address.
    Readdress,
    /// Some machines are cut off from the others for so long that gossip declares them down.
    Isolate,
    /// A broker is cut off from the others, and decommissioned meanwhile.
    Abandon,
}

/// The options of a run in which brokers join and leave.
#[derive(Debug, Clone)]
pub struct MembershipOptions {
    /// How the cluster begins.
    pub origin: Origin,
    /// With [`Origin::OldRelease`], the feature level of that release. It is below this release's level.
    pub old_level: u16,
    /// The number of brokers that start at the beginning. The other machines are spare.
    pub first: usize,
    /// Whether disks of brokers are destroyed, one at a time.
    pub destroys: bool,
    /// The last change that the operator makes, after the faults.
    pub ending: Ending,
    /// For how long faults are injected while the first brokers form the cluster, in milliseconds.
    pub founding_ms: u64,
    /// Mean time between two actions, in milliseconds.
    pub action_ms: u64,
    /// The actions to draw from. A frequent action is listed several times.
    pub actions: Vec<Action>,
    /// `broker.lost.timeout`: how long a broker must be down before the cluster replaces it. `None` selects the
    /// default, which is longer than any run.
    pub lost_timeout: Option<Duration>,
    /// The percentage of discovery requests and gossip datagrams that are lost while faults are injected.
    pub loss_percent: u64,
    /// Whether `auto.rebalance.enable` is on, and `leader.preferred.racks` names a rack.
    pub levels_itself: bool,
}

impl MembershipOptions {
    /// Whether the operator also returns brokers to the old release.
    ///
    /// That is safe while another broker, which has never run this release, prevents the finalization. From level 1 on
    /// the cluster can lose that broker, so only runs without healing and without destroyed disks have downgrades.
    #[must_use]
    pub const fn has_downgrades(&self) -> bool {
        self.old_level < Feature::Operations.level() || (!self.destroys && self.lost_timeout.is_none())
    }

    /// Whether `action` waits for the finalization, because it could remove the broker that makes downgrades safe.
    /// Without operations, the cluster refuses it anyway.
    #[must_use]
    pub const fn postpones(&self, action: Action) -> bool {
        let removes = matches!(action, Action::Decommission | Action::Replace | Action::Forget);
        removes && self.old_level >= Feature::Operations.level() && self.has_downgrades()
    }
}

impl Options {
    /// Chooses the level from which the cluster is upgraded.
    pub(super) fn choose_old_level(&mut self, seed: u64) {
        if seed >= FIRST_SEED_OF_ALL_LEVELS
            && let Some(own) = self.membership.as_mut().filter(|own| own.origin == Origin::OldRelease)
        {
            own.old_level = old_level_of(seed);
        }
    }

    /// Lets one cluster in five level itself.
    pub(super) fn choose_levelling(&mut self, seed: u64) {
        if let Some(own) = self.membership.as_mut().filter(|own| own.origin != Origin::OldRelease) {
            own.levels_itself = seed >= FIRST_SEED_OF_ALL_LEVELS && seed % 5 == 4;
        }
    }

    /// Makes all topics pairs with a witness, and lets the operator decommission absent brokers. Among three
    /// brokers, their replicas then move to the brokers of the witnesses.
    pub(super) fn abandon_pairs(&mut self, seed: u64) {
        let is_due = seed >= FIRST_SEED_OF_ALL_LEVELS && seed % 2 == 1;
        let is_possible = self.moved_replicas_min() == 1 && !self.faults.is_calm();
        let Some(own) = self.membership.as_mut().filter(|own| own.first == 3 && own.origin != Origin::OldRelease)
        else {
            return;
        };
        if is_due && is_possible {
            own.actions = [&[Action::Abandon; 10][..], &[Action::Cancel, Action::Join]].concat();
            own.action_ms = 300;
            self.cluster.witness_any = true;
            self.cluster.lag_max = Some(Duration::from_millis(100));
            // Other outages would keep the remaining brokers from deciding.
            self.cluster.moves_ms = 0;
            self.faults.outage_ms = 0;
            self.safety_ms = 5_000;
            self.records = 50;
            self.send_gap = 200_000;
            for topic in &mut self.topics {
                topic.replicas = 2;
                topic.min_in_sync = topic.min_in_sync.min(2);
            }
        }
    }

    /// The feature level of the brokers that do not run this release.
    #[must_use]
    pub fn old_level(&self) -> u16 {
        if self.upgrade.is_some() {
            super::RETURN_LEVEL
        } else {
            self.membership.as_ref().map_or(0, |own| own.old_level)
        }
    }

    /// Turns the options of a fixed cluster into those of a changing one.
    pub(super) fn draw_membership(&mut self, rng: &mut SeededRng, kinds: Kinds) {
        let first = self.cluster.brokers;
        let origin = rng.pick(&[Origin::File, Origin::OldRelease, Origin::Alone, Origin::Seeds, Origin::Seeds]);
        let origin = if first == 1 && origin == Origin::Seeds { Origin::Alone } else { origin };
        let is_calm = self.faults.is_calm();
        let corrupts = self.cluster.corrupt_machine.is_some();
        let destroys = first >= 3 && rng.chance(55) && !corrupts && matches!(kinds, Kinds::All | Kinds::Disk);
        let fewest = if destroys || corrupts { 3 } else { 1 };
        let lost_timeout = Duration::from_millis(rng.pick(&[500, 2_000]));
        let mut membership = MembershipOptions {
            origin,
            old_level: 0,
            first,
            destroys,
            ending: match rng.below(100) {
                0..25 if fewest == 1 => Ending::Shrink,
                25..32 if first <= 3 => Ending::Renew,
                _ => Ending::Stay,
            },
            founding_ms: if is_calm { 0 } else { rng.pick(&[0, 300, 1_000, 2_000]) },
            action_ms: rng.pick(&[60, 200, 500]),
            actions: actions(rng, destroys, is_calm),
            lost_timeout: rng.chance(60).then_some(lost_timeout),
            loss_percent: if is_calm { 0 } else { rng.pick(&[0, 5, 30]) },
            levels_itself: false,
        };
        self.cluster.brokers = first + usize::try_from(rng.between(2, 3)).unwrap_or(2);
        self.cluster.witnesses.clear();
        self.cluster.replaced = None;
        self.faults.replace_ms = 0;
        // A single broker creates the topic with one replica, and the cluster raises it as it grows.
        self.cluster.offsets_replicas = if first == 1 { 3 } else { first.min(3) };
        self.cluster.racks = rng.pick(&[0, 0, 2, 3]);
        self.shorten(rng);
        // Gossip declares a broker down after six seconds. The fault phase is normally shorter, so extend it in a few
        // runs.
        if !is_calm && matches!(kinds, Kinds::All | Kinds::Network) && rng.chance(6) {
            self.safety_ms = rng.between(8_000, 11_000);
            self.faults.slow_down();
            membership.action_ms = 500;
            membership.lost_timeout = Some(lost_timeout);
            membership.actions.extend([Action::Isolate; 6]);
        }
        for topic in &mut self.topics {
            topic.replicas = topic.replicas.clamp(fewest, 3).min(first);
            topic.min_in_sync = topic.min_in_sync.min(topic.replicas as u64);
            // Flush every record, and let no flush fail. Otherwise a replica could lose acknowledged records. An
            // election could then need the votes of all data voters, and would wait for the destroyed one for ever
            // (rule R13).
            if destroys {
                topic.flush_messages = 1;
                topic.manual = false;
                self.faults.flush_ms = 0;
            }
        }
        self.membership = Some(membership);
    }

    /// Shortens the timeouts of the metadata log so that they expire within a run. Also reduces the load and the number
    /// of keepalives, so that the run has fewer events.
    fn shorten(&mut self, rng: &mut SeededRng) {
        let millis = |rng: &mut SeededRng, choices: &[u64]| Duration::from_millis(rng.pick(choices));
        let log = &mut self.cluster.log;
        log.acceptors_settle = millis(rng, &[0, 100, 500]);
        log.acceptor_timeout = millis(rng, &[300, 1_000, 300_000]);
        log.admission_timeout = millis(rng, &[1_000, 5_000]);
        log.finalize_after = Some(millis(rng, &[0, 500])).filter(|_| rng.chance(50));
        self.safety_ms = rng.between(800, 3_000);
        self.clients = [1, rng.pick(&[0, 0, 0, 1]), 1, rng.pick(&[0, 0, 1])];
        self.records = rng.between(10, 30);
        self.send_gap = 2_000 * self.safety_ms / self.records;
        // Keepalives between all pairs of brokers make up much of a run's events, so send fewer of them.
        let sessions = &mut self.cluster.sessions;
        sessions.channels = sessions.channels.min(rng.pick(&[1, 1, 1, 2]));
        sessions.session_timeout = millis(rng, &[400, 600, 1_000]);
        sessions.keepalive = sessions.session_timeout / 3;
        self.padding = self.padding.min(400);
        self.cluster.churned_clients &= rng.chance(30);
        self.cluster.moves_ms = if self.cluster.moves_ms > 0 { rng.pick(&[200, 1_000]) } else { 0 };
    }
}

impl FaultOptions {
    /// Makes the faults that restart a process or change the blocked routes eight times rarer.
    fn slow_down(&mut self) {
        let Self { kill_ms, power_ms, stop_ms, blackout_ms, outage_ms, .. } = self;
        [kill_ms, power_ms, stop_ms, blackout_ms, outage_ms].into_iter().for_each(|mean| *mean *= 8);
    }
}

/// The four lowest levels share the seeds evenly. Each higher level takes its share from all lower ones, so that a new
/// level leaves most seeds their runs.
fn old_level_of(seed: u64) -> u16 {
    let takes = |level: &u16| seed % (u64::from(*level) + 1) == u64::from(*level);
    let lowest = u16::try_from(seed % 4).unwrap_or(0);
    (4..FEATURE_LEVEL).rfind(takes).unwrap_or(lowest)
}

/// Draws the actions of a run. Each run omits some, because one action could mask the bugs that another would expose.
fn actions(rng: &mut SeededRng, destroys: bool, is_calm: bool) -> Vec<Action> {
    let weights: [(Action, &[usize]); 12] = [
        (Action::Join, &[1, 2, 4]),
        (Action::Drain, &[0, 1]),
        (Action::Decommission, &[0, 1, 3]),
        (Action::Replace, &[0, 1, 2]),
        (Action::Rebalance, &[0, 1, 2]),
        (Action::Cancel, &[0, 0, 1, 2]),
        (Action::Forget, &[0, 0, 1]),
        (Action::Wipe, if destroys { &[1, 3, 6] } else { &[0] }),
        (Action::Lose, if destroys { &[0, 2, 5] } else { &[0] }),
        (Action::Clone, if is_calm { &[0] } else { &[0, 0, 3] }),
        // `Usurp` expects the cluster to refuse a request for a running broker's id. It runs only without faults,
        // because the cluster may rightly give the id away if a fault makes that broker unreachable.
        (Action::Usurp, if is_calm && !destroys { &[0, 3] } else { &[0] }),
        (Action::Readdress, if is_calm { &[0] } else { &[0, 0, 1] }),
    ];
    weights.into_iter().flat_map(|(action, weights)| std::iter::repeat_n(action, rng.pick(weights))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_seeds_keep_their_levels_and_every_level_has_seeds() {
        let stored = [1_130, 322_052, 1_030_534_193_798, 83_256_086_668, 829_049_772_870, 2_155];
        assert_eq!(stored.map(old_level_of), [2, 0, 2, 0, 2, 3]);
        assert!((0..FEATURE_LEVEL).all(|level| (1_000..1_100).any(|seed| old_level_of(seed) == level)));
    }
}
