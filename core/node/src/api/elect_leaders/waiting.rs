//! Waits for the elections that a request has started.

use std::task::Poll;

use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use millrace_types::{ErrorCode, Instant};

use super::Outcome;
use crate::api::{Context, Event, Progress, Step, Waiting};
use crate::call::Answer;
use crate::wire::WireError;

/// An ElectLeaders response under construction. Each partition's entry holds a timeout error until its election ends.
pub(super) struct PendingElections {
    pub(super) response: ElectLeadersResponse,
    pub(super) deadline: Instant,
    /// Maps the token of each election call to the (topic, partition) position of its result in `response`. Sorted by
    /// token.
    slots: Vec<(u64, (usize, usize))>,
    left: usize,
}

impl PendingElections {
    pub(super) fn new(deadline: Instant) -> Self {
        Self { response: ElectLeadersResponse::default(), deadline, slots: Vec::new(), left: 0 }
    }

    /// Starts a new topic in the response. Partitions added afterwards belong to this topic.
    pub(super) fn topic(&mut self, name: TopicName) {
        self.response.replica_election_results.push(ReplicaElectionResult::default().with_topic(name));
    }

    pub(super) fn push(&mut self, row: PartitionResult, outcome: Outcome) {
        let at = self.response.replica_election_results.len().saturating_sub(1);
        let Some(topic) = self.response.replica_election_results.last_mut() else { return };
        topic.partition_result.push(row);
        if let Outcome::Asked(token) = outcome {
            self.slots.push((token, (at, topic.partition_result.len() - 1)));
            self.left += 1;
        }
    }

    /// Waits for the elections that the request started, or responds at once if there are none.
    pub(super) fn begin(self, cx: &Context<'_>) -> Result<Step, WireError> {
        if self.left > 0 { Ok(Step::Wait(Box::new(self))) } else { cx.reply(&self.response) }
    }

    fn answered(&mut self, cx: &mut Context<'_>, token: u64, answer: Answer) -> Progress {
        let Ok(slot) = self.slots.binary_search_by_key(&token, |slot| slot.0) else { return Ok(Poll::Pending) };
        let error = match answer {
            Answer::Elected(error) | Answer::Gone(error) => error,
            Answer::Partition(_)
            | Answer::Group(_)
            | Answer::Transaction(_)
            | Answer::Metadata(_)
            | Answer::Routed(_) => ErrorCode::UnknownServerError,
        };
        let row = self.slots.get(slot).and_then(|(_, (topic, partition))| {
            self.response.replica_election_results.get_mut(*topic)?.partition_result.get_mut(*partition)
        });
        if let Some(row) = row {
            row.error_code = error.code();
            row.error_message = (error != ErrorCode::None).then(|| StrBytes::from_static_str(error.message()));
        }
        self.left = self.left.saturating_sub(1);
        if self.left == 0 { cx.reply(&self.response).map(Poll::Ready) } else { Ok(Poll::Pending) }
    }
}

impl Waiting for PendingElections {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        match event {
            Event::Answer { token, answer } => self.answered(cx, token, answer),
            Event::Expired => cx.reply(&self.response).map(Poll::Ready),
            _ => Ok(Poll::Pending),
        }
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }
}
