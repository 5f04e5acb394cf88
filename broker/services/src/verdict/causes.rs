//! Describes the problems of a survey for operators.
//!
//! A short election is the note `electing`, and not `no-leader`. `rack-spread` makes the cluster `degraded` if a
//! rebalance can mend it, and is only a note if there are too few racks. `broker-degraded` becomes a note once the
//! broker has recovered. `settings-differ` is a note, and so is `deletions-held`, which any paused machine can cause.
//!
//! On a single broker, `disk-slow` ends after a minute without any flush.

use std::cmp::Reverse;

use indicatif::{DecimalBytes, HumanCount};
use millrace_cluster::concern::{Concern, Restart};
use millrace_storage::{CORRUPTION_ADVICE, name_corruption};
use millrace_types::BrokerId;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::shell::fill;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::placement::Note;
use super::report::Fault;
use super::survey::{AffectedPartitions, Brokers, Problem, Survey, survey};
use crate::caller::Caller;
use crate::error::Reply;
use crate::explain::{advice_for_reopening, advice_for_violation};
use crate::mirrors::Alarm;
use crate::tiers;
use crate::unmovable::Unmovable;

/// The health of a cluster, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = ClusterHealth)]
pub enum Status {
    /// Nothing has failed. A cause with this status names a risk that an operator may have chosen.
    Healthy,
    /// Clients are served, but the cluster tolerates fewer failures than it should.
    Degraded,
    /// Some partitions cannot be read or written, or topics and settings cannot change.
    Unavailable,
}

/// The health of the cluster with its causes.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Verdict {
    /// The status of the worst cause.
    pub status: Status,
    /// The causes, the worst first.
    pub causes: Vec<Cause>,
    /// The age of the newest restore point; absent if the cluster has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_point_age_seconds: Option<u64>,
}

/// One reason why the cluster is not healthy.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Cause {
    /// How bad it is.
    pub status: Status,
    /// `no-majority`, `metadata-halted`, `broker-down`, `no-session`, `disk-failed`, `disk-full`, `corrupt-records`,
    /// `disk-hung`, `invariant-violated`, `replica-reopening`, `no-leader`, `unwritable`, `records-set-aside`,
    /// `electing`, `idle-groups`,
    /// `unknown-logs`, `out-of-sync`, `uploads-stalled`, `purge-stalled`, `remote-read-failed`, `backup-stalled`,
    /// `link-failing`, `stray-write`, `mirror-stopped`, `mirror-behind`, `disk-nearly-full`, `reserve-missing`,
    /// `not-ready`, `broker-degraded`, `no-report`, `deletions-held`, `rack-spread`, `disk-slow`, `single-copy`,
    /// `settings-differ`, `certificate-expires`, `certificate-expired`, `certificate-unusable`, `jwks-failing`,
    /// `broker-empty`, `broker-lopsided`, `outdated-records`, `unknown-rack`,
    /// `no-witness`, `disk-filling`, `queue-full`, `too-many-keys`, `replicas-stuck` or `pool-full`.
    pub kind: String,
    /// One line for people.
    pub summary: String,
    /// The steps that would help.
    pub advice: String,
    /// The broker that it concerns.
    pub broker: Option<i32>,
    /// At most 10 of the affected topics that the user may describe.
    pub topics: Vec<String>,
}

/// Finds out whether the cluster is healthy, and the causes if it is not.
pub fn judge(caller: &Caller) -> Reply<'_, Verdict> {
    Box::pin(async move {
        let survey = survey(caller).await?;
        Ok(verdict(&survey, &|topic| caller.may(Operation::Describe, ResourceType::Topic, topic)))
    })
}

/// Returns only the status, which names nothing that a user could be denied.
pub fn status(caller: &Caller) -> Reply<'_, Status> {
    Box::pin(async move { Ok(verdict(&*survey(caller).await?, &|_| false).status) })
}

