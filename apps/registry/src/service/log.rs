//! The topic `_schemas`: its creation, and the Kafka requests that the broker sends to its leader in its own name.
//!
//! Only a change to the registry creates `_schemas`. A read does not, so that an adoption can still mirror that topic
//! from another cluster. While `_schemas` does not exist and a link to another cluster does, a change is refused as
//! unavailable until the link has listed that cluster's topics, which may include `_schemas`.
//!
//! A broker with stale metadata could miss the topic, and wrongly report an empty registry. So a read that finds no
//! `_schemas` first has a majority of the metadata log confirm that this broker's metadata are current.

use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_host::{Failure, FetchLimits, Leader, LeaderClient, Read, RetryBudget};
use millrace_metadata::config::FLUSH_MESSAGES;
use millrace_metadata::membership::Feature;
use millrace_metadata::{Command, CommandResult, DeleteTopics, SCHEMAS};
use millrace_mutation::mutation;
use millrace_protocol::{BatchBuilder, Codec};
use millrace_schemas::registry::{Code, Position, Record};
use millrace_services::caller::Caller;
use millrace_services::caller_client::CallerClient;
use millrace_storage::{CORRUPTION_ADVICE, name_corruption};
use millrace_tier::point::{PointAnswer, PointCall};
use millrace_types::{ErrorCode, Offset, TopicId, TopicPartition};

use super::pages::PAGE_BYTES;
use super::refusal::Refusal;

/// How long an append waits for its commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a read waits for the confirmation of the leader. The next attempt may find its successor.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// The partition and its leader, as this broker knows them now.
pub(super) struct Log {
    broker: Caller,
    pub(super) topic: TopicId,
    pub(super) leader: Leader,
    pub(super) is_mirror: bool,
    is_promoted: bool,
}

/// The outcome of a fetch.
pub(super) enum Fetched {
    Batches(Bytes),
    /// The leader's log does not have the position.
    Elsewhere,
}

impl Log {
    pub(super) fn exists(caller: &Caller) -> bool {
        caller.node.directory.image().topic(SCHEMAS).is_some()
    }

    /// Like [`Self::open`], but returns `None` instead of creating the topic, which a link may yet have to mirror.
    pub(super) async fn find(caller: &Caller) -> Result<Option<Self>, Refusal> {
        // A command that changes nothing is answered only after a majority has confirmed this broker's metadata.
        if !Self::exists(caller)
            && let CommandResult::Failed(error) =
                caller.host.submit(Command::DeleteTopics(DeleteTopics::default())).await
        {
            return Err(Refusal::unavailable(error.message));
        }
        if Self::exists(caller) { Self::open(caller).await.map(Some) } else { Ok(None) }
    }

