//! `TxnOffsetCommit` (key 28): commits the offsets of a group as part of a producer's transaction.
//!
//! The transaction's coordinator is asked first whether the group's partition of `__consumer_offsets` belongs to the
//! transaction. Otherwise the offsets could land behind the transaction's marker, where nothing would ever end them.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{ApiKey, TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::{
    CommitInTransaction, CommitOffset, CommitOffsets, CommitTopic, GroupRequest, GroupResponse,
};
use millrace_metadata::membership::Feature;
use millrace_metadata::{CONSUMER_OFFSETS, Image, Topic};
use millrace_types::acl::Operation;
use millrace_types::{Doubling, ErrorCode, Instant, Producer, TransactionFlow, VerificationToken};

use super::access::Resource;
use super::{Api, Context, Event, Progress, Step, Waiting, groups, lookup, transaction_call};
use crate::call::{Answer, Call};
use crate::wire::{self, WireError};

/// The API `TxnOffsetCommit`.
pub(super) const API: Api = Api { key: ApiKey::TxnOffsetCommit, min: 0, advertised_min: 0, max: 6, handle };

/// From this version on, clients know `TRANSACTION_ABORTABLE`.
const ABORTABLE_FROM: i16 = 4;

/// From this version on, the request itself adds the partition to the transaction (KIP-890).
const ADDS_FROM: i16 = 5;

/// From this version on, each topic has an id in place of its name, and clients know `GROUP_ID_NOT_FOUND` and
/// `STALE_MEMBER_EPOCH` (KIP-1319).
const TOPIC_IDS_FROM: i16 = 6;

/// The pauses before another attempt, while the producer's previous transaction is still ending. The longest is the
/// last. A client would wait 100 ms for a retry, and its previous transaction ends much sooner.
const PAUSES: Doubling = Doubling { first: Duration::from_millis(1), longest: Duration::from_millis(256) };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: TxnOffsetCommitRequest = wire::decode(body, cx.version)?;
    let image = cx.image();
    let allowed = cx.require(Operation::Write, Resource::TransactionalId(&request.transactional_id));
    let allowed = allowed.and_then(|()| cx.require(Operation::Read, Resource::Group(&request.group_id)));
    let topics = request.topics.into_iter();
    let topics = topics.map(|topic| split(allowed.and_then(|()| known_topic(cx, &image, &topic)), topic));
    let (results, topics): (Vec<_>, Vec<_>) = topics.unzip();
    let mut committing = PendingCommit {
        response: TxnOffsetCommitResponse::default().with_topics(results),
        transactional_id: groups::text(&request.transactional_id),
        producer: Producer { id: request.producer_id.0, epoch: request.producer_epoch },
        commit: CommitOffsets {
            group: groups::text(&request.group_id),
            member_id: groups::text(&request.member_id),
            instance_id: groups::optional(request.group_instance_id.as_ref()),
            generation: request.generation_id_or_member_epoch,
            retention: None,
            knows_missing_group: true,
            topics,
        },
        stage: Stage::Pausing(Instant::NEVER),
        pause: Duration::ZERO,
    };
    let begun = if committing.commit.topics.iter().all(|topic| topic.partitions.is_empty()) {
        Err(ErrorCode::None)
    } else if committing.commit.group.is_empty() {
        Err(ErrorCode::InvalidGroupId)
    } else if !image.membership().supports(Feature::Transactions) {
        // No transaction can exist before the cluster's upgrade is finalized.
        Err(ErrorCode::InvalidProducerIdMapping)
    } else {
        committing.verify(cx)
    };
    match begun {
        Ok(()) => Ok(Step::Wait(Box::new(committing))),
        Err(error) => committing.finish(cx.version, std::iter::repeat(error)),
    }
}

fn known_topic<'a>(
    cx: &mut Context<'_>,
    image: &'a Image,
    topic: &TxnOffsetCommitRequestTopic,
) -> Result<&'a Topic, ErrorCode> {
    if cx.version >= TOPIC_IDS_FROM {
        cx.topic_by_id_for(Operation::Read, image, topic.topic_id)
    } else {
        cx.topic_for(Operation::Read, image, &topic.name)
    }
}