/// Returns the verdict. It names only topics that `is_visible` accepts.
pub(super) fn verdict(survey: &Survey, is_visible: &dyn Fn(&str) -> bool) -> Verdict {
    let cause = |(problem, affected): (&Problem, &AffectedPartitions)| {
        let topics = affected.names(is_visible);
        let (kind, broker, summary, advice) = words(survey, problem, affected.partitions, &topics);
        let advice = advice_for_tls(problem, &survey.brokers).unwrap_or(advice);
        let advice = advice_for_corruption(affected, is_visible) + advice.as_str();
        // Other causes can list topics beside the one that their remedy would change.
        let is_explained = matches!(problem, Problem::NoLeader | Problem::Unwritable | Problem::Mirror(_));
        let advice = if is_explained { about_first(&topics, &advice) } else { advice };
        let status = match problem {
            _ if affected.corrupt.iter().any(|(_, _, corrupt)| corrupt.refuses_load) => Status::Unavailable,
            Problem::NoMajority | Problem::NoLeader | Problem::Unwritable => Status::Unavailable,
            Problem::Electing => Status::Healthy,
            Problem::SingleCopy(_) | Problem::Differs(_) | Problem::Unguarded(..) | Problem::Overridden(..) => {
                Status::Healthy
            }
            Problem::Degraded { is_over: true, .. } | Problem::RackSpread(false) | Problem::NoWitness(_) => {
                Status::Healthy
            }
            Problem::DeletionsHeld(..) => Status::Healthy,
            _ => Status::Degraded,
        };
        Cause { status, kind: kind.to_owned(), summary, advice, broker: broker.map(|id| id.0), topics }
    };
    let mut causes: Vec<Cause> = survey.problems.iter().map(cause).collect();
    causes.extend(survey.brokers.concerns().map(|(id, concern)| of_concern(id, concern, is_visible)));
    causes.extend(survey.notes.iter().cloned().map(|Note { kind, broker, summary, advice }| Cause {
        status: Status::Healthy,
        kind: kind.to_owned(),
        summary,
        advice,
        broker: broker.map(|id| id.0),
        topics: Vec::new(),
    }));
    causes.sort_by_key(|cause| Reverse(cause.status));
    let status = causes.first().map_or(Status::Healthy, |worst| worst.status);
    Verdict { status, causes, restore_point_age_seconds: survey.point_age }
}

/// Returns the cause for a concern of the broker `id`.
pub(super) fn of_concern(id: BrokerId, concern: &Concern, is_visible: &dyn Fn(&str) -> bool) -> Cause {
    let Concern { kind, summary, advice, is_note, topic, .. } = concern.clone();
    let (summary, topics) = match topic {
        Some(topic) if !is_visible(&topic) => (summary.replace(&format!("Topic:{topic}"), "a topic"), Vec::new()),
        topic => (summary, Vec::from_iter(topic)),
    };
    let advice = about_first(&topics, &advice);
    let status = if is_note { Status::Healthy } else { Status::Degraded };
    Cause { status, kind, summary: format!("On broker {id}, {summary}"), advice, broker: Some(id.0), topics }
}

/// Names the first of `topics` in the commands of `advice`.
fn about_first(topics: &[String], advice: &str) -> String {
    topics.first().map_or_else(|| advice.to_owned(), |topic| fill(advice, &[("TOPIC", topic)]))
}

/// A broker that TLS locks out seems to be down, but its disk is not the cause.
fn advice_for_tls(problem: &Problem, brokers: &Brokers) -> Option<String> {
    let is_meant = |id: BrokerId| match *problem {
        Problem::Down(down) => down == id,
        Problem::NoMajority => brokers.down.contains(&id),
        _ => false,
    };
    let mut failures = brokers.reports.values().flat_map(|report| &report.tls_failures);
    if let Some((id, why)) = failures.find(|(id, _)| is_meant(*id)) {
        return Some(format!("Keep the data of broker {id}. Its address answers, but {why}."));
    }
    let (id, _) = brokers.concerns().find(|(_, concern)| concern.restart == Restart::LosesPeers)?;
    let advice =
        format!("First renew the certificates between the brokers: those of broker {id} admit no new session.");
    matches!(problem, Problem::Down(_) | Problem::NoMajority).then_some(advice)
}

/// Names the first corrupt records that the user may know of, and the way past them. Empty if there are none.
fn advice_for_corruption(affected: &AffectedPartitions, is_visible: &dyn Fn(&str) -> bool) -> String {
    const NAMED_MAX: usize = 3;
    let visible = affected.corrupt.iter().filter(|(topic, ..)| is_visible(topic)).take(NAMED_MAX);
    let named = visible.map(|(topic, partition, corrupt)| name_corruption(topic, *partition, &corrupt.offsets) + ". ");
    named.chain((!affected.corrupt.is_empty()).then(|| format!("{CORRUPTION_ADVICE} "))).collect()
}

