//! `millrace adopt status`, and the line of `millrace topic describe` about a mirror.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::HumanCount;
use millrace_cli::admin::{AdminFlags, read};
use millrace_cli::app::TopicNote;
use millrace_cli::complain;
use millrace_cli::connect::print;
use millrace_cli::counted::counted;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::{EXIT_REFUSED, EXIT_UNREACHABLE};
use millrace_cli::http::segment;
use millrace_cli::kafka_route::exchange;
use millrace_cli::lag::age;
use millrace_client::Admin;
use millrace_client::admin::TopicDescription;
use millrace_server::clock::Clock;
use millrace_services::command::Command;
use millrace_services::mirrors::{MirrorProgress, MirrorState};
use millrace_types::shell::fill;
use serde_json::json;

use super::lists::{cell, existing, finding, left_out, passed_over, range, rows, section};
use crate::service::{
    AdoptedPartition, AdoptedTopic, AdoptionReadiness, AdoptionStatus, ConditionEffect, StoppedMirror,
};

/// The pause between two polls of `--wait`, and between two of its lines.
pub(super) const INTERVAL: Duration = Duration::from_millis(500);
pub(super) const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// No mirror has a lower leader epoch (rule E4).
const FIRST_MIRROR_EPOCH: i32 = 1 << 20;

/// The most topics of one response.
const PAGE: usize = 1_000;

const AFTER_STOP: &str = "`millrace adopt recopy TOPIC` copies anew, if the source has the topic. \
                          `millrace adopt promote TOPIC --accept-loss` keeps the records that are here.";
const AFTER_COMMIT: &str = "This is right for a group that has moved here. After a mere trial, `millrace group delete \
                            GROUP` deletes all its offsets here, and those of mirrors are copied again.";
const AFTER_GAP: &str = "A group that had not read them skips them. `verify` and `promote` need `--waive gaps`.";
const AFTER_STRAY: &str = "Stop the source's producers. Then consume these records there, and produce them here. \
                           After a failed `adopt return`, first run that again: it names its own records among them.";

/// With `waive`, waits until the readiness check passes. That check asks the source, and so needs `slow_flags`.
pub(super) async fn run(
    flags: &AdminFlags,
    slow_flags: &AdminFlags,
    waive: Option<&Vec<String>>,
) -> Result<(), CliError> {
    let mut status = flags.get::<AdoptionStatus>("adoption").await?;
    let clock = Clock::start();
    let Some(waive) = waive else { return print(flags.json, &json!(status), || text(&status)) };
    let mut answered = clock.instant();
    let mut next_line = clock.instant();
    let mut unmet = Vec::new();
    loop {
        if status.link.is_none() {
            return Err(CliError::missing("there is no link to wait for"));
        }
        let look = async {
            let is_due = is_worth_a_check(&status) || waive.iter().any(|name| name.eq_ignore_ascii_case("behind"));
            let check =
                slow_flags.send::<AdoptionReadiness>("POST", "adoption/catch-up", Some(json!({"waive": waive})));
            Ok::<_, CliError>((if is_due { Some(check.await?) } else { None }, flags.get("adoption").await?))
        };
        match look.await {
            Ok((check, newer)) => {
                status = newer;
                answered = clock.instant();
                let is_ready = check.as_ref().is_some_and(|check| check.ready);
                unmet = check.map(|check| check.unmet).unwrap_or_default();
                if is_ready || unmet.iter().any(|one| one.effect == ConditionEffect::Stops) {
                    break;
                }
            }
            // A copy can take days, in which a broker may restart.
            Err(error) if error.code == EXIT_UNREACHABLE && clock.instant().since(answered) < flags.timeout() => {}
            Err(error) => return Err(error),
        }
        if answered >= next_line {
            next_line = answered.after(LINE_INTERVAL);
            let cause = unmet.iter().find(|one| one.blocks()).map(|one| &one.message).or_else(|| status.errors.first());
            complain(&[summary(&status), cause.into_iter().cloned().collect()].concat().join("\n  "));
        }
        tokio::time::sleep(if unmet.is_empty() { INTERVAL } else { 4 * INTERVAL }).await;
    }
    let mut document = json!(status);
    document["unmet"] = json!(unmet);
    print(flags.json, &document, || [text(&status), passed_over(&unmet)].concat())?;
    let refusals: Vec<&str> = unmet.iter().filter(|one| one.blocks()).map(|one| one.message.as_str()).collect();
    if refusals.is_empty() {
        return Ok(());
    }
    Err(CliError::with_code(EXIT_REFUSED, format!("waiting does not help:\n  {}", refusals.join("\n  "))))
}

