//! Answers whether a broker may stop now. Drains, `millrace cluster wait`, the console and the Helm chart all ask here.
//!
//! A broker must stay if its stop would end the writes to a partition, or the changes of the metadata, that a whole
//! cluster would keep up without it. An outage that no waiting avoids, as of a partition with one replica, is only named.
//!
//! A broker that still runs with expired or unusable certificate files might fail to start with them. So these causes
//! decide whether it may stop:
//!
//! - `certificate-expires`: it may, with a warning.
//! - `certificate-expired`: it may, with a warning. If the files are those of `peer`, no broker may stop.
//! - `certificate-unusable`: it may not, unless the files are those of `adoption`.
//! - `jwks-failing`: it may, with a warning, unless the keys come from a file.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_cluster::Directory;
use millrace_cluster::concern::Restart;
use millrace_cluster::vitals::Symptom;
use millrace_host::Pool;
use millrace_metadata::membership::{Feature, OperationKind};
use millrace_metadata::{Assignment, Image, Topic, awaits_witness};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{BrokerId, ErrorCode, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::causes::{Cause, Status, of_concern, partitions};
use super::report::Fault;
use super::survey::{AffectedPartitions, Brokers, Problem, survey, survey_within};
use crate::caller::Caller;
use crate::error::{Reply, ServiceError, StatusCode};

/// How long a drain waits for an obstacle to pass, such as an election or the start of the previous broker of a roll.
const TIMEOUT: Duration = Duration::from_secs(8);
const INTERVAL: Duration = Duration::from_millis(250);

/// The effects that the stop of a broker would have now.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct StopVerdict {
    /// Whether there is no obstacle.
    pub may_stop: bool,
    /// The outages that waiting or a repair avoids, of the kinds `stop-ends-writes` and `stop-ends-majority`. Also the
    /// causes of the health for which the broker would not come back, such as `certificate-expired`.
    pub obstacles: Vec<Cause>,
    /// The outages that each stop of the broker causes, of the kind `stop-interrupts`. Also its other problems with
    /// certificates and keys.
    pub interruptions: Vec<Cause>,
}

/// The effect of a stop on one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    Avoidable,
    Unavoidable,
}

/// The effects of one broker's stop.
#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) partitions: BTreeMap<Effect, AffectedPartitions>,
    ends_majority: bool,
    /// The brokers that cannot be counted on meanwhile, with the reason.
    absent: BTreeMap<BrokerId, String>,
}

/// Judges the stop of `broker`, or of each broker in turn.
pub fn may_stop(caller: &Caller, broker: Option<i32>) -> Reply<'_, StopVerdict> {
    Box::pin(async move {
        let directory = caller.node.directory.clone();
        if let Some(id) = broker.filter(|id| directory.image().broker(BrokerId(*id)).is_none()) {
            return Err(ServiceError::missing(ErrorCode::BrokerIdNotRegistered, format!("there is no broker {id}")));
        }
        // A broker may have hung since the last survey.
        let survey = survey_within(caller, Duration::ZERO).await?;
        let mut verdict = of_concerns(&survey.brokers, broker.map(BrokerId));
        let judge = move || {
            let image = directory.image();
            let brokers = &survey.brokers;
            let asked = image.brokers().keys().filter(|id| broker.is_none_or(|broker| broker == id.0));
            let running = asked.filter(|id| !brokers.down.contains(id));
            running.map(|id| (*id, Effects::of(&directory, brokers, *id))).collect::<Vec<_>>()
        };
        for (id, effects) in caller.host.work(Pool::Blocking, judge).await? {
            effects.word(id, &|topic| caller.may(Operation::Describe, ResourceType::Topic, topic), &mut verdict);
        }
        Ok(StopVerdict { may_stop: verdict.obstacles.is_empty(), ..verdict })
    })
}

/// Judges whether `stopping`, or else each broker, would come back. Open connections outlast their certificates, and a
/// running broker its files, so only the restart would show these faults.
pub(super) fn of_concerns(brokers: &Brokers, stopping: Option<BrokerId>) -> StopVerdict {
    let mut obstacles = Vec::new();
    let mut interruptions = Vec::new();
    let has_sessions = brokers.reports.len() > 1 && stopping.is_none_or(|id| !brokers.down.contains(&id));
    for (id, concern) in brokers.concerns().filter(|(_, concern)| concern.restart != Restart::Unaffected) {
        let cause = of_concern(id, concern, &|_| false);
        let is_own = stopping.is_none_or(|it| it == id);
        let effect = match concern.restart {
            Restart::LosesPeers if has_sessions => "A broker that stops may not get its sessions back",
            Restart::Fails if is_own => "The broker would not start again",
            _ => {
                interruptions.extend(is_own.then_some(cause));
                continue;
            }
        };
        obstacles.push(Cause { status: Status::Unavailable, summary: format!("{}. {effect}", cause.summary), ..cause });
    }
    StopVerdict { may_stop: obstacles.is_empty(), obstacles, interruptions }
}

