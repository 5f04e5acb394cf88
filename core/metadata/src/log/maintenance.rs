//! The maintenance commands that the log submits by itself (membership U4, J12, J8, J15, J17).
//!
//! They finalize an upgrade, change the acceptors, open a new cluster to clients, give the internal topics more
//! replicas, add witnesses, and forget brokers that were given an id but never registered.
//!
//! Each command is checked again when it is planned, so two brokers that submit the same one do no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, Instant};

use crate::acceptor_choice::{Health, choose};
use crate::command::Command;
use crate::identity::Acceptor;
use crate::image::Image;
use crate::late_witness::late_witnesses;
use crate::membership::{Feature, Founder, MembershipCommand};
use crate::plan::outdated_brokers;
use crate::redundancy::{ShortTopic, short_topics};

use super::core::Log;
use super::request::{Origin, Request};

/// The time between two attempts to raise one internal topic. An attempt has no effect if a broker of an earlier release
/// plans it, or one that reaches fewer brokers.
const RAISE_INTERVAL: Duration = Duration::from_secs(1);

/// How long the new replicas of an internal topic wait for an unreachable rack, so that a restart does not place them.
const RACK_WAIT: Duration = Duration::from_secs(30);

impl Log {
    /// Queues the next command that is due.
    pub(super) fn keep_up(&mut self) {
        self.maintenance.due = None;
        if self.maintenance.is_submitted || !self.is_registered() || self.queue.len() >= self.settings.max_queued {
            return;
        }
        let duty = if self.durable.membership().supports(Feature::DynamicMembership) { self.next_duty() } else { None };
        let policy = if self.durable.membership().supports(Feature::SharedDefaults) { self.policy() } else { None };
        let finalizing = if self.durable.has_upgrade_to_finalize() { self.finalizing() } else { None };
        let commands = [duty, policy, finalizing].into_iter().flatten();
        let Some((at, command)) = commands.min_by_key(|(at, _)| *at) else { return };
        let at = self.maintenance.paused_until.map_or(at, |until| at.max(until));
        if at > self.now {
            self.maintenance.due = Some(at);
            return;
        }
        self.maintenance.is_submitted = true;
        if let Command::EnsureInternalTopic { name } = &command {
            self.maintenance.raised.insert(name.clone(), self.now);
        }
        if matches!(command, Command::Membership(MembershipCommand::AddWitnesses)) {
            self.maintenance.witnessed = Some(self.now);
        }
        let deadline = self.now.after(self.pace.commit_timeout(&self.settings));
        self.queue.push_back(Request { origin: Origin::Maintenance, commands: vec![command], deadline });
    }

    /// Registers this broker again if an older release has dropped its policy during the upgrade.
    fn policy(&self) -> Option<(Instant, Command)> {
        let known = self.durable.broker(self.registration.id)?;
        let differs = *known != self.registration && known.without_move() != self.registration.without_move();
        differs.then(|| (self.now, Command::RegisterBroker(self.registration.clone())))
    }

    /// Returns the command that finalizes the upgrade, and when to submit it.
    ///
    /// Once all brokers are upgraded, the log waits for `finalize_after`. That wait is tracked only in memory, so it
    /// starts over when this broker restarts.
    fn finalizing(&mut self) -> Option<(Instant, Command)> {
        let all_registered = self.sessions.brokers().all(|id| self.durable.broker(id).is_some());
        if !all_registered || !outdated_brokers(&self.durable).is_empty() {
            self.maintenance.upgraded = None;
            return None;
        }
        let since = *self.maintenance.upgraded.get_or_insert(self.now);
        // A cluster in which no earlier release has run never needs a downgrade.
        let delay = if self.durable.founding_level >= self.durable.local().release_level {
            Some(Duration::ZERO)
        } else {
            self.settings.finalize_after
        };
        Some((since.after(delay?), Command::Membership(MembershipCommand::Finalize)))
    }

