//! Explains a partition that has a leader.

use millrace_cluster::Leader;
use millrace_node::api::reports::DiskFault;
use millrace_types::BrokerId;

use super::findings::{Findings, Health, brokers, records};
use crate::degraded::slows;

/// An in-sync follower counts as slow if it is at least this many records behind. A smaller lag is normal under heavy
/// load.
const SLOW_LAG: u64 = 10_000;

/// Writes the findings. A healthy partition keeps only its summary.
pub(super) fn explain(findings: &mut Findings<'_>, leader: &Leader) {
    let assignment = &findings.partition.assignment;
    let id = leader.broker;
    let in_sync = &leader.in_sync;
    let verb = if in_sync.len() == 1 { "is" } else { "are" };
    findings.written.leader = Some(id.0);
    findings.written.summary = format!("Broker {id} leads, and {} {verb} in sync.", brokers(in_sync));
    findings.say(format!("Broker {id} leads in epoch {}, and {} {verb} in sync.", leader.epoch, brokers(in_sync)));
    findings.name_voters();
    findings.name_degraded();
    check_leader(findings, id);
    let followers = assignment.replicas.iter().filter(|follower| **follower != id);
    followers.for_each(|follower| check_follower(findings, leader, *follower));
    if let Some(awaited) = assignment.witness.and_then(|witness| check_contact(findings, id, witness)) {
        findings.wait(Health::UnderReplicated, &awaited);
    }
    for newcomer in assignment.adding().into_iter().filter(|newcomer| !in_sync.contains(newcomer)) {
        let awaited = catch_up(findings, id, newcomer, "is getting a replica");
        findings.wait(Health::Moving, &awaited);
    }
    check_brokers(findings, leader);
    findings.name_move();
    check_min_in_sync(findings, in_sync.len());
    if findings.written.health == Health::Healthy {
        findings.written.findings.clear();
        findings.written.advice.clear();
    }
}

fn check_leader(findings: &mut Findings<'_>, leader: BrokerId) {
    let me = findings.topic.me;
    if findings.topic.is_cut(me, leader) {
        let awaited = findings.name_cut(me, leader);
        findings.say(format!("Clients that ask broker {me} for the leader get none; other brokers may serve them."));
        findings.wait(Health::Unavailable, &awaited);
    }
    if let Some(pool) = findings.partition.reports.get(&leader).and_then(|report| report.full_pool.clone()) {
        findings.say(format!("Broker {leader} refuses writes that need room in its pool `{pool}`."));
        findings.advise("Let the topic's owner use less of that pool, or ask the operator to enlarge it.".to_owned());
        findings.wait(Health::Unwritable, &format!("room in the pool `{pool}` of broker {leader}"));
    }
    if let Some(text) = findings.partition.reports.get(&leader).and_then(|report| report.full_queue.clone()) {
        findings.say(text);
        findings.wait(Health::Unwritable, "the workers of a full queue (queue.max.bytes)");
    }
    if findings.partition.reports.get(&leader).is_some_and(|report| report.has_too_many_keys) {
        findings.say(format!("Broker {leader} refuses all writes, since the keys exceed the topic's limit."));
        findings
            .advise("Raise it: `millrace topic alter TOPIC --config conditional.append.max.bytes=SIZE`.".to_owned());
        findings.wait(Health::Unwritable, "more memory for its keys (conditional.append.max.bytes)");
    }
    if let Some(awaited) = findings.name_faults(leader) {
        let has = |fault| findings.partition.reports.get(&leader).is_some_and(|report| report.faults.contains(&fault));
        let health = match (has(DiskFault::Full) || has(DiskFault::Failed), has(DiskFault::Corrupt)) {
            (true, _) => Health::Unwritable,
            (false, true) => Health::UnderReplicated,
            (false, false) => Health::Slow,
        };
        findings.wait(health, &awaited);
    }
}

/// A partition is not healthy while a degraded broker delays it, or while the state of a voter is unknown.
fn check_brokers(findings: &mut Findings<'_>, leader: &Leader) {
    let topic = findings.topic;
    let partition = findings.partition;
    let verdicts = partition.assignment.involved().filter_map(|id| topic.degradation(id));
    for verdict in verdicts.filter(|one| slows(one, leader, topic.waits_for_all, topic.min_in_sync)) {
        findings.wait(Health::Slow, &format!("broker {}, which is degraded: {}", verdict.broker, verdict.symptom));
    }
    for id in partition.assignment.hosts().filter(|id| topic.is_silent(*id)) {
        findings.say(format!("Broker {id} runs, but has not reported its state."));
        findings.advise(format!("If that lasts, check the load, the disk and the network of broker {id}."));
        findings.wait(Health::Slow, &format!("broker {id} to answer"));
    }
}

