//! Common code of `ListGroups` and `ListTransactions`.
//!
//! A client joins the lists of all brokers, and cannot see that a partition without a leader is in none of them. So a
//! list waits or fails during an election. A partition that stays offline is left out, as in Kafka, because tools must
//! still see the others.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_cluster::leaders::LeaderQuery;
use millrace_coordinator::GroupResponse;
use millrace_coordinator::transaction::TransactionResponse;
use millrace_metadata::Topic;
use millrace_types::{ErrorCode, Instant, TopicPartition};

use super::elections::NeededLeaders;
use super::{Context, Step, gather};
use crate::call::{Answer, Call};
use crate::wire::{Frame, WireError};

/// The partitions that must have a coordinator. The broker's own services account for each partition themselves, and
/// go on with the others.
fn required(cx: &Context<'_>, topic: Option<&Topic>) -> Vec<TopicPartition> {
    if cx.connection.origin.is_local {
        return Vec::new();
    }
    let Some(topic) = topic else { return Vec::new() };
    (0..topic.partition_count()).map(|number| TopicPartition::new(topic.id, number)).collect()
}

/// The elections that a list waits for, since not all clients repeat it.
pub(super) fn leaders(cx: &Context<'_>, topic: Option<&Topic>) -> NeededLeaders {
    NeededLeaders { asked: LeaderQuery::Partitions(required(cx, topic)), changes_nothing: false }
}

/// Makes `call` for each partition of `topic` on this broker. `finish` gets the API version and the answers, with an
/// additional error if a partition is in nobody's list. That error ends `grace` after the wait for its election.
pub(super) fn ask<F>(
    cx: &mut Context<'_>,
    topic: Option<&Topic>,
    grace: Duration,
    call: impl Fn(i32) -> Call,
    finish: F,
) -> Result<Step, WireError>
where
    F: FnOnce(i16, Vec<Answer>) -> Result<Frame, WireError> + Send + 'static,
{
    let me = cx.settings.broker_id;
    let mut unlisted = BTreeSet::from_iter(required(cx, topic));
    let here: Vec<TopicPartition> = topic.into_iter().flat_map(|topic| topic.partitions_on(me)).collect();
    let calls = here.clone().into_iter().map(|at| call(at.partition));
    gather::until(cx, calls, Instant::NEVER, move |cx, mut answers| {
        for (at, _) in here.iter().zip(&answers).filter(|(_, answer)| !is_elsewhere(answer)) {
            unlisted.remove(at);
        }
        answers.retain(|answer| !is_elsewhere(answer));
        let is_expected = |at: &TopicPartition| match cx.directory.leader(at) {
            Some(leader) => leader.broker == me,
            None => cx.directory.leaderless().deadline(at).is_some_and(|end| cx.now.instant < end.after(grace)),
        };
        if unlisted.iter().any(is_expected) {
            // The Java client repeats both lists only after this code.
            answers.push(Answer::Gone(ErrorCode::CoordinatorLoadInProgress));
        }
        finish(cx.version, answers).map(Step::Reply)
    })
}

const fn is_elsewhere(answer: &Answer) -> bool {
    matches!(
        answer,
        Answer::Gone(ErrorCode::NotCoordinator)
            | Answer::Group(GroupResponse::Failed(ErrorCode::NotCoordinator))
            | Answer::Transaction(TransactionResponse::Failed(ErrorCode::NotCoordinator))
    )
}