/// Whether the check can pass, or can name a fault. It reads the whole source, so it waits while a backlog shrinks.
pub(super) fn is_worth_a_check(status: &AdoptionStatus) -> bool {
    let progress = status.progress.unwrap_or_default();
    match progress.state {
        _ if !status.errors.is_empty() => true,
        MirrorState::Copying | MirrorState::Behind | MirrorState::Following => {
            progress.lag == 0 || progress.seconds_left == Some(0) || progress.copied_per_second == 0
        }
        _ => true,
    }
}

fn state(progress: &MirrorProgress) -> String {
    cell(json!(progress.state).as_str())
}

pub(super) fn time(seconds: Option<u64>) -> String {
    age(seconds.map(|seconds| Duration::from_secs(seconds).as_secs_f64()))
}

/// The lag in offsets; `None` if it is unknown, or if a partition does not copy.
fn lag(progress: &MirrorProgress) -> Option<u64> {
    let copies = matches!(progress.state, MirrorState::Following | MirrorState::Copying | MirrorState::Behind);
    (copies && progress.unknown == 0).then_some(progress.lag)
}

fn pace(progress: &MirrorProgress) -> String {
    let Some(lag) = lag(progress) else { return state(progress) };
    let head = format!("{}, {} to copy", state(progress), counted(lag, "offset"));
    let percent = progress.copied.saturating_mul(100) / progress.copied.saturating_add(lag).max(1);
    let copied = HumanCount(progress.copied_per_second);
    let added = HumanCount(progress.added_per_second);
    match progress.seconds_left {
        Some(0) => head,
        Some(left) => format!("{head}, {percent} % done, {copied} a second, {} left", time(Some(left))),
        None => format!("{head}, {percent} % done, {copied} a second while the source adds {added}"),
    }
}

fn summary(status: &AdoptionStatus) -> Vec<String> {
    let pace = status.progress.filter(|_| status.mirrors > 0).map(|progress| format!(": {}", pace(&progress)));
    let mirrors = counted(status.mirrors as u64, "mirror");
    let promoted = counted(status.promoted as u64, "topic");
    let mut lines = vec![format!("{mirrors}{}; {promoted} promoted.", pace.unwrap_or_default())];
    if status.mirrors > 0 && status.link.is_some() {
        // The count is that of the last round, and `--wait` may have imported further groups since.
        let groups = if status.groups == 0 { "groups".to_owned() } else { counted(status.groups as u64, "group") };
        let waits = status.offsets_wait_for.as_ref().map(|at| format!(" The next ones wait for the records of {at}."));
        let waits = waits.unwrap_or_default();
        lines.push(match status.offsets_age_seconds {
            Some(age) => format!("The offsets of {groups} are {} old.{waits}", time(Some(age))),
            None => format!("The offsets of groups are not copied yet.{waits}"),
        });
    }
    lines
}

