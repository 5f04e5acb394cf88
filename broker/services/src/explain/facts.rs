//! The facts from which a partition is explained, and the conclusions that follow from them directly.

use std::collections::BTreeMap;

use millrace_cluster::vitals::Degradation;
use millrace_cluster::{Leader, Liveness};
use millrace_metadata::Assignment;
use millrace_node::api::reports::{ReplicaReport, ReportedVoters};
use millrace_types::BrokerId;

use crate::mirrors::MirrorFacts;
use crate::tiers::PartitionTiers;
use crate::unmovable::Unmovable;

/// The facts that all partitions of a topic share.
#[derive(Debug, Clone)]
pub(super) struct TopicFacts {
    /// The topic's name.
    pub(super) name: String,
    /// `min.insync.replicas`.
    pub(super) min_in_sync: usize,
    /// Whether acks=all waits for every in-sync replica (`ack.policy=isr`).
    pub(super) waits_for_all: bool,
    /// This broker, which builds the explanation.
    pub(super) me: BrokerId,
    /// The facts about this broker and about each broker that hosts one of the partitions.
    pub(super) brokers: BTreeMap<BrokerId, BrokerFacts>,
    /// The kind of each operation in progress, by number.
    pub(super) operations: BTreeMap<u64, &'static str>,
    /// Whether a majority of the acceptors (the brokers that vote on metadata changes) is reachable.
    pub(super) has_acceptors: bool,
}

/// The facts about one broker.
#[derive(Debug, Clone, Default)]
pub(super) struct BrokerFacts {
    /// Whether this broker has a session with the broker that builds the explanation. Also true if it is that broker.
    pub(super) has_session: bool,
    /// Its state according to gossip.
    pub(super) gossip: Option<Liveness>,
    /// The brokers that this broker has no session with; `None` if this broker did not answer the request for its
    /// state.
    pub(super) unreachable: Option<Vec<BrokerId>>,
    /// Whether an operation is removing it.
    pub(super) is_leaving: bool,
    /// Whether its release may be too old to report its state.
    pub(super) is_outdated: bool,
    /// Its verdict, if it is degraded or still drained.
    pub(super) degradation: Option<Degradation>,
}

/// The facts about one partition.
#[derive(Debug, Clone)]
pub(super) struct PartitionFacts {
    /// The partition's number.
    pub(super) number: i32,
    /// The brokers assigned to the partition, and any reassignment in progress.
    pub(super) assignment: Assignment,
    /// The partition's leader, as known to the broker that builds the explanation.
    pub(super) known_leader: Option<Leader>,
    /// The last in-sync replicas known to the broker that builds the explanation, even if the leader is gone.
    pub(super) last_in_sync: Vec<BrokerId>,
    /// The state of each replica, as reported by the broker that hosts it.
    pub(super) reports: BTreeMap<BrokerId, ReplicaReport>,
    /// The voters whose data directory has been replaced since they got their vote.
    pub(super) wiped: Vec<BrokerId>,
    /// The reason why it cannot move off a broker that is down and leaving.
    pub(super) unmovable: Option<Unmovable>,
    /// Where its records are, if the topic is tiered and the leader has answered.
    pub(super) tiers: Option<PartitionTiers>,
    /// Its state, if the topic is adopted.
    pub(super) mirror: Option<MirrorFacts>,
}

impl TopicFacts {
    /// Whether the broker has reported its replicas and sessions.
    pub(super) fn has_reported(&self, id: BrokerId) -> bool {
        self.unreachable_from(id).is_some()
    }

    /// Whether the broker runs and could report its state, but has not.
    pub(super) fn is_silent(&self, id: BrokerId) -> bool {
        !self.has_reported(id) && self.is_running(id) && self.brokers.get(&id).is_some_and(|one| !one.is_outdated)
    }

    /// Returns the verdict of a running broker whose symptom lasts.
    pub(super) fn degradation(&self, id: BrokerId) -> Option<Degradation> {
        self.brokers.get(&id)?.degradation.filter(|verdict| !verdict.is_over && self.is_running(id))
    }