/// Refuses the drain of a broker that may not stop. Other refusals, as for an unknown broker, are the metadata log's.
pub fn admit_drain(caller: &Caller, broker: BrokerId) -> Reply<'_, ()> {
    Box::pin(async move {
        let deadline = caller.host.instant().after(TIMEOUT);
        loop {
            let survey = survey(caller).await?;
            if caller.node.directory.image().broker(broker).is_none()
                || survey.problems.contains_key(&Problem::NoMajority)
            {
                return Ok(());
            }
            let obstacles = may_stop(caller, Some(broker.0)).await?.obstacles;
            let Some(first) = obstacles.first() else { return Ok(()) };
            // A broker that is down does not return within seconds.
            if caller.host.instant() >= deadline || !survey.brokers.down.is_empty() {
                let text = format!("{}. {} To drain it all the same, add --force.", first.summary, first.advice);
                return Err(ServiceError::new(StatusCode::CONFLICT, "BROKER_MAY_NOT_STOP", text));
            }
            caller.host.sleep(INTERVAL).await;
        }
    })
}

/// Returns the brokers that cannot be counted on while `stopping` is away.
fn absent(image: &Image, brokers: &Brokers, stopping: BrokerId) -> BTreeMap<BrokerId, String> {
    let is_other = |id: &BrokerId| *id != stopping && !brokers.down.contains(id);
    let why = |id: BrokerId, sends_reports: bool| {
        let report = brokers.reports.get(&id);
        // Of two brokers without a session, only one counts.
        let cut =
            report.and_then(|report| report.unreachable.iter().copied().filter(is_other).find(|other| *other < id));
        let is_drained =
            image.membership().operation_of(id).is_some_and(|it| it.kind == OperationKind::Drain { broker: id });
        match report {
            _ if brokers.down.contains(&id) => Some("is down".to_owned()),
            _ if is_drained => Some("is drained, and so about to stop".to_owned()),
            None => sends_reports.then(|| "does not answer".to_owned()),
            Some(report) if report.not_ready.is_some() => Some("is not ready".to_owned()),
            Some(_) => cut.map(|other| format!("has no session with broker {other}")),
        }
    };
    let others = image.brokers().values().filter(|broker| broker.id != stopping);
    others.filter_map(|broker| Some((broker.id, why(broker.id, broker.supports(Feature::HealthReports))?))).collect()
}

/// Judges the stop of `stopping` for one partition. `able` has the voters that would vote and acknowledge without it.
fn effect(
    image: &Image,
    topic: &Topic,
    known: &Assignment,
    voters: &BTreeSet<BrokerId>,
    able: &[BrokerId],
    stopping: BrokerId,
) -> Option<Effect> {
    let wanted = usize::try_from(topic.settings.min_insync_replicas).unwrap_or(1);
    // The setting is capped at the number of replicas, as in Kafka.
    let suffices = |rest: &[BrokerId], coming: usize, voters: usize, replicas: usize| {
        let copies = rest.iter().filter(|id| known.has_replica(**id)).count();
        2 * (rest.len() + coming) > voters + coming && copies >= wanted.min(replicas)
    };
    let replicas = known.replicas.len().min(known.target_replicas().len());
    if !voters.contains(&stopping) || suffices(able, 0, voters.len(), replicas) {
        return None;
    }
    let whole: Vec<BrokerId> = known.target_hosts().filter(|id| *id != stopping).collect();
    let coming = usize::from(awaits_witness(image, known));
    let is_avoidable = suffices(&whole, coming, known.target_hosts().count(), known.target_replicas().len());
    Some(if is_avoidable { Effect::Avoidable } else { Effect::Unavoidable })
}

