//! The policy of a topic: which records it takes from a producer, and which it shows to a consumer.
//!
//! Request handlers ask the [`Policy`], and know no application. This file has the questions, each with the order of
//! its checks. The rules are beside it, one file for each application:
//!
//! | file | rules |
//! | --- | --- |
//! | `limits.rs` | Kafka's limits of a batch, which apply to every topic |
//! | `adoption.rs` | only the source writes to a mirror, and consumers may come with the source's positions |
//! | `backup.rs` | consumers wait while an undo replaces their topic |
//! | `keys.rs` | a condition is checked or refused, but never ignored |
//! | `queues.rs` | a job is taken only if its queue has memory for it, and is shown only when it is due |
//! | `registry.rs` | the registry chooses the offsets of its records, and must know the schemas of a validated topic |
//!
//! The metadata image derives which applications concern a topic ([`TopicPolicy`](millrace_metadata::TopicPolicy)).
//! For a plain topic, each question therefore costs a test of a flag.

mod adoption;
mod backup;
mod keys;
mod limits;
mod queues;
mod refusal;
mod registry;

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_metadata::{Image, Topic, kinds};
use millrace_protocol::{BatchError, BatchHeader, CheckJob};
use millrace_replica::PartitionView;
use millrace_storage::{AbortedTransaction, Slice};
use millrace_types::{ErrorCode, LeaderEpoch, Now, Offset, Timestamp, TopicPartition};

pub(crate) use self::keys::may_wait_in_replica;
pub(crate) use self::queues::GroupPolicy;
pub(crate) use self::refusal::Refusal;
pub(crate) use self::registry::{Decided, Validation, ValidationStep};
use crate::connection_state::ConnectionState;
use crate::front_state::FrontState;

/// The rules for the records of one topic, in one image of the metadata.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy<'a> {
    image: &'a Image,
    topic: &'a Topic,
}

/// The client for which a handler asks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) now: Now,
    pub(crate) front: &'a FrontState,
    pub(crate) connection: &'a ConnectionState,
}

/// The facts that hold for all batches of one request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteTerms {
    allows_zstd: bool,
    /// Whether the cluster may have decided settings that do not reach this broker.
    may_be_outdated: bool,
}

impl WriteTerms {
    pub(crate) fn new(front: &FrontState, image: &Image, allows_zstd: bool) -> Self {
        Self { allows_zstd, may_be_outdated: keys::may_be_outdated(front, image) }
    }
}

/// Whether clients may write to a partition, by the knowledge of one replica.
#[derive(Debug)]
pub(crate) enum Writable {
    Yes,
    /// The partition may have been opened, which only its leader is sure to know. So only the leader may refuse.
    NotYet(Refusal),
    No(Refusal),
}

/// A batch that the topic takes, if its records pass the check.
pub(crate) struct Admitted {
    pub(crate) check: CheckJob,
    /// The offset that the batch must get, if its producer has chosen one.
    pub(crate) base_offset: Option<Offset>,
}

/// The committed records that a consumer may get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readable {
    All,
    /// Those in front of the first batch that is not due at this time.
    DueBy(Timestamp),
    /// None at present. The consumer should keep its position, and wait.
    NotYet,
}

impl Readable {
    /// Cuts off the batches that the consumer may not get yet. Returns the time at which it may get the first of them.
    pub(crate) fn withhold(self, slice: &mut Slice, aborted: &[AbortedTransaction]) -> Option<Timestamp> {
        match self {
            Self::DueBy(now) => queues::cut_at_due(slice, aborted, now),
            Self::All | Self::NotYet => None,
        }
    }
}

impl<'a> Policy<'a> {
    pub(crate) const fn new(image: &'a Image, topic: &'a Topic) -> Self {
        Self { image, topic }
    }

    /// Returns the policy of the topic of `partition`, unless that topic has been deleted.
    pub(crate) fn of_partition(image: &'a Image, partition: TopicPartition) -> Option<Self> {
        image.topic_by_id(partition.topic).map(|topic| Self::new(image, topic))
    }

    pub(crate) const fn topic(self) -> &'a Topic {
        self.topic
    }
}