    fn unreachable_from(&self, id: BrokerId) -> Option<&[BrokerId]> {
        self.brokers.get(&id)?.unreachable.as_deref()
    }

    /// Whether broker `id` is known to run: it has answered, or another broker has a session with it. Gossip is not
    /// used, since it still lists a broker as alive for some seconds after it stops.
    pub(super) fn is_running(&self, id: BrokerId) -> bool {
        let reaches = |broker: &BrokerFacts| broker.unreachable.as_ref().is_some_and(|list| !list.contains(&id));
        self.brokers.get(&id).is_some_and(|broker| broker.has_session) || self.brokers.values().any(reaches)
    }

    /// Whether two running brokers have no session with each other (membership G8).
    pub(super) fn is_cut(&self, one: BrokerId, other: BrokerId) -> bool {
        let misses = |from, to| self.unreachable_from(from).is_some_and(|list| list.contains(&to));
        self.is_running(one) && self.is_running(other) && (misses(one, other) || misses(other, one))
    }
}

impl PartitionFacts {
    /// Returns the known leader with the highest epoch. If a broker has reported its own state, only that report
    /// counts: other brokers' claims that it leads are ignored.
    pub(super) fn leader(&self, topic: &TopicFacts) -> Option<Leader> {
        let named = self.reports.iter().filter_map(|(id, report)| {
            let broker = report.leader?;
            let in_sync = if broker == *id { &report.in_sync } else { &self.last_in_sync };
            let is_credible = broker == *id || (topic.is_running(broker) && !topic.has_reported(broker));
            let in_sync = if in_sync.contains(&broker) { in_sync.as_slice().into() } else { [broker].into() };
            is_credible.then_some(Leader { broker, epoch: report.epoch, in_sync })
        });
        let known = self.known_leader.clone().filter(|leader| !topic.has_reported(leader.broker));
        named.chain(known).max_by_key(|leader| leader.epoch)
    }

    /// The voters that the replicas know, or those of the assignment if none has reported any.
    pub(super) fn voters(&self) -> Vec<BrokerId> {
        match reported_voters(&self.reports) {
            Some(reported) => reported.keys.iter().map(|(broker, _)| *broker).collect(),
            None => self.assignment.hosts().collect(),
        }
    }

    /// Whether the broker has a new data directory, and no record in it.
    pub(super) fn is_emptied(&self, id: BrokerId) -> bool {
        self.wiped.contains(&id) && self.reports.get(&id).is_some_and(|report| report.log_end == 0)
    }

    /// The number of voters that elect a leader and commit a record.
    pub(super) fn majority(&self) -> usize {
        self.voters().len() / 2 + 1
    }

    /// Returns how many records `follower` is behind `leader`, or `None` if that is unknown.
    ///
    /// If the follower has not reported, only the leader's figure is known: the maximum lag among all its followers. If
    /// all other replicas report a smaller lag, that maximum must be this follower's lag, and is returned.
    pub(super) fn lag(&self, leader: BrokerId, follower: BrokerId) -> Option<u64> {
        let led = self.reports.get(&leader)?;
        let behind = |report: &ReplicaReport| u64::try_from(led.log_end.saturating_sub(report.log_end)).unwrap_or(0);
        if let Some(report) = self.reports.get(&follower) {
            return Some(behind(report));
        }
        let is_ahead = |id: &BrokerId| self.reports.get(id).is_some_and(|report| behind(report) < led.max_lag);
        let replicas = &self.assignment.replicas;
        let is_slowest = replicas.contains(&follower) && replicas.iter().filter(|id| **id != follower).all(is_ahead);
        is_slowest.then_some(led.max_lag)
    }
}

/// The voters of the newest configuration in `reports`.
pub(super) fn reported_voters(reports: &BTreeMap<BrokerId, ReplicaReport>) -> Option<&ReportedVoters> {
    let all = reports.values().filter_map(|report| report.voters.as_ref());
    all.max_by_key(|voters| (voters.generation, voters.epoch, voters.version))
}
