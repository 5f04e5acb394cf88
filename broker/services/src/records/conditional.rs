//! Appends one batch with conditions. It has three outcomes: written, refused, or unknown.

use std::time::Duration;

use kafka_protocol::messages::ProduceRequest;
use millrace_client::core::kv;
use millrace_client::{ClientError, ProducerRecord};
use millrace_cluster::calls::CALL_TIMEOUT;
use millrace_host::RetryBudget;
use millrace_protocol::conditional::known_header;
use millrace_types::{ErrorCode, Offset};

use super::topic::{TIMEOUT, Topic};
use crate::error::{ServiceError, StatusCode};

/// The first version of `Produce` that names a topic by its id.
const VERSION: i16 = 13;

/// Whether the name of a header begins with one of `starts`, in any letter case.
pub(super) fn has_header(records: &[ProducerRecord], starts: &[&str]) -> bool {
    let mut names = records.iter().flat_map(|record| &record.headers).map(|header| header.key.trim_ascii());
    names
        .any(|name| starts.iter().any(|start| name.get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start))))
}

/// Whether a record has a condition. On a topic with the setting, a misspelled one counts too.
pub(super) fn has_conditions(topic: &Topic, records: &[ProducerRecord]) -> bool {
    match topic.setting(|it| it.conditional_bytes) {
        Some(_) => has_header(records, &["millrace."]),
        None => records.iter().flat_map(|it| &it.headers).any(|header| known_header(header.key.as_bytes()).is_some()),
    }
}

/// Sends `request` at most once, and returns the offset of its batch. The batch may `wait` in the leader.
///
/// After any error but `OUTCOME_UNKNOWN`, nothing is written.
pub(super) async fn append(
    topic: &Topic,
    partition: i32,
    mut request: ProduceRequest,
    wait: Duration,
) -> Result<Offset, ServiceError> {
    request.topic_data.iter_mut().for_each(|data| data.topic_id = topic.public_id.0);
    let mutes = &topic.caller.records.produces;
    let retry_budget = RetryBudget::new(&topic.caller, TIMEOUT);
    topic.wait_for_quota(mutes, topic.now().after(TIMEOUT)).await?;
    let leader = topic.wait_for_leader(partition, retry_budget).await?;
    let response = topic.caller.ask_within(leader, &request, VERSION, CALL_TIMEOUT + wait).await;
    let response = response.map_err(|it| if it.status() == StatusCode::FORBIDDEN { it } else { unknown(&it) })?;
    topic.throttle(mutes, response.throttle_time_ms);
    kv::produce_outcome(&response).map_err(|error| {
        let refusal = refusal(&error);
        let lacks_replicas = matches!(error, ClientError::Broker { code: ErrorCode::NotEnoughReplicas, .. });
        if lacks_replicas || refusal.status() < StatusCode::INTERNAL_SERVER_ERROR { refusal } else { unknown(&refusal) }
    })
}

/// Converts a leader's error. The status is below 500 only for errors that precede an append.
pub(super) fn refusal(error: &ClientError) -> ServiceError {
    let ClientError::Broker { code, message, .. } = error else {
        return error.unmet().map_or_else(|| ServiceError::internal(error.to_string()), ServiceError::from);
    };
    let status = match code {
        ErrorCode::TopicAuthorizationFailed => StatusCode::FORBIDDEN,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorCode::InvalidRecord
        | ErrorCode::InvalidTimestamp
        | ErrorCode::InvalidTopicException
        | ErrorCode::PolicyViolation => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    let message = message.as_deref().filter(|it| !it.is_empty()).unwrap_or_else(|| code.message());
    ServiceError::new(status, &code.name(), message.to_owned())
}

/// The error for a write whose outcome is unknown.
pub fn unknown(cause: &dyn std::fmt::Display) -> ServiceError {
    let message = format!("the write may have happened, or may still happen; read before you repeat it ({cause})");
    ServiceError::new(StatusCode::GATEWAY_TIMEOUT, "OUTCOME_UNKNOWN", message)
}
