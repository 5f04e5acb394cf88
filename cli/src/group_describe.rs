//! `millrace group describe`: shows members, committed offsets and lag. The end offsets for all groups are fetched in a
//! single lookup.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use millrace_client::admin::{GroupDescription, MemberDescription};
use millrace_client::{Admin, ClientError, OffsetAndMetadata, OffsetSpec, TopicPartition};
use serde_json::json;

use super::connect::{CliError, Connect, EXIT_MISSING, Failures, table};
use super::missing::{Kind, explain};
use super::offsets::{self, Found};

/// The number of groups to query at the same time.
const AT_ONCE: usize = 16;

/// A group and its committed offsets.
struct Group {
    described: GroupDescription,
    committed: BTreeMap<TopicPartition, OffsetAndMetadata>,
}

/// One output row: a group's progress in one partition.
struct Row {
    partition: TopicPartition,
    committed: Option<i64>,
    /// The partition's end offset; -1 if unknown, for example because the topic was deleted.
    end: i64,
    member: Option<String>,
}

impl Row {
    fn lag(&self) -> Option<i64> {
        self.committed.filter(|_| self.end >= 0).map(|committed| (self.end - committed).max(0))
    }
}

/// Prints the groups in `names`, or all groups if `names` is empty.
pub(super) async fn describe(connect: &Connect, admin: &Admin, names: &[String]) -> Result<(), CliError> {
    let all = names.is_empty();
    let names: Vec<String> =
        if all { admin.list_groups().await?.into_iter().map(|group| group.group).collect() } else { names.to_vec() };
    let ask = |name: String| async move {
        let found = group(admin, &name).await;
        (name, found)
    };
    let found: Vec<_> = stream::iter(names.into_iter().map(ask)).buffered(AT_ONCE).collect().await;
    let mut failures = Failures::default();
    let mut groups = Vec::new();
    for (_, found) in explain(admin, Kind::Group, found).await {
        match found {
            // The group was deleted after it was listed.
            Err(error) if all && error.code == EXIT_MISSING => {}
            found => groups.extend(failures.keep(found)),
        }
    }
    let ends = ends(connect, admin, &groups).await?;
    for group in &groups {
        print(connect, &group.described, &group.rows(&ends.offsets))?;
    }
    failures.keep(ends.failed.map_or(Ok(()), Err));
    failures.end()
}

async fn group(admin: &Admin, name: &str) -> Result<Group, ClientError> {
    let missing = || ClientError::Broker { api: "DescribeGroups", code: Kind::Group.missing_code(), message: None };
    let (_, described) = admin.describe_groups(&[name]).await?.into_iter().next().ok_or_else(missing)?;
    let described = described?;
    let committed = admin.group_offsets(name).await?;
    if described.state == "Dead" && committed.is_empty() { Err(missing()) } else { Ok(Group { described, committed }) }
}

/// Returns the end offsets of the partitions that `groups` consume, omitting missing and leaderless partitions.
async fn ends(connect: &Connect, admin: &Admin, groups: &[Group]) -> Result<Found, CliError> {
    let wanted: BTreeSet<&TopicPartition> = groups.iter().flat_map(Group::partitions).collect();
    let topics: BTreeSet<&str> = wanted.iter().map(|partition| &*partition.topic).collect();
    if topics.is_empty() {
        return Ok(Found::default());
    }
    let topics = admin.describe_topics(&topics.into_iter().collect::<Vec<_>>()).await?;
    let mut led = offsets::led(topics.iter().filter_map(|(_, topic)| topic.as_ref().ok()));
    led.retain(|partition| wanted.contains(partition));
    offsets::find(connect, admin, &led, OffsetSpec::Latest).await
}

impl Group {
    /// The partitions with a committed offset or an assignment.
    fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.committed.keys().chain(self.described.members.iter().flat_map(|member| &member.assignment))
    }

    fn rows(&self, ends: &BTreeMap<TopicPartition, i64>) -> Vec<Row> {
        let mut members: BTreeMap<&TopicPartition, Option<&str>> =
            self.partitions().map(|partition| (partition, None)).collect();
        for member in &self.described.members {
            members.extend(member.assignment.iter().map(|partition| (partition, Some(member.member_id.as_str()))));
        }
        let row = |(partition, member): (&TopicPartition, Option<&str>)| Row {
            partition: partition.clone(),
            committed: self.committed.get(partition).map(|committed| committed.offset),
            end: ends.get(partition).copied().unwrap_or(-1),
            member: member.map(str::to_owned),
        };
        members.into_iter().map(row).collect()
    }
}

fn print(connect: &Connect, group: &GroupDescription, rows: &[Row]) -> Result<(), CliError> {
    let document = json!({
        "group": group.group,
        "state": group.state,
        "assignor": group.assignor,
        "coordinator": group.coordinator,
        "members": group.members.iter().map(member_json).collect::<Vec<_>>(),
        "partitions": rows.iter().map(|row| json!({
            "topic": &*row.partition.topic,
            "partition": row.partition.partition,
            "committed": row.committed,
            "end": row.end,
            "lag": row.lag(),
            "member": row.member,
        })).collect::<Vec<_>>(),
    });
    connect.print(&document, || text(group, rows))
}

fn text(group: &GroupDescription, rows: &[Row]) -> Vec<String> {
    let heads = ["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER"];
    let mut cells: Vec<Vec<String>> = vec![heads.iter().map(ToString::to_string).collect()];
    let number = |value: Option<i64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
    cells.extend(rows.iter().map(|row| {
        vec![
            row.partition.topic.to_string(),
            row.partition.partition.to_string(),
            number(row.committed),
            number(Some(row.end).filter(|end| *end >= 0)),
            number(row.lag()),
            row.member.clone().unwrap_or_else(|| "-".to_owned()),
        ]
    }));
    let members = group.members.len();
    let head =
        format!("group {}  state {}  members {members}  coordinator {}", group.group, group.state, group.coordinator);
    [vec![head], table(&cells)].concat()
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
        let row = |committed, end| Row { partition: TopicPartition::new("t", 0), committed, end, member: None };
        assert_eq!(row(Some(3), 10).lag(), Some(7));
        assert_eq!(row(Some(3), -1).lag(), None);
        assert_eq!(row(None, 10).lag(), None);
        assert_eq!(row(Some(12), 10).lag(), Some(0), "a log that was truncated");
    }
}
