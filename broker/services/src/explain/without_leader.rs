//! Explains a partition that has no leader.

use millrace_node::api::reports::DiskFault;
use millrace_types::BrokerId;

use super::facts::reported_voters;
use super::findings::{Findings, Health, brokers};

/// Writes the findings: the state of each voter, and what keeps the voters from electing a leader.
pub(super) fn explain(findings: &mut Findings<'_>) {
    let topic = findings.topic;
    let partition = findings.partition;
    findings.say("No broker leads it, so it can be neither written nor read.".to_owned());
    findings.name_voters();
    findings.name_degraded();
    let voters = partition.voters();
    let able: Vec<BrokerId> = voters.iter().copied().filter(|id| check_voter(findings, *id)).collect();
    let absent: Vec<BrokerId> = voters.iter().copied().filter(|id| !topic.is_running(*id)).collect();
    if !absent.is_empty() {
        findings.advise(format!("Start {}.", brokers(&absent)));
    }
    let mut cuts = Vec::new();
    for (at, one) in able.iter().enumerate() {
        let others = able.iter().skip(at + 1).filter(|other| topic.is_cut(*one, **other));
        cuts.extend(others.map(|other| findings.name_cut(*one, *other)));
    }
    let majority = partition.majority();
    let supporters = |candidate: &BrokerId| able.iter().filter(|id| !topic.is_cut(*candidate, **id)).count();
    let mut candidates = able.iter().filter(|id| partition.assignment.has_replica(**id));
    let is_corrupt =
        |id: &BrokerId| partition.reports.get(id).is_some_and(|one| one.faults.contains(&DiskFault::Corrupt));
    if able.len() < majority {
        let awaited = match voters[..] {
            [only] => format!("the replica on broker {only}"),
            _ => format!("a majority: {majority} of its {} voters are needed, and it has {}", voters.len(), able.len()),
        };
        findings.wait(Health::Unavailable, &awaited);
        advise_force(findings, &able);
        advise_restore(findings, &able);
    } else if let Some(cut) = cuts.first().filter(|_| candidates.all(|id| supporters(id) < majority)) {
        findings.wait(Health::Unavailable, cut);
    } else if able.iter().filter(|id| !is_corrupt(id)).count() < majority {
        findings
            .say("A replica with a gap in its log votes only after it has borrowed the missing records.".to_owned());
        findings
            .wait(Health::Unavailable, "the repair of corrupt records, for which any replica may have the good copy");
    } else {
        await_election(findings, &able);
    }
    findings.name_move();
}

/// Describes a voter, and returns whether it can vote.
fn check_voter(findings: &mut Findings<'_>, id: BrokerId) -> bool {
    let partition = findings.partition;
    if !findings.topic.is_running(id) {
        findings.name_absent(id);
        return false;
    }
    if !partition.assignment.has_replica(id) {
        return true;
    }
    let has_fault = findings.name_faults(id).is_some();
    let Some(report) = partition.reports.get(&id) else { return !has_fault };
    // Without reported voters, `wiped` follows from the assignment, which keeps the old directory id even after a leader
    // has refilled the log. So the log must then be empty too.
    if partition.wiped.contains(&id) && (report.log_end == 0 || reported_voters(&partition.reports).is_some()) {
        findings.say(format!("Broker {id} has a new data directory, and votes only after a leader has refilled it."));
        return false;
    }
    findings.say(format!("The log on broker {id} ends at offset {}.", report.log_end));
    !report.faults.contains(&DiskFault::Hung) && !report.faults.contains(&DiskFault::Failed)
}

/// Explains a partition that has no leader although a majority is connected. `able` lists the voters that can vote.
///
/// Either an election is under way, or none of those voters was in sync, so each may lack acknowledged records.
fn await_election(findings: &mut Findings<'_>, able: &[BrokerId]) {
    let last_in_sync = &findings.partition.last_in_sync;
    if last_in_sync.is_empty() || last_in_sync.iter().any(|id| able.contains(id)) {
        findings.say("Enough voters are connected, and an election normally takes less than a second.".to_owned());
        findings.advise(
            "Ask again in a moment. If there is still no leader, the voters may have lost acknowledged records: see \
             their logs, and the topic's unclean.recovery.strategy."
                .to_owned(),
        );
        return findings.wait(Health::Unavailable, "an election");
    }
    let holders = brokers(last_in_sync);
    findings.say(format!("The last leader had only {holders} in sync, so the others may lack acknowledged records."));
    findings.wait(Health::Unavailable, &format!("a replica with all acknowledged records, on {holders}"));
    advise_force(findings, able);
}

/// Names the way on if all replicas have lost their disks. An only replica returns from the store by itself (rule B22).
fn advise_restore(findings: &mut Findings<'_>, able: &[BrokerId]) {
    let partition = findings.partition;
    let assignment = &partition.assignment;
    let are_all_lost = assignment.replicas.len() > 1 && assignment.replicas.iter().all(|id| partition.is_emptied(*id));
    // The target of a move may have become a voter, and can then be forced to go on.
    let has_survivor = able.iter().any(|id| assignment.has_replica(*id));
    if are_all_lost && !has_survivor {
        findings.advise(String::from(
            "Only if all old disks are lost for good: first recover the topic's partitions that still have a replica. \
             Stop its clients, run `millrace backup create --accept-loss`, and then `millrace topic restore TOPIC \
             --replace --before now --accept-loss`. A topic without a backup must be deleted and created again.",
        ));
    }
}

fn advise_force(findings: &mut Findings<'_>, able: &[BrokerId]) {
    let partition = findings.partition;
    let assignment = &partition.assignment;
    // The target of a move keeps what it has copied of an only replica whose disk is lost.
    let is_source_lost =
        assignment.reassignment.is_some() && assignment.hosts().count() == 1 && partition.wiped == assignment.replicas;
    let candidates = if is_source_lost && able.is_empty() { assignment.target_replicas() } else { able };
    let survivors = candidates.iter().filter(|id| assignment.has_replica(**id) && findings.topic.is_running(**id));
    let survivors: Vec<String> = survivors.map(ToString::to_string).collect();
    if !survivors.is_empty() {
        findings.advise(format!(
            "Only if the other replicas are lost for good: `millrace partition force TOPIC {} --voters {} \
             --accept-loss` continues without them and may lose acknowledged records.",
            partition.number,
            survivors.join(",")
        ));
    }
}
