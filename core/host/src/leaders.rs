//! Groups partitions by their leaders, and asks again for those that have failed.

use std::collections::BTreeMap;

use futures_util::future::{LocalBoxFuture, join_all};
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_types::{BrokerId, LeaderEpoch};
use uuid::Uuid;

use crate::answer::{Answer, Failure};
use crate::host::Brokers;
use crate::retry_budget::RetryBudget;

/// A topic's name and a partition's index.
pub type PartitionName<'a> = (&'a str, i32);

/// The leader of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// The broker that gets the request.
    pub broker: BrokerId,
    /// A leader in another epoch refuses a read, unless this is -1.
    pub epoch: LeaderEpoch,
    /// The topic's id on the wire, for the versions of a request that have no name.
    pub topic_id: Uuid,
}

/// The way to the leaders of one cluster. A request names a partition at most once, and gets its answers in that order.
#[derive(Clone, Copy)]
pub struct LeaderClient<'a> {
    /// Carries the requests.
    pub brokers: &'a dyn Brokers,
    /// Finds the leader of a topic's partition, before each attempt.
    pub leaders: &'a dyn Fn(&str, i32) -> Option<Leader>,
    /// The time in which a failed partition is tried again.
    pub retry_budget: RetryBudget<'a>,
}

/// The partitions of one request, at least one: the position of each among the places, and its leader.
pub(crate) type LeaderPartitions = [(usize, Leader)];

/// Takes a partition's outcome from a response. The reader keeps the value of a success if this returns its position.
pub(crate) type TakeOutcome<'a> = dyn FnMut(PartitionName<'_>, Answer<()>) -> Option<usize> + 'a;

/// One kind of request. It has no type parameter, so that the rounds are compiled once.
pub(crate) struct PartitionRequest<'a> {
    pub(crate) api: &'static str,
    pub(crate) places: &'a [PartitionName<'a>],
    pub(crate) is_idempotent: bool,
    /// The most partitions in one request.
    pub(crate) most: usize,
    pub(crate) build: &'a dyn Fn(&LeaderPartitions) -> RequestKind,
    pub(crate) read: &'a mut dyn FnMut(ResponseKind, &mut TakeOutcome<'_>),
}

impl LeaderClient<'_> {
    pub(crate) fn run<'a>(&'a self, exchange: PartitionRequest<'a>) -> LocalBoxFuture<'a, Vec<Answer<()>>> {
        Box::pin(async move {
            let PartitionRequest { api, places, is_idempotent, most, build, read } = exchange;
            let mut answers = vec![Ok(()); places.len()];
            let mut open = Vec::from_iter(0..places.len());
            loop {
                let mut note = |at: usize, answer: Answer<()>| {
                    let was_unknown = answers[at].as_ref().is_err_and(Failure::is_unknown);
                    answers[at] = answer.map_err(|failure| failure.after(was_unknown));
                };
                let mut by_leader = BTreeMap::<BrokerId, Vec<_>>::new();
                for &at in &open {
                    let (topic, partition) = places[at];
                    if let Some(leader) = (self.leaders)(topic, partition) {
                        by_leader.entry(leader.broker).or_default().push((at, leader));
                    } else {
                        let cause = ClientError::NoLeader { topic: topic.into(), partition, replicas: [].into() };
                        note(at, Err(Failure::Refused(cause)));
                    }
                }
                // All leaders at once, so that one that hangs delays no other.
                let results = join_all(by_leader.values().map(|led| self.send(led, most, build))).await;
                for (led, (responses, error)) in by_leader.values().zip(results) {
                    let mut unanswered = BTreeMap::<&str, BTreeMap<i32, usize>>::new();
                    for &(at, _) in led {
                        unanswered.entry(places[at].0).or_default().insert(places[at].1, at);
                    }
                    let mut is_answered = vec![false; places.len()];
                    for response in responses {
                        read(response, &mut |(topic, partition), answer| {
                            let at = unanswered.get_mut(topic)?.remove(&partition)?;
                            is_answered[at] = true;
                            note(at, answer);
                            Some(at)
                        });
                    }
                    for &(at, _) in led.iter().filter(|(at, _)| !is_answered[*at]) {
                        note(at, Err(error.clone().map_or_else(|| Failure::missing(api), Failure::Unknown)));
                    }
                }
                open.retain(|at| answers[*at].as_ref().is_err_and(|failure| failure.allows_retry(is_idempotent)));
                if open.is_empty() || !self.retry_budget.pause().await {
                    return answers;
                }
            }
        })
    }

    /// Sends one leader its requests in turn, up to the first that gets no response.
    async fn send(
        &self,
        led: &LeaderPartitions,
        most: usize,
        build: &dyn Fn(&LeaderPartitions) -> RequestKind,
    ) -> (Vec<ResponseKind>, Option<ClientError>) {
        let mut responses = Vec::new();
        for some in led.chunks(most) {
            match self.brokers.ask(Target::Broker(some[0].1.broker.0), build(some)).await {
                Ok(response) => responses.push(response),
                Err(error) => return (responses, Some(error)),
            }
        }
        (responses, None)
    }
}