/// The questions of a write, in the order in which Produce asks them.
impl Policy<'_> {
    /// Refuses a client that may write to no partition of this kind of topic.
    pub(crate) fn check_producer(self, client: Client<'_>) -> Result<(), ErrorCode> {
        let is_broker = client.connection.principal.is_broker();
        match kinds::check(self.image, self.topic, kinds::Request::Produce { is_broker }) {
            Err(refusal) if adoption::is_left_to_leader(self.topic, refusal.code) => Ok(()),
            Err(refusal) => Err(refusal.code),
            Ok(()) => Ok(()),
        }
    }

    /// Refuses a write whose tagged `fields` ask for something that the topic does not offer.
    pub(crate) fn check_fields(self, fields: &BTreeMap<i32, Bytes>) -> Result<(), Refusal> {
        if self.topic.policy.has_conditions { Ok(()) } else { keys::refuse_conditional(fields) }
    }

    /// Tells whether clients may write to the partition of `view`.
    pub(crate) fn writable(self, view: &PartitionView) -> Writable {
        if self.topic.policy.is_adopted { adoption::writable(self.image, self.topic, view) } else { Writable::Yes }
    }

    /// Reserves the room that `batch` needs, and returns the check that its records must pass.
    pub(crate) fn admit(
        self,
        client: Client<'_>,
        terms: WriteTerms,
        view: &PartitionView,
        mut batch: Bytes,
    ) -> Result<Admitted, Refusal> {
        let policy = self.topic.policy;
        let mut limits = limits::of_batch(client, self.topic, terms.allows_zstd);
        limits.is_conditional = policy.has_conditions;
        limits.has_schemas = policy.validates_schemas;
        if policy.is_scheduled {
            queues::admit(client, self.topic, view, &batch)?;
            queues::read_all_timestamps(&mut limits);
        }
        if let Err(why) = client.front.logs.admit(self.image, self.topic, &batch) {
            return Err(Refusal::explained(ErrorCode::KafkaStorageError, why));
        }
        let base_offset = if policy.is_of_registry { registry::take_base_offset(&mut batch) } else { None };
        let mut check = CheckJob::new(batch, limits, client.now.wall);
        // The topic may have got conditions meanwhile, and a batch that has some must not pass unchecked.
        if terms.may_be_outdated && !policy.has_conditions {
            check = check.refusing_conditions();
        }
        Ok(Admitted { check, base_offset })
    }

    /// Judges an admitted batch again after a worker thread has checked it, and may have corrected its `header`.
    pub(crate) fn admit_corrected(
        self,
        client: Client<'_>,
        partition: TopicPartition,
        header: &BatchHeader,
    ) -> Result<(), Refusal> {
        if self.topic.policy.is_scheduled { queues::admit_corrected(client, partition, header) } else { Ok(()) }
    }

    /// Returns the refusal of a batch that has failed its check, in the terms of the topic's settings.
    pub(crate) fn explain(self, error: &BatchError) -> Refusal {
        if self.topic.policy.is_scheduled { queues::explain(self.topic, error) } else { error.into() }
    }
}

/// The questions of a read.
impl Policy<'_> {
    /// Tells which records `client` may get. A client that `copies` the log gets the records that are not due too.
    pub(crate) fn readable(self, client: Client<'_>, copies: bool) -> Readable {
        let policy = self.topic.policy;
        if policy.is_replacing && backup::must_wait(client) {
            Readable::NotYet
        } else if policy.is_scheduled {
            queues::readable(client, copies)
        } else {
            Readable::All
        }
    }

    /// Whether the timestamp of a record is the time from which a share group may deliver it.
    pub(crate) const fn has_due_times(self) -> bool {
        self.topic.policy.is_scheduled
    }

    /// Whether a consumer has got the leader epoch `epoch` from another cluster. No batch here has such an epoch.
    pub(crate) fn is_foreign(self, epoch: LeaderEpoch) -> bool {
        self.topic.is_foreign(epoch)
    }

    /// Returns the end offset of `epoch` if it is [foreign](Self::is_foreign). Fails if only the leader knows it.
    pub(crate) fn foreign_end(self, view: &PartitionView, epoch: LeaderEpoch) -> Result<Option<Offset>, ErrorCode> {
        if self.is_foreign(epoch) { adoption::foreign_end(self.topic, view) } else { Ok(None) }
    }

    /// Whether the log of `view` follows that of another cluster. Consumers may then be ahead of it.
    pub(crate) fn follows_another_log(self, view: &PartitionView) -> bool {
        self.topic.policy.is_adopted && adoption::follows_source(view)
    }

    /// Whether the transactions in the log of `view` are those of another cluster, which no coordinator here knows.
    pub(crate) fn is_coordinated_elsewhere(self, view: &PartitionView) -> bool {
        self.topic.policy.is_adopted && adoption::is_coordinated_by_source(view)
    }
}

/// The questions of a deletion, and of a new replica.
impl Policy<'_> {
    /// Whether a new replica begins with an empty log, although the topic's first generation is not 0. A replica
    /// `is_alone` if its partition has no other one from which it could copy its lost records.
    pub(crate) fn begins_empty(self, is_alone: bool) -> bool {
        self.topic.policy.is_adopted && adoption::begins_empty(self.topic, is_alone)
    }

    /// Whether the leader with this `view` knows that records may be deleted, although the metadata still refuse it.
    pub(crate) fn is_deletable_on_leader(self, view: &PartitionView) -> bool {
        self.topic.policy.is_adopted && adoption::is_deletable_on_leader(self.image, self.topic, view)
    }
}
