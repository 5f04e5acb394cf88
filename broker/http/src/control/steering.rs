//! The control routes that wait for a state of the cluster, or move a leader.

use std::pin::pin;
use std::time::Duration;

use actix_web::http::StatusCode;
use millrace_node::fault::Faults;
use millrace_services::caller::Caller;
use millrace_services::groups::describe_group;
use millrace_services::input;
use millrace_services::moving::{PartitionMove, move_partition};
use millrace_types::TopicPartition;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Brokers, fault, missing};
use crate::error::ApiError;

const TIMEOUT_MS: u64 = 30_000;
const TIMEOUT_MAX_MS: u64 = 3_600_000;
const INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Hits {
    hits: Option<u64>,
    timeout_ms: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Members {
    members: Option<usize>,
    timeout_ms: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Leader {
    broker: Option<i32>,
}

fn optional<T: Default + DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    Ok(if body.trim_ascii().is_empty() { T::default() } else { input::read(body)? })
}

/// Repeats `look` until it returns a value. Otherwise it returns what it has seen instead.
async fn wait(
    timeout_ms: Option<u64>,
    look: impl AsyncFn() -> Result<Result<Value, String>, ApiError>,
) -> Result<Value, ApiError> {
    let timeout_ms = timeout_ms.unwrap_or(TIMEOUT_MS);
    if timeout_ms > TIMEOUT_MAX_MS {
        return Err(ApiError::bad(&"timeout_ms: a wait can take at most an hour"));
    }
    let mut limit = pin!(sleep(Duration::from_millis(timeout_ms)));
    loop {
        let seen = match look().await? {
            Ok(value) => return Ok(value),
            Err(seen) => seen,
        };
        tokio::select! {
            () = &mut limit => {
                let message = format!("after {timeout_ms} ms, {seen}");
                return Err(ApiError::new(StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT", message));
            }
            () = sleep(INTERVAL) => {}
        }
    }
}

/// Waits until a fault has hit some requests.
pub(super) async fn await_hits(faults: &Faults, id: &str, body: &[u8]) -> Result<Value, ApiError> {
    let Hits { hits, timeout_ms } = optional(body)?;
    let wanted = hits.unwrap_or(1);
    let look = async || {
        let found = faults.list().into_iter().find(|status| status.id.to_string() == id);
        let found = found.ok_or_else(|| missing(format!("there is no fault {id}; GET /dev/faults lists them")))?;
        if let Some(count) = found.fault.count.filter(|count| *count < wanted) {
            return Err(ApiError::bad(&format!("hits: the fault has the count {count}, so it never gets {wanted}")));
        }
        let seen = format!("fault {id} has {} of {wanted} hits", found.hits);
        Ok(if found.hits >= wanted { Ok(fault::show(&found)) } else { Err(seen) })
    };
    wait(timeout_ms, look).await
}

/// Waits until a group is stable.
pub(super) async fn await_group(brokers: &dyn Brokers, id: &str, body: &[u8]) -> Result<Value, ApiError> {
    let Members { members: wanted, timeout_ms } = optional(body)?;
    let look = async || {
        let group = match describe_group(running(brokers)?, id.to_owned()).await {
            Ok(group) => json!(group),
            Err(error) => return Ok(Err(error.message().to_owned())),
        };
        let state = group["state"].as_str().unwrap_or_default();
        let members = group["members"].as_array().map_or(0, Vec::len);
        let is_reached =
            if wanted == Some(0) { members == 0 } else { state == "Stable" && wanted.is_none_or(|it| it == members) };
        let seen = format!("group {id} is {state} with {members} member(s)");
        Ok(if is_reached { Ok(json!({"id": id, "state": state, "members": members})) } else { Err(seen) })
    };
    wait(timeout_ms, look).await
}

/// Moves the leadership of a partition, by default to another in-sync replica. It returns when all brokers know that.
pub(super) async fn move_leader(
    brokers: &dyn Brokers,
    topic: &str,
    number: &str,
    body: &[u8],
) -> Result<Value, ApiError> {
    let Leader { broker: wanted } = optional(body)?;
    let caller = running(brokers)?;
    let image = caller.node.directory.image();
    let found =
        image.topic(topic).zip(number.parse().ok()).filter(|(topic, number)| topic.assignment(*number).is_some());
    let (known, number) = found.ok_or_else(|| missing(format!("there is no partition {topic}-{number}")))?;
    let at = TopicPartition::new(known.id, number);
    let leader = match wanted {
        Some(leader) => leader,
        None => other_replica(&caller, at).ok_or_else(|| {
            let message = format!("{topic}-{number} has no other replica in sync, as with a single broker");
            ApiError::new(StatusCode::CONFLICT, "PREFERRED_LEADER_NOT_AVAILABLE", message)
        })?,
    };
    let wanted = PartitionMove { replicas: None, leader: Some(leader), dry_run: false };
    move_partition(caller, topic.to_owned(), number, wanted).await?;
    let knows = |broker: &Caller| broker.node.directory.leader(&at).is_some_and(|present| present.broker.0 == leader);
    let look = async || {
        let moved = json!({"topic": topic, "partition": number, "leader": leader});
        Ok(if brokers.running().iter().all(knows) {
            Ok(moved)
        } else {
            Err("a broker names another leader".to_owned())
        })
    };
    wait(None, look).await
}

fn other_replica(caller: &Caller, at: TopicPartition) -> Option<i32> {
    let directory = &caller.node.directory;
    let present = directory.leader(&at)?;
    present.in_sync.iter().find(|id| **id != present.broker && directory.is_reachable(**id)).map(|id| id.0)
}

fn running(brokers: &dyn Brokers) -> Result<Caller, ApiError> {
    let none = || ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "BROKER_NOT_AVAILABLE", "no broker runs".to_owned());
    brokers.running().into_iter().next().ok_or_else(none)
}