/// Returns the part of the response for `topic`, with an error for each unknown or refused partition, and the offsets of
/// the other partitions.
fn split(
    known: Result<&Topic, ErrorCode>,
    topic: TxnOffsetCommitRequestTopic,
) -> (TxnOffsetCommitResponseTopic, CommitTopic) {
    let mut results = Vec::with_capacity(topic.partitions.len());
    let mut partitions = Vec::new();
    for offset in topic.partitions {
        let partition = offset.partition_index;
        let result = TxnOffsetCommitResponsePartition::default().with_partition_index(partition);
        if let Err(error) =
            known.and_then(|known| known.assignment(partition).ok_or(ErrorCode::UnknownTopicOrPartition))
        {
            results.push(result.with_error_code(error.code()));
            continue;
        }
        results.push(result);
        partitions.push(CommitOffset {
            partition,
            offset: offset.committed_offset,
            leader_epoch: offset.committed_leader_epoch,
            metadata: groups::optional(offset.committed_metadata.as_ref()).unwrap_or_default(),
            commit_timestamp: None,
        });
    }
    let name = match known {
        Ok(known) if !partitions.is_empty() => Arc::clone(&known.name),
        _ => Arc::default(),
    };
    let response = TxnOffsetCommitResponseTopic::default().with_name(topic.name).with_topic_id(topic.topic_id);
    (response.with_partitions(results), CommitTopic { name, partitions })
}

/// A request that waits for one of the two coordinators.
struct PendingCommit {
    /// The response so far. The partitions without an error are those of `commit`, in the same order.
    response: TxnOffsetCommitResponse,
    transactional_id: Arc<str>,
    producer: Producer,
    commit: CommitOffsets,
    stage: Stage,
    /// The latest pause.
    pause: Duration,
}

#[derive(Clone, Copy)]
enum Stage {
    /// The transaction's coordinator is asked. `partition` is the group's partition of `__consumer_offsets`.
    Verifying { token: u64, partition: i32, verified: VerificationToken },
    /// The group's coordinator writes the offsets.
    Writing { token: u64 },
    /// The next attempt begins at this time.
    Pausing(Instant),
}

impl PendingCommit {
    /// Asks the transaction's coordinator.
    fn verify(&mut self, cx: &mut Context<'_>) -> Result<(), ErrorCode> {
        let image = cx.image();
        let partition = groups::partition_of(&image, &self.commit.group)?;
        let view = image.topic(CONSUMER_OFFSETS).and_then(|topic| lookup::hosted(cx.directory, topic, partition).ok());
        // In version 5 the question also changes the transaction, so only the group's coordinator may ask it.
        let view = view.filter(|view| view.leader_epoch().is_some()).ok_or(ErrorCode::NotCoordinator)?;
        let flow = if cx.version >= ADDS_FROM { TransactionFlow::V2 } else { TransactionFlow::V1 };
        let verified = view.verification_token(flow);
        let transactional_id = Arc::clone(&self.transactional_id);
        let producer = self.producer;
        let inherited = if image.membership().supports(Feature::MarkerHistory) {
            view.log.open_transaction(producer.id).and_then(|open| view.inherited(open))
        } else {
            None
        };
        let topic = CONSUMER_OFFSETS.into();
        let call = RoutedCall::Verify { transactional_id, producer, flow, topic, partition, inherited };
        let token = cx.call(Call::Routed(call));
        self.stage = Stage::Verifying { token, partition, verified };
        Ok(())
    }

    /// Pauses before another attempt, or ends the request with `error`.
    fn fail(&mut self, cx: &Context<'_>, error: ErrorCode) -> Progress {
        if error == ErrorCode::ConcurrentTransactions && self.pause < PAUSES.longest {
            self.pause = PAUSES.after(self.pause);
            self.stage = Stage::Pausing(cx.now.instant.after(self.pause));
            return Ok(Poll::Pending);
        }
        let error = match error {
            // Every client retries this code with the same coordinator.
            ErrorCode::ConcurrentTransactions => ErrorCode::CoordinatorLoadInProgress,
            ErrorCode::TransactionAbortable if cx.version < ABORTABLE_FROM => ErrorCode::InvalidTxnState,
            error => error,
        };
        self.finish(cx.version, std::iter::repeat(error)).map(Poll::Ready)
    }

