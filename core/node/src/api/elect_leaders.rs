//! `ElectLeaders` (key 43): requests preferred or unclean leader elections (KIP-460).
//!
//! [`LeaderRacks`] names the preferred leader, usually the first replica. Every broker can serve the request, because
//! [`millrace_cluster::leaders`] can ask a leader on any broker to hand over its leadership.
//!
//! Unclean elections are never carried out on a client's request. While a majority of the replicas is available, they
//! elect a leader on their own without losing records. If the majority is lost, only the operator can force a recovery.
//!
//! The broker asks the current leader to hand over, with the message `Transfer`, and answers when the preferred replica
//! leads. The errors are:
//!
//! - ELECTION_NOT_NEEDED if the preferred replica leads already;
//! - PREFERRED_LEADER_NOT_AVAILABLE if the partition has no leader, or the preferred replica is unreachable or out of
//!   sync;
//! - REQUEST_TIMED_OUT if the preferred replica does not announce its leadership in time;
//! - ELIGIBLE_LEADERS_NOT_AVAILABLE for an unclean election.

mod waiting;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::elect_leaders_response::PartitionResult;
use kafka_protocol::messages::{ApiKey, ElectLeadersRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::{Image, LeaderRacks, Topic};
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, ErrorCode, Instant, TopicPartition};

use self::waiting::PendingElections;
use super::access::Resource;
use super::{Api, Context, Step, lookup};
use crate::call::Call;
use crate::wire::{self, WireError};
use crate::{deadline, fidelity};

/// The API `ElectLeaders`.
pub(super) const API: Api = Api { key: ApiKey::ElectLeaders, min: 0, advertised_min: 0, max: 2, handle };

/// From this version on, the response has a top-level error code.
const TOP_ERROR_FROM: i16 = 1;
/// The error message for a refused unclean election.
const NO_UNCLEAN: &str = "The partition has no leader, and a replica that may lack acknowledged records is never elected: \
                          it gets a leader when a majority of its replicas is available again.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Election {
    Preferred,
    Unclean,
}

/// The outcome of an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Known(ErrorCode),
    /// The call with this token will return the outcome.
    Asked(u64),
}

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: ElectLeadersRequest = wire::decode(body, cx.version)?;
    let image = cx.image();
    let deadline = deadline::after_ms(cx.now, deadline::of_change(request.timeout_ms));
    let election = match request.election_type {
        0 => Ok(Election::Preferred),
        1 => Ok(Election::Unclean),
        _ => Err(ErrorCode::InvalidRequest),
    };
    let timed = fidelity::check_timeout(cx.fidelity(), request.timeout_ms).map_err(|error| error.code);
    let election = cx.require(Operation::Alter, Resource::Cluster).and(timed).and(election);
    let mut electing = PendingElections::new(deadline);
    match request.topic_partitions {
        None => {
            if let Ok(election) = election {
                all(cx, &image, election, &mut electing);
            }
        }
        Some(topics) => {
            let mut wanted: BTreeMap<TopicName, BTreeSet<i32>> = BTreeMap::new();
            for topic in topics {
                wanted.entry(topic.topic).or_default().extend(topic.partitions);
            }
            for (name, numbers) in wanted {
                named(cx, &image, election, name, numbers, &mut electing);
            }
        }
    }
    if cx.version >= TOP_ERROR_FROM {
        electing.response.error_code = election.err().unwrap_or(ErrorCode::None).code();
    }
    electing.begin(cx)
}

/// Handles a request for all partitions. As in Kafka, partitions that need no election are left out of the response.
fn all(cx: &mut Context<'_>, image: &Image, election: Election, electing: &mut PendingElections) {
    let racks = LeaderRacks::of(image);
    for topic in image.topics() {
        let leaders = racks.leaders(topic);
        electing.topic(TopicName(StrBytes::from_string(topic.name.to_string())));
        for number in 0..topic.partition_count() {
            let outcome = elect(cx, topic, &leaders, number, election, electing.deadline);
            if outcome != Outcome::Known(ErrorCode::ElectionNotNeeded) {
                electing.push(partition(number, election, outcome), outcome);
            }
        }
    }
}

fn named(
    cx: &mut Context<'_>,
    image: &Image,
    election: Result<Election, ErrorCode>,
    name: TopicName,
    numbers: BTreeSet<i32>,
    electing: &mut PendingElections,
) {
    let topic = lookup::topic_by_name(image, &name);
    let leaders = topic.map(|topic| LeaderRacks::of(image).leaders(topic)).unwrap_or_default();
    electing.topic(name.clone());
    for number in numbers {
        let (kind, outcome) = match (election, topic) {
            (Err(error), _) | (_, Err(error)) => (Election::Preferred, Outcome::Known(error)),
            (Ok(election), Ok(topic)) => (election, elect(cx, topic, &leaders, number, election, electing.deadline)),
        };
        let mut row = partition(number, kind, outcome);
        if election.is_ok() && topic.is_err() {
            row.error_message = Some(StrBytes::from_string(format!("No such topic as {:.249}", name.as_str())));
        }
        electing.push(row, outcome);
    }
}

/// Asks the partition's leader to hand over to the preferred replica. Returns an error code instead if the election is
/// unnecessary or impossible. An unclean election always gets an error code. `leaders` has the topic's preferred ones.
fn elect(
    cx: &mut Context<'_>,
    topic: &Topic,
    leaders: &[Option<BrokerId>],
    number: i32,
    election: Election,
    deadline: Instant,
) -> Outcome {
    let Some(preferred) = usize::try_from(number).ok().and_then(|at| leaders.get(at)) else {
        return Outcome::Known(ErrorCode::UnknownTopicOrPartition);
    };
    let at = TopicPartition::new(topic.id, number);
    let leader = cx.directory.leader(&at);
    if election == Election::Unclean {
        let error =
            if leader.is_some() { ErrorCode::ElectionNotNeeded } else { ErrorCode::EligibleLeadersNotAvailable };
        return Outcome::Known(error);
    }
    match (leader, *preferred) {
        (Some(leader), Some(preferred)) if leader.broker == preferred => Outcome::Known(ErrorCode::ElectionNotNeeded),
        (Some(leader), Some(to)) if leader.in_sync.contains(&to) && cx.directory.is_reachable(to) => {
            Outcome::Asked(cx.call(Call::Elect { partition: at, to, deadline }))
        }
        _ => Outcome::Known(ErrorCode::PreferredLeaderNotAvailable),
    }
}

/// Returns a partition's entry in the response. If the election is still in progress, the entry holds a timeout error,
/// which the election's result replaces later.
fn partition(number: i32, election: Election, outcome: Outcome) -> PartitionResult {
    let error = match outcome {
        Outcome::Known(error) => error,
        Outcome::Asked(_) => ErrorCode::RequestTimedOut,
    };
    let unclean = election == Election::Unclean && error == ErrorCode::EligibleLeadersNotAvailable;
    let text = if unclean { NO_UNCLEAN } else { error.message() };
    PartitionResult::default()
        .with_partition_id(number)
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_static_str(text)))
}

#[cfg(test)]
mod tests;