    /// Finds the leader. Creates the topic first, or gives one that clients have filled the settings that it needs.
    pub(super) async fn open(caller: &Caller) -> Result<Self, Refusal> {
        let directory = &caller.node.directory;
        if !Self::exists(caller)
            && directory.image().link().is_some()
            && let Some(mirrors) = caller.mirrors()
            && !mirrors.has_read_source(caller).await
        {
            return Err(Refusal::unavailable("the source may have it, and the link has not read its topics yet"));
        }
        let known = directory.image().topic(SCHEMAS).cloned();
        let mirror = known.as_ref().filter(|topic| topic.is_mirror());
        // A client would take "not found" for final.
        if mirror.and_then(|topic| topic.adopted.as_ref()).is_some_and(|adopted| !adopted.is_copied) {
            return Err(Refusal::unavailable("its first copy from the source is not complete"));
        }
        if let Some(count) = known.as_ref().map(|topic| topic.partition_count()).filter(|count| *count != 1) {
            let text = format!("The topic {SCHEMAS} has {count} partitions, but the registry needs exactly one.");
            return Err(Refusal::of(Code::Log, text));
        }
        let flushes = |value: &String| value == "1";
        let fit = known.as_ref().filter(|topic| topic.settings.compact && !topic.settings.delete);
        let fit = fit.filter(|topic| topic.overrides.get(FLUSH_MESSAGES.name).is_some_and(flushes));
        // The settings of a mirror follow the source.
        let topic = match mirror.or(fit) {
            Some(topic) => topic.id,
            None => match caller.host.submit(Command::EnsureInternalTopic { name: SCHEMAS.to_owned() }).await {
                CommandResult::InternalTopic { id, .. } => id,
                CommandResult::Failed(error) => {
                    let text = format!("The topic {SCHEMAS} cannot be set up: {}", error.message);
                    return Err(Refusal::of(Code::Log, text));
                }
                _ => return Err(Refusal::unavailable("it was not created")),
            },
        };
        let leader = directory.leader(&TopicPartition::new(topic, 0));
        let leader = leader.ok_or_else(|| Refusal::unavailable("it has no leader"))?;
        let topic_id = directory.image().topic_by_id(topic).map_or(topic, |known| known.public_id()).0;
        let leader = Leader { broker: leader.broker, epoch: leader.epoch, topic_id };
        let is_promoted = mirror.is_none() && known.as_ref().is_some_and(|topic| topic.adopted.is_some());
        Ok(Self { broker: caller.as_broker(), topic, leader, is_mirror: mirror.is_some(), is_promoted })
    }

    /// Returns the end of the source's records, if the topic is a promoted mirror. Only its leader may ask.
    pub(super) fn cut(&self) -> Result<Option<Offset>, Refusal> {
        let own = self.broker.node.directory.partition(&TopicPartition::new(self.topic, 0));
        match own.and_then(|view| view.cut()) {
            None if self.is_promoted => Err(Refusal::unavailable("its promotion is not complete")),
            cut => Ok(cut),
        }
    }

    /// Returns the offset at one of the special timestamps of `ListOffsets`. A new leader names no end before it knows
    /// all that its predecessors have committed.
    pub(super) async fn offset(&self, timestamp: i64) -> Result<Offset, Refusal> {
        let brokers = &CallerClient::new(&self.broker);
        let leaders = &|_: &str, _| Some(self.leader);
        let ask = LeaderClient { brokers, leaders, retry_budget: RetryBudget::NONE };
        Ok(ask
            .list_offsets(&[(SCHEMAS, 0)], timestamp, false)
            .await
            .remove(0)
            .map_err(|failure| self.unread(failure))?
            .0)
    }

    /// Fails unless a majority confirms that the leader has no successor. A leader that was stalled or cut off would
    /// otherwise name an end below the changes that its successor has acknowledged.
    #[mutation(TrustDeposedLeader => Ok(()))]
    pub(super) async fn confirm_leader(&self) -> Result<(), Refusal> {
        // An earlier release cannot read any call of this kind.
        if !self.broker.host.image().membership().supports(Feature::RestorePoints) {
            return Ok(());
        }
        let call = RoutedCall::Point(TopicPartition::new(self.topic, 0), PointCall::Confirm.encode());
        let answer = match self.broker.host.within(CONFIRM_TIMEOUT, self.broker.host.call(call)).await {
            Some(RoutedAnswer::Data(body)) => PointAnswer::decode(&body),
            // The leader has a release that cannot confirm itself.
            Some(RoutedAnswer::Failed(ErrorCode::InvalidRequest)) => return Ok(()),
            _ => None,
        };
        match answer {
            Some(PointAnswer::Measured(extent)) if extent.epoch == self.leader.epoch => Ok(()),
            _ => Err(Refusal::unavailable("no majority has confirmed its leader")),
        }
    }