    /// Encodes the response. `errors` has the results of the partitions that exist, in the order of the request.
    fn finish(&mut self, version: i16, errors: impl Iterator<Item = ErrorCode>) -> Result<Step, WireError> {
        let partitions = self.response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        let errors = errors.chain(std::iter::repeat(ErrorCode::UnknownServerError));
        for (partition, error) in partitions.filter(|partition| partition.error_code == 0).zip(errors) {
            partition.error_code = error.code();
        }
        wire::encode_body(&self.response, version).map(Step::Reply)
    }

    fn answered(&mut self, cx: &mut Context<'_>, answered: u64, answer: Answer) -> Progress {
        match self.stage {
            Stage::Verifying { token, partition, verified } if token == answered => match answer.routed() {
                RoutedAnswer::Done => {
                    let connection = (verified.flow == TransactionFlow::V1).then_some(cx.connection.serial);
                    let request = CommitInTransaction {
                        commit: self.commit.clone(),
                        producer: self.producer,
                        verified,
                        connection,
                        knows_group_errors: cx.version >= TOPIC_IDS_FROM,
                    };
                    let request =
                        groups::with_client(cx, &self.commit.group, GroupRequest::CommitInTransaction(request));
                    let token = cx.call(Call::Group(partition, request));
                    self.stage = Stage::Writing { token };
                    Ok(Poll::Pending)
                }
                RoutedAnswer::Failed(error) => self.fail(cx, unverified(error)),
                RoutedAnswer::TopicDeleted | RoutedAnswer::Data(_) => self.fail(cx, ErrorCode::CoordinatorNotAvailable),
            },
            Stage::Writing { token } if token == answered => match answer {
                Answer::Group(GroupResponse::Commit(topics)) => {
                    let errors = topics.into_iter().flat_map(|topic| topic.partitions).map(|(_, error)| error);
                    self.finish(cx.version, errors).map(Poll::Ready)
                }
                Answer::Group(GroupResponse::Superseded) => Ok(Poll::Ready(Step::Close(transaction_call::SUPERSEDED))),
                // The partition lacks the marker of the producer's previous transaction. Older clients would treat
                // `INVALID_TXN_STATE` as fatal, so they are told to retry.
                Answer::Group(GroupResponse::Failed(ErrorCode::TransactionAbortable))
                    if cx.version < ABORTABLE_FROM =>
                {
                    self.fail(cx, ErrorCode::CoordinatorLoadInProgress)
                }
                Answer::Group(GroupResponse::Failed(error)) | Answer::Gone(error) => self.fail(cx, error),
                _ => self.fail(cx, ErrorCode::UnknownServerError),
            },
            _ => Ok(Poll::Pending),
        }
    }

    fn expired(&mut self, cx: &mut Context<'_>) -> Progress {
        match self.verify(cx) {
            Ok(()) => Ok(Poll::Pending),
            Err(error) => self.fail(cx, error),
        }
    }
}

/// Converts a failed verification to the error of this request.
const fn unverified(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch => ErrorCode::InvalidProducerEpoch,
        ErrorCode::InvalidProducerIdMapping
        | ErrorCode::InvalidTxnState
        | ErrorCode::TransactionAbortable
        | ErrorCode::ConcurrentTransactions
        | ErrorCode::InvalidRequest
        | ErrorCode::PolicyViolation => error,
        // The transaction's coordinator is away. Its own code would send the client to look for the group's one.
        _ => ErrorCode::CoordinatorLoadInProgress,
    }
}

impl Waiting for PendingCommit {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        match event {
            Event::Answer { token, answer } => self.answered(cx, token, answer),
            Event::Expired => self.expired(cx),
            _ => Ok(Poll::Pending),
        }
    }

    fn deadline(&self) -> Instant {
        if let Stage::Pausing(until) = self.stage { until } else { Instant::NEVER }
    }
}