/// The kind, the broker, the summary and the advice of a cause.
type CauseText = (&'static str, Option<BrokerId>, String, String);

fn words(survey: &Survey, problem: &Problem, count: u64, topics: &[String]) -> CauseText {
    let they = |one: &str, many: &str| partitions(count, one, many);
    let explain = || "`millrace explain TOPIC` shows what each partition waits for.".to_owned();
    match *problem {
        Problem::NoMajority => (
            "no-majority",
            None,
            "No majority of the acceptors is reachable: topics, settings and brokers cannot change".to_owned(),
            "Start the brokers that are down, or repair the network to them. If they are lost for good, run `millrace \
             cluster force`."
                .to_owned(),
        ),
        Problem::Halted(id, ref why) => halted(id, why),
        Problem::Down(id) => down(survey, id, count),
        Problem::Unmovable(one) => unmovable(one, count, topics),
        Problem::Degraded { broker, ref summary, ref advice, .. } => {
            ("broker-degraded", Some(broker), summary.clone(), advice.clone())
        }
        Problem::NoReport(id) => no_report(id),
        Problem::SlowDisk(id, ms) => slow_disk(id, ms),
        Problem::Cut(one, other) => (
            "no-session",
            None,
            format!("Brokers {one} and {other} run, but have no session with each other"),
            "Check that they reach each other's peer address, and look for refusals in their logs.".to_owned(),
        ),
        Problem::Disk(id, fault) => disk(id, fault, count),
        Problem::Violated(id, ref invariant) => violated(id, invariant, count),
        Problem::Reopening(id, ref why) => reopening(id, why, count),
        Problem::NoLeader => ("no-leader", None, format!("{} no leader", they("has", "have")), explain()),
        Problem::Electing => electing(count),
        Problem::Unwritable => {
            ("unwritable", None, format!("{} writes with acks=all", they("refuses", "refuse")), explain())
        }
        Problem::SetAside(id) => (
            "records-set-aside",
            Some(id),
            format!("{} lost committed records, which broker {id} has set aside", they("has", "have")),
            format!("Run `millrace restore list DIR` on broker {id}, with its data directory."),
        ),
        Problem::UnknownLogs(id, logs, ref names) => unknown_logs(id, logs, names),
        Problem::Behind(id) => behind(id, count),
        Problem::Store(id, ref why) => {
            store("uploads-stalled", Some(id), &format!("Uploads of broker {id} are stalled, so its disk grows"), why)
        }
        Problem::Purge(id, ref why) => store("purge-stalled", Some(id), "Deleted records stay in the store", why),
        Problem::RemoteRead(id, ref why) => {
            store("remote-read-failed", Some(id), &format!("A remote read of broker {id} has just failed"), why)
        }
        Problem::Backup(ref why) => backup(why),
        Problem::Link => link(),
        Problem::Mirror(alarm) => mirror(alarm, count),
        Problem::ReserveMissing(id, bytes) => reserve_missing(id, bytes),
        Problem::NotReady(id, ref why) => {
            let advice = format!("After a start this passes by itself. Otherwise read the log of broker {id}.");
            ("not-ready", Some(id), format!("Broker {id} is not ready: {why}"), advice)
        }
        Problem::DeletionsHeld(id, ref why) => deletions_held(id, why),
        Problem::RackSpread(is_avoidable) => rack_spread(is_avoidable, count),
        Problem::SingleCopy(brokers) => {
            let advice = format!("`millrace cluster rebalance --replicas {}` adds replicas.", brokers.min(3));
            ("single-copy", None, format!("{} a single copy", they("has", "have")), advice)
        }
        Problem::NoWitness(is_coming) => no_witness(is_coming, count),
        Problem::Differs(ref key) => differs(key),
        Problem::Unguarded(id, ref keys) => switches(id, &format!("lacks {keys}, which other brokers have on")),
        Problem::Overridden(id, ref keys) => switches(id, &format!("gets the cluster's {keys} in place of its own")),
    }
}

fn electing(count: u64) -> CauseText {
    let summary = format!("{} electing a leader", partitions(count, "is", "are"));
    ("electing", None, summary, "That takes a moment, and clients wait for it.".to_owned())
}

fn halted(id: BrokerId, why: &str) -> CauseText {
    let advice = format!(
        "Read the errors in the log of broker {id}, remove their cause, and restart it. If the metadata log is split, \
         run `millrace cluster force`."
    );
    ("metadata-halted", Some(id), format!("The metadata log of broker {id} has stopped: {why}"), advice)
}

fn slow_disk(id: BrokerId, ms: u64) -> CauseText {
    let advice = "Check the load, the limits and the burst credits of the volumes.".to_owned();
    ("disk-slow", Some(id), format!("A flush on broker {id} takes {ms} ms"), advice)
}

fn no_report(id: BrokerId) -> CauseText {
    let summary = format!("Broker {id} runs, but has not reported its health");
    ("no-report", Some(id), summary, format!("If that lasts, check the load, the disk and the network of broker {id}."))
}

fn deletions_held(id: BrokerId, why: &str) -> CauseText {
    let advice = format!(
        "Check the clock of broker {id} now. The hold ends when other brokers confirm the time, or on a single broker \
         within an hour. Retention and expiry then follow that time."
    );
    ("deletions-held", Some(id), format!("Broker {id} holds deletions back: {why}"), advice)
}

fn rack_spread(is_avoidable: bool, count: u64) -> CauseText {
    let advice = if is_avoidable {
        "`millrace cluster rebalance` spreads the replicas over the racks."
    } else {
        "At least three racks are needed, each with less than half of a partition's voters. Add brokers in another \
         rack, then run `millrace cluster rebalance`."
    };
    ("rack-spread", None, format!("{} if one rack is lost", partitions(count, "stops", "stop")), advice.to_owned())
}

fn no_witness(is_coming: bool, count: u64) -> CauseText {
    let advice = if is_coming {
        "The cluster adds it while the brokers are reachable. Until then, both replicas must run."
    } else {
        "Both replicas must run. A third broker gets the witness once the upgrade is finalized, if witness.placement \
         allows it."
    };
    ("no-witness", None, format!("{} two replicas and no witness", partitions(count, "has", "have")), advice.to_owned())
}

fn differs(key: &str) -> CauseText {
    let advice = format!("Give all the same configuration, or run `millrace cluster config --set {key}=VALUE`.");
    ("settings-differ", None, format!("The brokers have different values of {key}"), advice)
}

fn switches(id: BrokerId, state: &str) -> CauseText {
    let advice = "Give all brokers the same configuration. A safety switch becomes less safe only when most of them \
        name the new value, and none another.";
    ("settings-differ", Some(id), format!("Broker {id} {state}"), advice.to_owned())
}

fn down(survey: &Survey, id: BrokerId, count: u64) -> CauseText {
    let effect = if count == 0 { String::new() } else { format!(": {} a replica", partitions(count, "lacks", "lack")) };
    let advice = survey.for_down.get(&id).cloned().unwrap_or_default();
    ("broker-down", Some(id), format!("Broker {id} is down{effect}"), advice)
}

fn unmovable(one: Unmovable, count: u64, topics: &[String]) -> CauseText {
    ("replicas-stuck", Some(one.broker), one.summary(partitions(count, "", "").trim_end()), one.advice(topics))
}

fn unknown_logs(id: BrokerId, count: u64, names: &str) -> CauseText {
    let summary = format!("Broker {id} keeps logs of topics that the metadata lack, {count} in all: {names}");
    let advice = format!(
        "They are folders in topics/ on broker {id}. `millrace restore print FILE` prints the records of their .log \
         files. Remove or move a folder once you no longer need it."
    );
    ("unknown-logs", Some(id), summary, advice)
}

fn behind(id: BrokerId, count: u64) -> CauseText {
    let summary = format!("Broker {id} is behind: {} a replica that is out of sync", partitions(count, "has", "have"));
    let advice = format!(
        "If it has just started, it catches up by itself. Otherwise check the disk and the network of broker {id}."
    );
    ("out-of-sync", Some(id), summary, advice)
}

fn violated(id: BrokerId, invariant: &str, count: u64) -> CauseText {
    let have = partitions(count, "has", "have");
    let summary = format!("{have} a replica that broker {id} has stopped at a violated invariant: {invariant}");
    ("invariant-violated", Some(id), summary, advice_for_violation(id))
}

fn reopening(id: BrokerId, why: &str, count: u64) -> CauseText {
    let summary = format!("{} a replica that is offline on broker {id}: {why}", partitions(count, "has", "have"));
    ("replica-reopening", Some(id), summary, advice_for_reopening(id))
}

fn link() -> CauseText {
    let advice = "`millrace adopt status` names the cause. If the source is retired, first keep any mirrors as they \
        are with `millrace adopt promote --all --accept-loss`. Then run `millrace adopt end --waive source`.";
    ("link-failing", None, "The link to the source keeps failing".to_owned(), advice.to_owned())
}

fn backup(why: &str) -> CauseText {
    let is_lost = why.contains(millrace_tier::EMPTY_LOG) || why.contains(millrace_tier::LOST_LOG);
    let summary = if is_lost { "A partition has lost its records" } else { "The backup in the store is out of date" };
    store("backup-stalled", None, summary, why)
}

fn store(kind: &'static str, broker: Option<BrokerId>, summary: &str, why: &str) -> CauseText {
    (kind, broker, format!("{summary}: {why}"), tiers::advice(why).to_owned())
}

fn mirror(alarm: Alarm, count: u64) -> CauseText {
    let have = partitions(count, "has", "have");
    let are = partitions(count, "is", "are");
    let explain = "`millrace explain TOPIC` names the cause and the remedies.";
    let (kind, summary, advice) = match alarm {
        Alarm::StrayWrite => (
            "stray-write",
            format!("{have} records at the source that are missing here since the promotion"),
            "Move their producer to this cluster. `millrace adopt status` names the offsets.",
        ),
        Alarm::Stopped => ("mirror-stopped", format!("{have} stopped copying the source"), explain),
        Alarm::Behind => ("mirror-behind", format!("{are} at least 30 s behind the source"), explain),
    };
    (kind, None, summary, advice.to_owned())
}

pub(super) const MAKE_ROOM: &str = "Enlarge the disk. Or find the largest topics with `millrace topic sizes`, and \
    lower their retention.bytes or retention.ms. A tiered topic has local.retention.bytes too. A compacted topic is \
    compacted as soon as min.compaction.lag.ms allows; retention removes its oldest keys only with \
    cleanup.policy=compact,delete.";

fn reserve_missing(id: BrokerId, bytes: u64) -> CauseText {
    let summary = format!("The emergency reserve of broker {id} lacks {}", DecimalBytes(bytes));
    let advice = "Free space or inodes on the disk, and the broker refills it. If both are free, read its log.";
    ("reserve-missing", Some(id), summary, advice.to_owned())
}

fn disk(id: BrokerId, fault: Fault, count: u64) -> CauseText {
    let repair = || format!("Read the errors in the log of broker {id}, and check its disk.");
    let (kind, state, advice) = match fault {
        Fault::Failed => ("disk-failed", "has failed", format!("{} Then restart it.", repair())),
        Fault::Full => ("disk-full", "is full", MAKE_ROOM.to_owned()),
        Fault::Corrupt => ("corrupt-records", "has corrupt records", repair()),
        Fault::Hung => ("disk-hung", "hangs", repair()),
    };
    let effect = if count == 0 { String::new() } else { format!(": {} affected", partitions(count, "is", "are")) };
    (kind, Some(id), format!("The disk of broker {id} {state}{effect}"), advice)
}

/// Returns "1 partition" or "1,200 partitions" with the fitting form of a verb.
pub(super) fn partitions(count: u64, one: &str, many: &str) -> String {
    if count == 1 { format!("1 partition {one}") } else { format!("{} partitions {many}", HumanCount(count)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_come_first_and_hidden_topics_stay_hidden() {
        let affected = |partitions, topics: &[&str]| AffectedPartitions {
            partitions,
            topics: topics.iter().map(|name| (*name).into()).collect(),
            ..AffectedPartitions::default()
        };
        let mut survey = Survey::default();
        assert_eq!(verdict(&survey, &|_| true).status, Status::Healthy);
        survey.problems.insert(Problem::Down(BrokerId(3)), affected(1_540, &["__consumer_offsets", "a", "secret"]));
        survey.problems.insert(Problem::Disk(BrokerId(2), Fault::Full), affected(1, &["a"]));
        assert_eq!(verdict(&survey, &|_| true).status, Status::Degraded);
        survey.problems.insert(Problem::NoLeader, affected(1, &["a"]));
        let Verdict { status, causes, .. } = verdict(&survey, &|topic| topic != "secret");
        let summaries: Vec<&str> = causes.iter().map(|cause| cause.summary.as_str()).collect();
        let expected = [
            "1 partition has no leader",
            "Broker 3 is down: 1,540 partitions lack a replica",
            "The disk of broker 2 is full: 1 partition is affected",
        ];
        assert_eq!((status, summaries), (Status::Unavailable, expected.to_vec()));
        assert_eq!(causes[1].topics, ["a", "__consumer_offsets"]);
    }
}
