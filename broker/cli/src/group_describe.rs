//! `millrace group describe`: shows members, committed offsets and lag.
//!
//! The Kafka protocol gives the lag in offsets, with one lookup for all groups. A Millrace broker also tells the seconds,
//! and leaves out markers and aborted records.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use millrace_client::admin::{GroupDescription, MemberDescription};
use millrace_client::{Admin, ClientError, OffsetAndMetadata, OffsetSpec, TopicPartition};
use millrace_server::clock::Clock;
use millrace_services::lag::Lag;
use millrace_services::streams::StreamsDetails;
use millrace_types::Instant;
use serde_json::{Value, json};

use super::connect::{ConnectFlags, Failures, table};
use super::error::CliError;
use super::exit_code::EXIT_MISSING;
use super::group_streams;
use super::http::segment;
use super::lag::{self, age, behind, number, records};
use super::missing::{Kind, explain};
use super::offsets::{self, OffsetLookup};

/// The number of groups to query at the same time.
const MAX_CONCURRENCY: usize = 16;

/// A group and its committed offsets.
struct Group {
    described: GroupDescription,
    streams: Option<StreamsDetails>,
    committed: BTreeMap<TopicPartition, OffsetAndMetadata>,
}

/// One output row: a group's progress in one partition.
struct Row {
    partition: TopicPartition,
    committed: Option<i64>,
    /// The partition's end offset; -1 if unknown, for example because the topic was deleted.
    end: i64,
    /// The offset from which the lag counts; `None` if it is unknown.
    next: Option<i64>,
    seconds: Option<f64>,
    member: Option<String>,
}

impl Row {
    fn lag(&self) -> Option<i64> {
        self.next.filter(|_| self.end >= 0).map(|next| (self.end - next).max(0))
    }

    /// Takes the offsets from a row of `GET /groups/{id}`, so that all figures are of one moment.
    fn take(&mut self, measured: &Value) {
        if let (Some(end), Some(next)) = (measured["high_watermark"].as_i64(), measured["next_offset"].as_i64()) {
            self.committed = measured["offset"].as_i64().filter(|offset| *offset >= 0);
            // The lag of a queue leaves out finished and delayed jobs.
            let next = measured["lag"].as_i64().map_or(next, |lag| end - lag);
            self.end = end;
            self.next = Some(next);
            self.seconds = measured["lag_seconds"].as_f64();
        }
    }
}

/// Prints the groups in `names`, or all groups if `names` is empty.
pub(super) async fn describe(connect: &ConnectFlags, admin: &Admin, names: &[String]) -> Result<(), CliError> {
    let all = names.is_empty();
    let names: Vec<String> =
        if all { admin.list_groups().await?.into_iter().map(|group| group.group).collect() } else { names.to_vec() };
    let ask = |name: String| async move {
        let found = group(admin, &name).await;
        (name, found)
    };
    let found: Vec<_> = stream::iter(names.into_iter().map(ask)).buffered(MAX_CONCURRENCY).collect().await;
    let mut failures = Failures::default();
    let mut groups = Vec::new();
    for (_, found) in explain(admin, Kind::Group, found).await {
        match found {
            // The group was deleted after it was listed.
            Err(error) if all && error.code == EXIT_MISSING => {}
            found => groups.extend(failures.keep(found)),
        }
    }
    let [starts, ends] = bounds(connect, admin, &groups).await?;
    let clock = Clock::start();
    let mut is_measured = true;
    for group in &groups {
        let mut rows = group.rows(&starts.offsets, &ends.offsets);
        let mut measured = Value::Null;
        // One timeout covers all groups, since a leader that hangs delays each of them.
        if let Some(left) = connect.timeout().checked_sub(clock.instant().since(Instant::ZERO)) {
            measured = lag::measured(admin, &format!("groups/{}", segment(&group.described.group)), left).await;
        } else if std::mem::take(&mut is_measured) {
            super::complain("the lag in seconds of further groups is left out; --timeout allows more time");
        }
        for one in measured["offsets"].as_array().into_iter().flatten() {
            let key = (one["topic"].as_str(), one["partition"].as_i64());
            let place = |row: &Row| (Some(&*row.partition.topic), Some(i64::from(row.partition.partition))).cmp(&key);
            if let Ok(at) = rows.binary_search_by(place) {
                rows[at].take(one);
            }
        }
        print(connect, group, &rows, measured["catch_up_seconds"].as_f64())?;
    }
    failures.keep(ends.failed.map_or(Ok(()), Err));
    failures.end()
}

async fn group(admin: &Admin, name: &str) -> Result<Group, ClientError> {
    let missing = || ClientError::Broker { api: "DescribeGroups", code: Kind::Group.missing_code(), message: None };
    let (_, described) = admin.describe_groups(&[name]).await?.into_iter().next().ok_or_else(missing)?;
    let mut described = described?;
    let streams = group_streams::complete(admin, &mut described).await?;
    let committed = admin.group_offsets(name).await?;
    if described.state == "Dead" && committed.is_empty() {
        Err(missing())
    } else {
        Ok(Group { described, streams, committed })
    }
}