/// Whether a degraded link of `leader` explains why `follower` is out of sync.
fn starves(brokers: &Brokers, leader: BrokerId, follower: BrokerId) -> bool {
    brokers.degraded.iter().filter(|one| one.broker == leader && !one.is_over).any(|one| match one.symptom {
        Symptom::SlowLink(peer, _) | Symptom::CutLink(peer) => peer == follower,
        symptom => matches!(symptom, Symptom::SlowLinks(_)),
    })
}

impl Effects {
    pub(super) fn of(directory: &Directory, brokers: &Brokers, stopping: BrokerId) -> Self {
        let image = directory.image();
        let mut effects = Self { absent: absent(&image, brokers, stopping), ..Self::default() };
        let acceptors: Vec<BrokerId> = image.acceptors().iter().map(|acceptor| acceptor.broker).collect();
        let left = acceptors.iter().filter(|id| **id != stopping && !effects.absent.contains_key(id)).count();
        effects.ends_majority = acceptors.len() > 2 && acceptors.contains(&stopping) && 2 * left <= acceptors.len();
        for topic in image.topics() {
            for (number, known) in
                (0..).zip(&topic.partitions).filter(|(_, known)| known.involved().any(|id| id == stopping))
            {
                let at = TopicPartition::new(topic.id, number);
                let fault = |id: &BrokerId| brokers.reports.get(id).and_then(|report| report.fault(at));
                // A failed replica serves nothing, and only a restart mends it.
                if fault(&stopping) == Some(Fault::Failed) {
                    continue;
                }
                let leader = brokers.leader(directory, at);
                // A follower that this broker starves catches up under the next leader, so waiting is no remedy. With
                // a witness, though, this broker may have the only copy of committed records.
                let is_replaceable = known.witness.is_none() && leader.as_ref().is_some_and(|it| it.broker == stopping);
                let in_sync = leader.map(|leader| leader.in_sync.to_vec()).unwrap_or_default();
                let voters: BTreeSet<BrokerId> = known.hosts().chain(in_sync.iter().copied()).collect();
                // A witness that a move replaces may have lost its vote already.
                let witness = known.witness.filter(|id| known.target_witness() == Some(*id));
                let is_able = |id: &BrokerId| {
                    let is_there = *id != stopping && !effects.absent.contains_key(id);
                    let takes_records = fault(id).is_none_or(|fault| fault == Fault::Corrupt);
                    let is_starved = is_replaceable && starves(brokers, stopping, *id);
                    is_there && takes_records && (in_sync.contains(id) || is_starved || witness == Some(*id))
                };
                let able: Vec<BrokerId> = voters.iter().copied().filter(is_able).collect();
                if let Some(effect) = effect(&image, topic, known, &voters, &able, stopping) {
                    effects.partitions.entry(effect).or_default().add(topic);
                }
            }
        }
        effects
    }

    fn word(&self, id: BrokerId, is_visible: &dyn Fn(&str) -> bool, verdict: &mut StopVerdict) {
        let absent: Vec<String> = self.absent.iter().map(|(other, why)| format!("broker {other} {why}")).collect();
        let why = if absent.is_empty() {
            "other replicas are not in sync, or a witness is missing".to_owned()
        } else {
            absent.join(", and ")
        };
        let wait = format!(
            "`millrace cluster status` names the remedy, and `millrace cluster wait --may-stop {id}` waits for it."
        );
        let cause = |kind: &str, summary, advice: &str, topics| Cause {
            status: Status::Unavailable,
            kind: kind.to_owned(),
            summary,
            advice: advice.to_owned(),
            broker: Some(id.0),
            topics,
        };
        for (effect, affected) in &self.partitions {
            let they = partitions(affected.partitions, "takes", "take");
            let topics = affected.names(is_visible);
            if *effect == Effect::Avoidable {
                let summary = format!("Broker {id} may not stop now: {they} no writes without it, since {why}");
                verdict.obstacles.push(cause("stop-ends-writes", summary, &wait, topics));
            } else {
                let advice = "Three replicas, with min.insync.replicas of at most 2, outlast the stop of a broker. So \
                              do two with min.insync.replicas=1, but only with a witness on a third broker.";
                let summary = format!("While broker {id} is stopped, {they} no writes");
                verdict.interruptions.push(cause("stop-interrupts", summary, advice, topics));
            }
        }
        if self.ends_majority {
            let summary =
                format!("Broker {id} may not stop now: the acceptors have no majority without it, since {why}");
            verdict.obstacles.push(cause("stop-ends-majority", summary, &wait, Vec::new()));
        }
    }
}