    /// Returns the maintenance command that is due first, and its due time.
    ///
    /// Only the reachable broker with the lowest id submits these commands; the others get `None`. A degraded one does
    /// not keep the next from them.
    fn next_duty(&mut self) -> Option<(Instant, Command)> {
        let health = self.health();
        let acceptors = self.acceptor_change(&health);
        let admission = self.stale_admission();
        let is_lowest =
            !health.current.iter().any(|id| *id < self.me.broker && !self.maintenance.degraded.contains(id));
        let witnessing = if is_lowest { self.witnessing(&health) } else { None };
        let duties = [acceptors, admission, self.opening(&health), self.raising(&health), witnessing];
        if is_lowest { duties.into_iter().flatten().min_by_key(|(at, _)| *at) } else { None }
    }

    fn health(&mut self) -> Health {
        let image = &self.durable;
        let is_current = |id: &BrokerId| {
            let directory = image.broker(*id).map(|broker| broker.directory);
            let session = self.sessions.get(*id).filter(|session| Some(session.peer.directory) == directory);
            session.is_some_and(|session| session.has_caught_up())
        };
        let current: BTreeSet<BrokerId> = self.sessions.brokers().filter(is_current).chain([self.me.broker]).collect();
        let unreachable = image.acceptors().iter().map(|acceptor| acceptor.broker).filter(|id| !current.contains(id));
        keep_since(&mut self.maintenance.unreachable, unreachable, self.now);
        let present = image.data_brokers().filter(|broker| current.contains(&broker.id));
        let racks: BTreeSet<_> = present.filter_map(|broker| broker.rack.as_deref()).collect();
        let lacks_rack = image.data_brokers().filter_map(|one| one.rack.as_deref()).any(|rack| !racks.contains(rack));
        self.maintenance.rack_missing = lacks_rack.then(|| self.maintenance.rack_missing.unwrap_or(self.now));
        let is_dead = |since: &Instant| since.after(self.settings.acceptor_timeout) <= self.now;
        let dead = self.maintenance.unreachable.iter().filter(|(_, since)| is_dead(since)).map(|(id, _)| *id).collect();
        let listed = self.members.brokers().keys();
        let awaited =
            listed.filter(|id| image.broker(**id).is_none() && !image.membership().has_removed_id(**id)).count();
        Health { current, dead, awaited: awaited.max(awaited_founders(image)) }
    }

    /// Returns the command that replaces the acceptors, and when to submit it.
    ///
    /// The desired set must stay the same for a while, so that brokers which join together cause only one change. A
    /// cluster skips this wait if it does not serve clients yet, or depends on a single acceptor.
    fn acceptor_change(&mut self, health: &Health) -> Option<(Instant, Command)> {
        let is_other = |acceptors: &Vec<Acceptor>| {
            acceptors.len() != self.durable.acceptors().len()
                || acceptors.iter().any(|acceptor| !self.durable.acceptors().contains(acceptor))
        };
        let wanted = choose(&self.durable, health).filter(is_other).filter(|wanted| can_decide(wanted, health));
        let Some(acceptors) = wanted else {
            self.maintenance.wanted = None;
            return None;
        };
        let known = self.maintenance.wanted.take().filter(|(known, _)| *known == acceptors);
        let since = known.map_or(self.now, |(_, since)| since);
        self.maintenance.wanted = Some((acceptors.clone(), since));
        let is_urgent =
            !self.durable.membership().is_open() || (self.durable.acceptors().len() == 1 && acceptors.len() > 1);
        let delay = if is_urgent { Duration::ZERO } else { self.settings.acceptors_settle };
        Some((since.after(delay), Command::SetAcceptors { acceptors }))
    }

    /// Returns the command that gives an internal topic the replicas that it lacks, once enough brokers are reachable.
    #[mutation(KeepInternalReplicas => None)]
    fn raising(&self, health: &Health) -> Option<(Instant, Command)> {
        let image = &self.durable;
        let holders = image.data_brokers().filter(|broker| health.current.contains(&broker.id)).count();
        let is_due = |short: &ShortTopic| {
            holders >= short.aim && image.topic(short.name).is_some_and(|topic| short.has_due(image, topic))
        };
        let due = short_topics(image).into_iter().filter(is_due).map(|ShortTopic { name, .. }| {
            (self.maintenance.raised.get(name).map_or(self.now, |last| last.after(RAISE_INTERVAL)), name)
        });
        let earliest = self.maintenance.rack_missing.map_or(Instant::ZERO, |since| since.after(RACK_WAIT));
        due.min().map(|(at, name)| (at.max(earliest), Command::EnsureInternalTopic { name: name.to_owned() }))
    }