/// Returns the start and end offsets of the partitions that `groups` consume, omitting missing and leaderless ones.
async fn bounds(connect: &ConnectFlags, admin: &Admin, groups: &[Group]) -> Result<[OffsetLookup; 2], CliError> {
    let wanted: BTreeSet<&TopicPartition> = groups.iter().flat_map(Group::partitions).collect();
    let topics: BTreeSet<&str> = wanted.iter().map(|partition| &*partition.topic).collect();
    if topics.is_empty() {
        return Ok(Default::default());
    }
    let topics = admin.describe_topics(&topics.into_iter().collect::<Vec<_>>()).await?;
    let mut led = offsets::led(topics.iter().filter_map(|(_, topic)| topic.as_ref().ok()));
    led.retain(|partition| wanted.contains(partition));
    let ends = offsets::find(connect, admin, &led, OffsetSpec::Latest).await?;
    led.retain(|partition| ends.offsets.contains_key(partition));
    Ok([offsets::find(connect, admin, &led, OffsetSpec::Earliest).await?, ends])
}

impl Group {
    /// The partitions with a committed offset or an assignment, and the inputs of a streams group.
    fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        let assigned = self.described.members.iter().flat_map(|member| &member.assignment);
        let inputs = self.streams.iter().flat_map(|details| &details.input_partitions);
        self.committed.keys().chain(assigned).chain(inputs)
    }

    fn rows(&self, starts: &BTreeMap<TopicPartition, i64>, ends: &BTreeMap<TopicPartition, i64>) -> Vec<Row> {
        let mut members: BTreeMap<&TopicPartition, Option<&str>> =
            self.partitions().map(|partition| (partition, None)).collect();
        for member in &self.described.members {
            members.extend(member.assignment.iter().map(|partition| (partition, Some(member.member_id.as_str()))));
        }
        let row = |(partition, member): (&TopicPartition, Option<&str>)| {
            let committed = self.committed.get(partition).map(|committed| committed.offset);
            Row {
                partition: partition.clone(),
                committed,
                end: ends.get(partition).copied().unwrap_or(-1),
                next: committed.max(starts.get(partition).copied()),
                seconds: None,
                member: member.map(str::to_owned),
            }
        };
        members.into_iter().map(row).collect()
    }
}

fn print(connect: &ConnectFlags, found: &Group, rows: &[Row], catch_up: Option<f64>) -> Result<(), CliError> {
    let group = &found.described;
    let part = |row: &Row| Lag {
        records: row.lag(),
        seconds: row.seconds,
        at_most: row.committed.is_none(),
        ..Lag::default()
    };
    let lag = Lag::total(rows.iter().map(part));
    let document = json!({
        "group": group.group,
        "protocol_type": group.protocol_type,
        "state": group.state,
        "assignor": group.assignor,
        "coordinator": group.coordinator,
        "total_lag": lag.all_records(),
        "lag": lag.records,
        "lag_at_least": lag.records_at_least,
        "lag_at_most": lag.at_most,
        "lag_seconds": lag.seconds,
        "lag_seconds_at_least": lag.seconds_at_least,
        "catch_up_seconds": catch_up,
        "members": group.members.iter().map(member_json).collect::<Vec<_>>(),
        "streams": found.streams,
        "partitions": rows.iter().map(|row| json!({
            "topic": &*row.partition.topic,
            "partition": row.partition.partition,
            "committed": row.committed,
            "end": row.end,
            "lag": row.lag(),
            "lag_at_most": row.committed.is_none(),
            "lag_seconds": row.seconds,
            "member": row.member,
        })).collect::<Vec<_>>(),
    });
    let count = records(lag.records, lag.at_most, lag.records_at_least);
    let mut total = format!("lag {count}  behind {}", behind(lag.seconds, lag.at_most, lag.seconds_at_least));
    if catch_up.is_some_and(|seconds| seconds > 0.0) {
        total += &format!("  catches up in {}", age(catch_up));
    }
    connect.print(&document, || text(found, &total, rows))
}

fn text(found: &Group, total: &str, rows: &[Row]) -> Vec<String> {
    let group = &found.described;
    let heads = ["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER", "BEHIND"];
    let mut cells: Vec<Vec<String>> = vec![heads.iter().map(ToString::to_string).collect()];
    cells.extend(rows.iter().map(|row| {
        vec![
            row.partition.topic.to_string(),
            row.partition.partition.to_string(),
            number(row.committed),
            number(Some(row.end).filter(|end| *end >= 0)),
            records(row.lag(), row.committed.is_none(), false),
            row.member.clone().unwrap_or_else(|| "-".to_owned()),
            age(row.seconds),
        ]
    }));
    let members = group.members.len();
    let coordinator = group.coordinator;
    let kind = if found.streams.is_some() { "  type streams" } else { "" };
    let head = format!(
        "group {}{kind}  state {}  members {members}  coordinator {coordinator}  {total}",
        group.group, group.state
    );
    let tasks = found.streams.as_ref().map(group_streams::text).unwrap_or_default();
    [vec![head], table(&cells), tasks].concat()
}

fn member_json(member: &MemberDescription) -> serde_json::Value {
    json!({
        "member_id": member.member_id,
        "instance_id": member.instance_id,
        "client_id": member.client_id,
        "host": member.host,
        "partitions": member.assignment.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_log_end_the_lag_is_unknown() {
        let row = |next, end| Row {
            partition: TopicPartition::new("t", 0),
            committed: None,
            end,
            next,
            seconds: None,
            member: None,
        };
        assert_eq!(row(Some(3), 10).lag(), Some(7));
        assert_eq!(row(Some(3), -1).lag(), None);
        assert_eq!(row(None, 10).lag(), None);
        assert_eq!(row(Some(12), 10).lag(), Some(0), "a log that was truncated");
    }
}