fn check_follower(findings: &mut Findings<'_>, leader: &Leader, follower: BrokerId) {
    if !leader.in_sync.contains(&follower) {
        let awaited = catch_up(findings, leader.broker, follower, "is out of sync");
        let needed = findings.topic.min_in_sync.max(findings.partition.majority());
        if findings.topic.degradation(follower).is_some() && leader.in_sync.len() >= needed {
            findings.say(format!("Writes do not wait for broker {follower} while it is out of sync."));
        }
        return findings.wait(Health::UnderReplicated, &awaited);
    }
    let report = findings.partition.reports.get(&follower);
    // The leader and the follower report their log ends at different moments, which can exaggerate the lag. So cap it
    // at the maximum lag that the leader itself has measured.
    let confirmed = findings.partition.reports.get(&leader.broker).map_or(0, |report| report.max_lag);
    let lag = findings.partition.lag(leader.broker, follower).unwrap_or(0).min(confirmed);
    if let Some(awaited) = check_contact(findings, leader.broker, follower) {
        findings.wait(Health::UnderReplicated, &awaited);
    } else if let Some(awaited) = findings.name_faults(follower) {
        let is_slow = report.is_some_and(|report| report.faults.iter().all(|fault| *fault == DiskFault::Hung));
        findings.wait(if is_slow { Health::Slow } else { Health::UnderReplicated }, &awaited);
        if report.is_some_and(|report| report.faults.iter().all(|fault| *fault == DiskFault::Corrupt)) {
            return;
        }
    } else if lag >= SLOW_LAG && findings.topic.waits_for_all {
        findings.say(format!("Broker {follower} is {} behind.", records(lag)));
        findings.advise(format!("Check the load on the disk and the network of broker {follower}."));
        findings.wait(Health::Slow, &format!("broker {follower} to catch up"));
    } else {
        return;
    }
    if findings.topic.waits_for_all {
        findings.say(format!("Writes with acks=all wait for broker {follower} for as long as it counts as in sync."));
    }
}

/// Adds findings about a replica that is not in sync. `state` completes "Broker N ...". Returns a phrase for the
/// summary, which completes "It waits for ...".
fn catch_up(findings: &mut Findings<'_>, leader: BrokerId, follower: BrokerId, state: &str) -> String {
    let lag = findings.partition.lag(leader, follower).map(|lag| format!(": it is {} behind", records(lag)));
    findings.say(format!("Broker {follower} {state}{}.", lag.unwrap_or_default()));
    let obstacle = check_contact(findings, leader, follower).or_else(|| findings.name_faults(follower));
    let need = if findings.topic.degradation(follower).is_some() { "recover" } else { "catch up" };
    obstacle.unwrap_or_else(|| format!("broker {follower} to {need}"))
}

/// Returns `None` if the leader reaches broker `id`. Otherwise adds findings about the cause, and returns a phrase for
/// the summary, which completes "It waits for ...".
fn check_contact(findings: &mut Findings<'_>, leader: BrokerId, id: BrokerId) -> Option<String> {
    if findings.topic.is_running(id) {
        return findings.topic.is_cut(leader, id).then(|| findings.name_cut(leader, id));
    }
    findings.name_absent(id);
    if findings.topic.brokers.get(&id).is_some_and(|broker| broker.is_leaving) {
        findings.advise(format!("An operation is removing broker {id}; `millrace cluster status` shows its progress."));
        return Some(format!("another broker to take the place of broker {id}"));
    }
    findings.advise(format!(
        "Start broker {id}. If it is lost for good, `millrace cluster replace {id} NEW` gives its partitions to a new \
         broker. With enough other brokers, `millrace cluster decommission {id}` gives them to those."
    ));
    Some(format!("broker {id} to return"))
}

fn check_min_in_sync(findings: &mut Findings<'_>, in_sync: usize) {
    let assignment = &findings.partition.assignment;
    // The setting is capped at the number of replicas, as in Kafka.
    let needed = findings.topic.min_in_sync.min(assignment.replicas.len()).min(assignment.target_replicas().len());
    if in_sync < needed {
        findings.say(format!("Writes with acks=all are refused while fewer than {needed} replicas are in sync."));
        findings.advise(format!(
            "`millrace topic alter TOPIC --config min.insync.replicas={in_sync}` accepts writes again, with fewer \
             copies of each record."
        ));
        findings
            .wait(Health::Unwritable, &format!("{needed} in-sync replicas (min.insync.replicas), and has {in_sync}"));
    }
}
