//! Lists the moves of replicas that are under way, and describes those that a change would begin.

use std::collections::VecDeque;

use millrace_metadata::moves::{PlannedMove, moving};
use millrace_metadata::{Assignment, Image};
use millrace_types::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::caller::Caller;
use crate::error::ServiceError;
use crate::paging::Paging;

/// The most moves that a preview names.
const PREVIEWED_MAX: usize = 1_000;

/// A partition whose replicas are moving.
#[derive(Debug, Serialize, ToSchema)]
pub struct RunningMove {
    /// The topic's name.
    topic: String,
    /// The partition index.
    partition: i32,
    /// The replicas before the move. To cancel the move, move the partition to them.
    from: Vec<i32>,
    /// The replicas after the move, the preferred leader first.
    to: Vec<i32>,
    /// The new replicas that are not in sync yet.
    catching_up: Vec<i32>,
    /// The number of the operation that has begun the move; `null` if a client has.
    operation: Option<u64>,
    /// The cause, if the move cannot advance.
    waits_for: Option<String>,
}

/// The filter that only the list of moves has.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct MoveFilter {
    /// Only the moves of this topic.
    topic: Option<String>,
}

/// Returns the number of running moves that pass the filters, and one page of them.
pub fn list(caller: &Caller, filter: &MoveFilter, paging: &Paging) -> Result<(usize, Vec<RunningMove>), ServiceError> {
    let order = paging.order(&["topic"])?;
    let image = caller.node.directory.image();
    let is_wanted = |name: &str| paging.matches(name) && filter.topic.as_deref().is_none_or(|wanted| wanted == name);
    let wanted = moving(&image).filter(|(_, topic, _)| is_wanted(&topic.name));
    let mut moves: Vec<_> = wanted.map(|(at, topic, known)| running(caller, at, &topic.name, known)).collect();
    moves.sort_by(|a, b| order.compare(Some((&a.topic, a.partition)), Some((&b.topic, b.partition))));
    Ok((moves.len(), paging.page(moves)?))
}

fn running(caller: &Caller, at: TopicPartition, topic: &str, known: &Assignment) -> RunningMove {
    let leader = caller.node.directory.leader(&at);
    let is_in_sync = |id: &BrokerId| leader.as_ref().is_some_and(|leader| leader.in_sync.contains(id));
    let new = known.target_replicas().iter().filter(|id| !known.replicas.contains(id));
    let is_away = |id: &BrokerId| !caller.node.directory.is_reachable(*id);
    let waits_for = match known.target_hosts().find(is_away) {
        Some(id) => Some(format!("broker {id} is unreachable")),
        None if leader.is_none() => Some("the partition has no leader".to_owned()),
        None => None,
    };
    RunningMove {
        topic: topic.to_owned(),
        partition: at.partition,
        from: numbers(&known.replicas),
        to: numbers(known.target_replicas()),
        catching_up: new.filter(|id| !is_in_sync(id)).map(|id| id.0).collect(),
        operation: known.reassignment.as_ref().and_then(|target| target.operation),
        waits_for,
    }
}

fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

/// The moves that a change would begin.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct MovesPreview {
    /// The first 1,000 moves.
    moves: Vec<PreviewedMove>,
    /// The number of all moves.
    total: usize,
    /// An estimate of the bytes that all moves copy.
    bytes: u64,
    /// The number of partitions that would wait, since too few brokers are reachable or have room.
    unplaced: u64,
}

/// A move that a change would begin.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct PreviewedMove {
    /// The topic's name.
    topic: String,
    /// The partition index.
    partition: i32,
    /// The replicas before the move.
    from: Vec<i32>,
    /// The replicas after the move, the preferred leader first.
    to: Vec<i32>,
    /// An estimate of the bytes that it copies.
    bytes: u64,
}

impl MovesPreview {
    pub(crate) fn new(image: &Image, planned: &VecDeque<PlannedMove>, unplaced: u64) -> Self {
        let previewed = |PlannedMove { step, bytes }: &PlannedMove| {
            Some(PreviewedMove {
                topic: image.topic_by_id(step.topic)?.name.to_string(),
                partition: step.partition,
                from: numbers(&step.from),
                to: numbers(&step.to),
                bytes: *bytes,
            })
        };
        Self {
            moves: planned.iter().filter_map(previewed).take(PREVIEWED_MAX).collect(),
            total: planned.len(),
            bytes: planned.iter().map(|one| one.bytes).sum(),
            unplaced,
        }
    }
}
