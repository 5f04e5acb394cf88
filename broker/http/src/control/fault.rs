//! A fault as JSON.

use std::time::Duration;

use millrace_node::api::APIS;
use millrace_node::fault::{Action, ApiKey, ErrorCode, Fault, FaultStatus, Selection};
use serde::Deserialize;
use serde_json::{Value, json};

/// A misspelt condition is refused, since the fault would otherwise hit all requests.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewFault {
    action: String,
    api: Option<Value>,
    topic: Option<String>,
    partition: Option<i32>,
    group: Option<String>,
    transactional_id: Option<String>,
    client: Option<String>,
    broker: Option<i32>,
    count: Option<i64>,
    error: Option<Value>,
    delay_ms: Option<u64>,
}

pub(super) fn parse(body: &[u8]) -> Result<(Fault, Selection), String> {
    let new: NewFault = millrace_services::input::read(body)
        .map_err(|error| format!("the body is no fault in JSON: {}", error.message()))?;
    let action = match (plain(&new.action).as_str(), &new.error, new.delay_ms) {
        ("error", code, None) => Action::Error(code.as_ref().map_or(Ok(ErrorCode::RequestTimedOut), error_code)?),
        ("delay", None, millis) => Action::Delay(Duration::from_millis(millis.unwrap_or(1_000))),
        ("disconnectbefore", None, None) => Action::DisconnectBefore,
        ("disconnectafter", None, None) => Action::DisconnectAfter,
        ("error" | "delay" | "disconnectbefore" | "disconnectafter", ..) => {
            return Err("`error` belongs only to the action error, and `delay_ms` only to the action delay".to_owned());
        }
        _ => {
            return Err(format!(
                "`{}` is no action; use error, delay, disconnect-before or disconnect-after",
                new.action
            ));
        }
    };
    let count = match new.count.unwrap_or(1) {
        -1 => None,
        count @ 1.. => Some(count.unsigned_abs()),
        count => return Err(format!("`count` is {count}; use a number from 1 on, or -1 for no limit")),
    };
    let api = new.api.as_ref().map(api_key).transpose()?;
    let selection = Selection { partition: new.partition, group: new.group, transactional_id: new.transactional_id };
    Ok((Fault { action, api, topic: new.topic, client: new.client, broker: new.broker, count }, selection))
}

pub(super) fn show(status: &FaultStatus) -> Value {
    let fault = &status.fault;
    let (action, error, delay_ms) = match fault.action {
        Action::Error(code) => ("error", Some(code.name()), None),
        Action::Delay(delay) => ("delay", None, u64::try_from(delay.as_millis()).ok()),
        Action::DisconnectBefore => ("disconnect-before", None, None),
        Action::DisconnectAfter => ("disconnect-after", None, None),
    };
    let number = |count: Option<u64>| count.and_then(|count| i64::try_from(count).ok()).unwrap_or(-1);
    json!({
        "id": status.id,
        "action": action,
        "error": error,
        "delay_ms": delay_ms,
        "api": fault.api.map(|api| format!("{api:?}")),
        "topic": fault.topic,
        "partition": status.selection.partition,
        "group": status.selection.group,
        "transactional_id": status.selection.transactional_id,
        "client": fault.client,
        "broker": fault.broker,
        "count": number(fault.count),
        "hits": status.hits,
        "remaining": number(status.remaining()),
    })
}

fn api_key(wanted: &Value) -> Result<ApiKey, String> {
    let all: Vec<ApiKey> = APIS.iter().map(|api| api.key).collect();
    let found = all.iter().copied().find(|key| names(wanted, &format!("{key:?}"), *key as i16));
    found.ok_or_else(|| format!("the broker has no API {wanted}; use one of {all:?}"))
}

fn error_code(wanted: &Value) -> Result<ErrorCode, String> {
    let found = (-1..=255).map(ErrorCode::from_code).find(|code| names(wanted, &code.name(), code.code()));
    // librdkafka and its bindings still use the old names of these codes.
    let old = [("NOT_LEADER_FOR_PARTITION", 6), ("UNKNOWN_TOPIC_OR_PART", 3), ("MSG_SIZE_TOO_LARGE", 10)];
    let old =
        old.into_iter().find(|(name, code)| names(wanted, name, *code)).map(|(_, code)| ErrorCode::from_code(code));
    found.or(old).ok_or_else(|| {
        format!("{wanted} is no error of Kafka; use a name such as NOT_LEADER_OR_FOLLOWER, or its number")
    })
}

/// Whether `wanted` is this name in any usual spelling, or this number.
fn names(wanted: &Value, name: &str, number: i16) -> bool {
    let is_named = |text: &str| plain(text) == plain(name) || text.parse::<i16>() == Ok(number);
    wanted.as_i64() == Some(i64::from(number)) || wanted.as_str().is_some_and(is_named)
}

fn plain(name: &str) -> String {
    name.replace(['_', '-', ' '], "").to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_are_read() {
        let expected = Fault::once(ApiKey::ListOffsets, Action::Error(ErrorCode::NotLeaderOrFollower));
        for (api, error) in [
            (json!("ListOffsets"), json!("NOT_LEADER_OR_FOLLOWER")),
            (json!("LIST_OFFSETS"), json!("NotLeaderForPartition")),
            (json!(2), json!(6)),
        ] {
            let body = json!({"action": "error", "api": api, "error": error, "topic": null}).to_string();
            assert_eq!(parse(body.as_bytes()).unwrap().0, expected);
        }
    }

    #[test]
    fn a_mistake_is_named() {
        for (body, named) in [
            (r#"{"action":"disconnect"}"#, "disconnect-after"),
            (r#"{"action":"delay","topics":"t"}"#, "topics"),
            (r#"{"action":"delay","error":6}"#, "belongs"),
            (r#"{"action":"delay","count":0}"#, "-1"),
            (r#"{"action":"delay","api":"Send"}"#, "Produce"),
            (r#"{"action":"error","error":250}"#, "250"),
        ] {
            assert!(parse(body.as_bytes()).unwrap_err().contains(named), "{body}");
        }
    }
}