    pub(super) async fn fetch(&self, from: Position) -> Result<Fetched, Refusal> {
        let brokers = &CallerClient::new(&self.broker);
        let leaders = &|_: &str, _| Some(self.leader);
        let reads = [Read { partition: 0, offset: from.offset, last_epoch: from.epoch, max_bytes: PAGE_BYTES }];
        let limits = FetchLimits { max_bytes: PAGE_BYTES, wait: Duration::ZERO, is_committed: false };
        let mut fetched =
            LeaderClient { brokers, leaders, retry_budget: RetryBudget::NONE }.fetch(SCHEMAS, &reads, limits).await;
        match fetched.answers.remove(0) {
            Ok(found) if found.diverging_epoch.epoch < 0 => Ok(Fetched::Batches(found.records.unwrap_or_default())),
            Err(failure) if failure.code() != ErrorCode::OffsetOutOfRange => Err(self.unread(failure)),
            _ => Ok(Fetched::Elsewhere),
        }
    }

    /// Appends `records` to this broker's replica if it leads and its log ends at `at`, and waits for their commit.
    pub(super) async fn append(&self, at: Offset, records: &[Record]) -> Result<(), Refusal> {
        if self.is_mirror {
            let text = format!(
                "The registry is read-only, because {SCHEMAS} is a mirror of another cluster's topic. Use that cluster's \
                 registry, or run `millrace adopt promote {SCHEMAS}`."
            );
            return Err(Refusal::of(Code::NotPermitted, text));
        }
        let empty = BatchBuilder::new(self.broker.host.now().wall, Codec::None);
        let batch = records.iter().fold(empty, |batch, record| batch.push(Some(&record.key), record.value.as_deref()));
        let batch = batch.build().map_err(|error| Refusal::of(Code::Log, error.to_string()))?;
        let batch = self.only_at(at, &batch);
        let brokers = &CallerClient::new(&self.broker);
        let leaders = &|_: &str, _| Some(self.leader);
        let ask = LeaderClient { brokers, leaders, retry_budget: RetryBudget::NONE };
        let answer = ask.produce(SCHEMAS, &[(0, batch.into())], COMMIT_TIMEOUT).await.answers.remove(0);
        let Err(failure) = answer else { return Ok(()) };
        match failure.code() {
            ErrorCode::OffsetOutOfRange => Err(Refusal::unavailable("an earlier change is not committed yet")),
            code @ ErrorCode::NotEnoughReplicas => Err(Refusal::unavailable(code.message())),
            code @ (ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => {
                Err(Refusal::of(Code::TooLarge, format!("The topic {SCHEMAS} refuses the change: {}", code.message())))
            }
            _ => Err(Refusal::uncertain(failure.reason())),
        }
    }

    /// Returns a copy of `batch` that the replica takes only if its log ends at `at`.
    #[mutation(AppendBehindUnseenChange => {
        let own = self.broker.node.directory.partition(&TopicPartition::new(self.topic, 0));
        with_base_offset(batch, own.map_or(at, |view| view.log.log_end()))
    })]
    fn only_at(&self, at: Offset, batch: &[u8]) -> Vec<u8> {
        with_base_offset(batch, at)
    }

    /// Converts the failure of a read.
    fn unread(&self, failure: Failure) -> Refusal {
        let own = self.broker.node.directory.partition(&TopicPartition::new(self.topic, 0));
        match (failure.code(), own.as_ref().and_then(|view| view.log.corrupt_offsets())) {
            (ErrorCode::PolicyViolation | ErrorCode::UnsupportedVersion, _) => Refusal::of(Code::Log, failure.reason()),
            (ErrorCode::KafkaStorageError, Some(offsets)) => {
                let named = name_corruption(SCHEMAS, 0, &offsets);
                let mut refusal = Refusal::unavailable(format!("{named}. {CORRUPTION_ADVICE}"));
                refusal.lasts = own.is_some_and(|view| view.leader_epoch().is_some() && view.in_sync() <= 1);
                refusal
            }
            _ => Refusal::unavailable(failure.reason()),
        }
    }
}

/// The base offset is the first field of a batch, and the checksum does not cover it.
fn with_base_offset(batch: &[u8], offset: Offset) -> Vec<u8> {
    [&offset.to_be_bytes()[..], batch.get(size_of::<Offset>()..).unwrap_or_default()].concat()
}
