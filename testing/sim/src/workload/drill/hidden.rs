//! The drills in which a group must not reveal a topic that its member may not describe (security S12).

use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{GroupId, JoinGroupRequest};
use millrace_types::ErrorCode;
use millrace_types::acl::Permission;

use super::desk::{Desk, Line, Stop, is_among, only, succeeded};
use super::groups::{Member, subscribed};
use crate::options::PAYMENTS;
use crate::workload::security::requests::{ACLS, create_acls, delete_acls, text};
use crate::workload::security::rules::{CLOSED, VAULT, of_drill};

/// A classic member joins a KIP-848 group, and names a topic that is denied to it. An assignment would show that the
/// topic exists.
pub(super) async fn guess_a_name(desk: Desk) -> Result<(), Stop> {
    desk.find_coordinator(Line::Main).await?;
    let mut member = Member::new(&desk, "first");
    member.beat(subscribed(member.full(), PAYMENTS)).await?;
    // A subscription of version 0 with one topic and no user data.
    let length = u16::try_from(VAULT.len()).unwrap_or(0).to_be_bytes();
    let subscription = [&[0, 0, 0, 0, 0, 1][..], &length, VAULT.as_bytes(), &[0; 4]].concat();
    let protocol =
        JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(Bytes::from(subscription));
    let request = JoinGroupRequest::default()
        .with_group_id(GroupId(desk.name()))
        .with_session_timeout_ms(1_000)
        .with_rebalance_timeout_ms(1_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    let joined = desk.ask(Line::Main, 3, &request).await?;
    // The group was a KIP-848 one at that time only if its first member has not expired.
    member.beat(member.full()).await?;
    if joined.error_code == 0 {
        return Err(Stop::Violated("permitted", format!("a classic member has subscribed to {VAULT}")));
    }
    member.leave().await
}

/// A member subscribes by pattern, and loses the permission for a topic that it has been assigned.
pub(super) async fn revoke(desk: Desk) -> Result<(), Stop> {
    let set = async |permission| {
        let response = desk.ask(Line::Side, ACLS, &create_acls(&[of_drill(permission)])).await?;
        succeeded(only(response.results)?.error_code)
    };
    let is_hidden = async || {
        Ok::<_, Stop>(is_among(desk.describe(CLOSED).await?.error_code, &[ErrorCode::TopicAuthorizationFailed]))
    };
    let deleted = desk.ask(Line::Side, ACLS, &delete_acls([of_drill(Permission::Deny)].into_iter())).await?;
    succeeded(only(deleted.filter_results)?.error_code)?;
    set(Permission::Allow).await?;
    desk.find_coordinator(Line::Main).await?;
    let mut member = Member::new(&desk, "first");
    member.beat(member.full().with_subscribed_topic_regex(Some(text(CLOSED)))).await?;
    member.beat_until(Member::full, |assigned| !assigned.is_empty()).await?;
    set(Permission::Deny).await?;
    // The heartbeat is judged only if its broker refuses the topic before and after it.
    let was_hidden = is_hidden().await?;
    member.beat(member.full()).await?;
    if was_hidden && is_hidden().await? && !member.assigned.is_empty() {
        return Err(Stop::Violated(
            "permitted",
            format!("a heartbeat names {CLOSED}, which its member may not describe"),
        ));
    }
    member.leave().await
}