    /// Returns the command that adds missing witnesses. The search reads all partitions, so its result is kept.
    fn witnessing(&mut self, health: &Health) -> Option<(Instant, Command)> {
        let image = &self.durable;
        let state = &mut self.maintenance;
        if state.searched.as_ref().is_none_or(|(epoch, current)| *epoch != image.epoch() || *current != health.current)
        {
            state.searched = Some((image.epoch(), health.current.clone()));
            state.lacks_witness = !late_witnesses(image, |id| health.current.contains(&id)).is_empty();
        }
        let waits =
            [state.witnessed.map(|at| at.after(RAISE_INTERVAL)), state.rack_missing.map(|at| at.after(RACK_WAIT))];
        let at = waits.into_iter().flatten().fold(self.now, Ord::max);
        state.lacks_witness.then_some((at, Command::Membership(MembershipCommand::AddWitnesses)))
    }

    fn stale_admission(&mut self) -> Option<(Instant, Command)> {
        let admitted = &self.durable.membership().admitted;
        keep_since(&mut self.maintenance.admitted, admitted.keys().copied(), self.now);
        let (id, since) = self.maintenance.admitted.iter().min_by_key(|(_, since)| **since)?;
        let command = MembershipCommand::ForgetAdmission(*id, admitted.get(id)?.directory);
        Some((since.after(self.settings.admission_timeout), Command::Membership(command)))
    }

    /// Returns the command that opens a new cluster to clients. It is due once a majority of the founding brokers has
    /// joined, and the cluster has as many acceptors as suit all of them.
    fn opening(&self, health: &Health) -> Option<(Instant, Command)> {
        let founders = self.durable.membership().founders.as_ref()?;
        let has_acceptors =
            choose(&self.durable, health).is_some_and(|all| all.len() == self.durable.acceptors().len());
        let may_open = has_acceptors && self.has_majority_of(founders, health);
        may_open.then_some((self.now, Command::Membership(MembershipCommand::Open)))
    }

    /// Whether a majority of the founding brokers has registered and is reachable.
    ///
    /// It is not enough that a broker was given an id. The answer with the id may have been lost, and that broker may
    /// then found another cluster (membership J8).
    #[mutation(OpenWithoutMajority => true)]
    fn has_majority_of(&self, founders: &[Founder], health: &Health) -> bool {
        let joined = health.current.iter().filter_map(|id| self.durable.broker(*id)).filter(|broker| {
            let is_it = |one: &Founder| one.directory == broker.directory || Some(&one.peer) == broker.peer.as_ref();
            founders.iter().any(is_it)
        });
        joined.count() > founders.len() / 2
    }
}

/// The number of founders that a new cluster still expects. They count for the number of acceptors. Otherwise two of
/// three founders would open the cluster with one acceptor, and lose it with that broker (membership J8).
#[mutation(OpenWithFewAcceptors => 0)]
fn awaited_founders(image: &Image) -> usize {
    image.membership().founders.as_ref().map_or(0, |founders| founders.len().saturating_sub(image.brokers().len()))
}

/// Whether a majority of `acceptors` is reachable and caught up, and so could decide the next entry now (membership
/// J12).
#[mutation(AcceptorsUnheard => true)]
fn can_decide(acceptors: &[Acceptor], health: &Health) -> bool {
    acceptors.iter().filter(|acceptor| health.current.contains(&acceptor.broker)).count() > acceptors.len() / 2
}

/// Updates the map `since` so that its keys are exactly `brokers`. A broker that was already in the map keeps its time,
/// and a new one gets `now`.
fn keep_since(since: &mut BTreeMap<BrokerId, Instant>, brokers: impl Iterator<Item = BrokerId>, now: Instant) {
    *since = brokers.map(|id| (id, since.get(&id).copied().unwrap_or(now))).collect();
}