pub(super) fn text(status: &AdoptionStatus) -> Vec<String> {
    let link = status.link.as_ref().map(|link| {
        let name = &link.name;
        let addresses = link.addresses.join(",");
        let except = if link.exclude.is_empty() { String::new() } else { format!(" except {}", link.exclude) };
        format!("Link {name}: cluster {} at {addresses}, topics {}{except}", link.cluster_id, link.pattern)
    });
    let row = |AdoptedTopic { name, fenced, progress }: &AdoptedTopic| {
        let lag = lag(progress);
        let state = state(progress) + if *fenced { ", fenced" } else { "" };
        let behind = time(lag.and(Some(progress.lag_seconds)));
        let left = time(lag.and(progress.seconds_left));
        [name.clone(), state, progress.partitions.to_string(), cell(lag), behind, left]
    };
    let hidden = status.total.saturating_sub(status.topics.len());
    let stop = |StoppedMirror { topic, partition, state, cause }: &_| format!("{topic}-{partition}, {state}: {cause}");
    let stray = status.stray.iter().map(range).collect();
    let moved = &status.moved_groups;
    [
        vec![link.unwrap_or_else(|| "There is no link. `millrace adopt --from HOST:PORT` starts one.".to_owned())],
        summary(status),
        rows(["TOPIC", "STATE", "PARTITIONS", "LAG", "BEHIND", "LEFT"], status.topics.iter().map(row)),
        Vec::from_iter((hidden > 0).then(|| format!("and {hidden} more; `millrace adopt status TOPIC` shows any"))),
        left_out(&status.left_out),
        existing(&status.existing, status.existing_count),
        finding("Groups that keep the offsets which they committed here:", moved.clone(), moved.len(), AFTER_COMMIT),
        section("Errors, after which the brokers try again:", &status.errors),
        section("ACLs and quotas are not copied:", &status.missing_permissions),
        finding(
            "Deleted at the source, and never copied:",
            status.gaps.iter().map(range).collect(),
            status.gaps_count,
            AFTER_GAP,
        ),
        finding("Stopped:", status.stopped.iter().map(stop).collect(), status.stopped_count, AFTER_STOP),
        finding("Stray writes at the source after the promotion:", stray, status.stray_count, AFTER_STRAY),
    ]
    .concat()
}

pub(super) fn partitions(flags: &AdminFlags, topic: &str) -> Result<(), CliError> {
    let all: Vec<AdoptedPartition> = flags.ask("GET", &format!("adoption/topics/{}", segment(topic)), None)?;
    let row = |one: &AdoptedPartition| {
        let [end, source_end, cut] = [one.end, one.source_end, one.cut].map(cell);
        [one.partition.to_string(), state(&one.progress), end, source_end, cut, cell(one.cause.as_ref())]
    };
    let heads = ["PARTITION", "STATE", "END", "SOURCE-END", "CUT", "CAUSE"];
    print(flags.json, &json!(all), || rows(heads, all.iter().map(row)))
}

/// The progress of the cluster's mirrors by name, if one of `topics` can be a mirror. The result is empty if the broker
/// is not Millrace, or the user may not describe the cluster.
pub(crate) async fn notes_of_mirrors(
    admin: &Admin,
    topics: &[TopicDescription],
) -> Result<BTreeMap<String, TopicNote>, CliError> {
    let mut mirrors = BTreeMap::new();
    let mut offset = 0;
    let mut asks = topics.iter().flat_map(|topic| &topic.partitions).any(|one| one.leader_epoch >= FIRST_MIRROR_EPOCH);
    while asks {
        let path = format!("/api/v1/adoption?sort=name&limit={PAGE}&offset={offset}");
        let answer = exchange(admin, &Command { method: "GET".to_owned(), path, body: None }).await?;
        let Some((code, body)) = answer.filter(|(code, _)| !(400..500).contains(code)) else { break };
        let page: AdoptionStatus = read("the adoption", code, body)?;
        offset += PAGE;
        asks = offset < page.total;
        let found = page.topics.into_iter().filter(|topic| topic.progress.state > MirrorState::Promoting);
        mirrors.extend(found.map(|topic| (topic.name.clone(), note(&topic.name, &topic.progress))));
    }
    Ok(mirrors)
}

fn note(topic: &str, progress: &MirrorProgress) -> TopicNote {
    let line = format!("mirror, read-only until `millrace adopt promote TOPIC`: {}", pace(progress));
    TopicNote { field: "mirror", value: json!(progress), line: fill(&line, &[("TOPIC", topic)]) }
}
