//! Describes a group that may be a streams group (KIP-1071), and formats its tasks.

use kafka_protocol::messages::streams_group_describe_response::Member;
use millrace_client::admin::{GroupDescription, MemberDescription};
use millrace_client::{Admin, ClientError};
use millrace_services::streams::{self, PartitionCounts, STREAMS, StreamsDetails};

use super::connect::table;

/// Completes what `DescribeGroups` has reported, if `group` is a streams group. Millrace describes such a group in
/// classic terms, and Kafka reports it as dead.
pub(super) async fn complete(
    admin: &Admin,
    group: &mut GroupDescription,
) -> Result<Option<StreamsDetails>, ClientError> {
    if group.protocol_type != STREAMS && group.state != "Dead" {
        return Ok(None);
    }
    let Some(found) = admin.describe_streams_group(&group.group).await? else { return Ok(None) };
    let topics: Vec<&str> = streams::topics(&found).into_iter().collect();
    let topics = admin.describe_topics(&topics).await?.into_iter();
    let counts: PartitionCounts =
        topics.filter_map(|(name, topic)| Some((name, i32::try_from(topic.ok()?.partitions.len()).ok()?))).collect();
    let member = |member: &Member| MemberDescription {
        member_id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(ToString::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: streams::active_partitions(&found, member, &counts),
    };
    group.state = found.group_state.to_string();
    group.protocol_type = STREAMS.to_owned();
    group.members = found.members.iter().map(member).collect();
    Ok(Some(StreamsDetails::new(&found, &counts)))
}

/// Returns the lines that follow the partitions of a streams group.
pub(super) fn text(details: &StreamsDetails) -> Vec<String> {
    let mut lines = Vec::new();
    if !details.members.is_empty() {
        let list = |tasks: &[String]| if tasks.is_empty() { "-".to_owned() } else { tasks.join(",") };
        let mut rows = vec![["MEMBER", "PROCESS", "ACTIVE-TASKS", "STANDBY-TASKS"].map(str::to_owned).to_vec()];
        for member in &details.members {
            let active = list(&member.active_tasks);
            let standby = list(&member.standby_tasks);
            rows.push(vec![member.id.clone(), member.process_id.clone(), active, standby]);
        }
        lines.push(String::new());
        lines.extend(table(&rows));
    }
    if let Some(reason) = &details.not_ready_reason {
        lines.push(format!("not ready: {reason}"));
    }
    lines
}
