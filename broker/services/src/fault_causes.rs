//! Brings about the real causes of the errors that a test injects, by the requests that would cause them in earnest.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{Either, join, select};
use futures_util::stream::poll_fn;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{self as m, ApiKey, GroupId};
use millrace_host::text;
use millrace_node::fault::{Aftermath, Cause, ErrorCode, Faults, Sender};

use crate::caller::Caller;
use crate::error::{ServiceError, StatusCode};
use crate::groups::abort_transaction;
use crate::lag::coordinators;

/// The member epoch by which a heartbeat leaves its group.
const LEAVING: i32 = -1;
/// The timeouts of the member that begins a rebalance. They are Java's, which a test's brokers must admit.
const SESSION_TIMEOUT_MS: i32 = 45_000;
/// The timeout of the producer that fences another. It begins no transaction, so every broker admits the least one.
const TRANSACTION_TIMEOUT_MS: i32 = 1;
const INTERVAL: Duration = Duration::from_millis(2);

/// Serves the causes for this broker's requests, until it stops.
pub(crate) async fn serve(broker: Caller, faults: Faults) {
    let causes = poll_fn(|context| faults.poll_cause(broker.me().0, context).map(Some));
    let serve_one = async |cause: Cause| {
        if let Err(error) = bring_about(&broker, &cause).await {
            tracing::warn!(%error, aftermath = ?cause.aftermath, "an injected error lacks the state of the real one");
        }
    };
    causes.for_each_concurrent(None, serve_one).await;
}

async fn bring_about(broker: &Caller, cause: &Cause) -> Result<(), ServiceError> {
    let Cause { aftermath, api, sender, .. } = cause;
    match (aftermath, sender.groups.first(), sender.transactional_ids.first()) {
        (Aftermath::MemberRemoved, Some(group), _) if !sender.member.is_empty() => {
            remove_member(broker, *api, group, sender).await
        }
        (Aftermath::Rebalance, Some(group), _) => rebalance(broker, group).await,
        (Aftermath::ProducerFenced, _, Some(id)) => match abort_transaction(broker.clone(), id.clone()).await {
            // The request would have begun the transaction.
            Err(error) if error.status() == StatusCode::NOT_FOUND => fence(broker, id).await,
            aborted => aborted,
        },
        // The sender is no member, or has no transactional id.
        _ => Ok(()),
    }
}

/// Gives a further epoch to a transactional id that has no open transaction.
async fn fence(broker: &Caller, id: &str) -> Result<(), ServiceError> {
    let to = coordinators::of_transaction(broker, id).await?;
    let request = m::InitProducerIdRequest::default()
        .with_transactional_id(Some(m::TransactionalId(text(id))))
        .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
    loop {
        match broker.ask(to, &request, 4).await?.error_code {
            // The markers of the last transaction are still on their way.
            code if code == ErrorCode::ConcurrentTransactions.code() => broker.host.sleep(INTERVAL).await,
            code => return ServiceError::check(code, None),
        }
    }
}

/// A commit does not tell the protocol of its member, so it leaves by each. The group refuses the wrong ones.
async fn remove_member(broker: &Caller, api: ApiKey, group: &str, sender: &Sender) -> Result<(), ServiceError> {
    let to = coordinators::find(broker, group).await?;
    let id = GroupId(text(group));
    let member = text(&sender.member);
    let is_commit = matches!(api, ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit);
    if is_commit || matches!(api, ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::Heartbeat) {
        broker.ask(to, &leave(group, &sender.member, sender.instance.as_deref()), 3).await?;
    }
    if is_commit || api == ApiKey::ConsumerGroupHeartbeat {
        let request = m::ConsumerGroupHeartbeatRequest::default().with_group_id(id.clone());
        broker.ask(to, &request.with_member_id(member.clone()).with_member_epoch(LEAVING), 1).await?;
    }
    if is_commit || api == ApiKey::StreamsGroupHeartbeat {
        let request = m::StreamsGroupHeartbeatRequest::default().with_group_id(id.clone());
        broker.ask(to, &request.with_member_id(member.clone()).with_member_epoch(LEAVING), 0).await?;
    }
    if api == ApiKey::ShareGroupHeartbeat {
        let request = m::ShareGroupHeartbeatRequest::default().with_group_id(id);
        broker.ask(to, &request.with_member_id(member).with_member_epoch(LEAVING), 1).await?;
    }
    Ok(())
}

fn leave(group: &str, member: &str, instance: Option<&str>) -> m::LeaveGroupRequest {
    let member = MemberIdentity::default().with_member_id(text(member)).with_group_instance_id(instance.map(text));
    m::LeaveGroupRequest::default().with_group_id(GroupId(text(group))).with_members(vec![member])
}

/// Lets a further member join a stable classic group, and leave at once.
async fn rebalance(broker: &Caller, group: &str) -> Result<(), ServiceError> {
    let to = coordinators::find(broker, group).await?;
    let describe = m::DescribeGroupsRequest::default().with_groups(vec![GroupId(text(group))]);
    // This version refuses a group of another type.
    let stable = async || {
        let found = broker.ask(to, &describe, 6).await?.groups.pop();
        Ok::<_, ServiceError>(found.filter(|found| ["Stable", "CompletingRebalance"].contains(&&*found.group_state)))
    };
    let Some(found) = stable().await? else { return Ok(()) };
    let metadata = found.members.first().map(|member| member.member_metadata.clone()).unwrap_or_default();
    let request = m::JoinGroupRequest::default()
        .with_group_id(found.group_id)
        .with_session_timeout_ms(SESSION_TIMEOUT_MS)
        .with_rebalance_timeout_ms(SESSION_TIMEOUT_MS)
        .with_protocol_type(found.protocol_type)
        .with_protocols(vec![
            JoinGroupRequestProtocol::default().with_name(found.protocol_data).with_metadata(metadata),
        ]);
    let member = broker.ask(to, &request, 5).await?.member_id;
    let request = request.with_member_id(member.clone());
    let rebalancing = async {
        while stable().await?.is_some() {
            broker.host.sleep(INTERVAL).await;
        }
        Ok::<_, ServiceError>(())
    };
    // The join waits for the other members. It ends sooner only if it is refused.
    let joining = Box::pin(broker.ask(to, &request, 5));
    match select(joining, Box::pin(rebalancing)).await {
        Either::Left((joined, _)) => ServiceError::check(joined?.error_code, None),
        Either::Right((begun, joining)) => {
            let (left, _) = join(broker.ask(to, &leave(group, &member, None), 3), joining).await;
            left.and(begun)
        }
    }
}
