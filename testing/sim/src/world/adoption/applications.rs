//! The applications that use both clusters: groups, producers, and a consumer with the source's epochs.
//!
//! Invariant `foreign`: if a consumer names a leader epoch of the source, and is told that the log was truncated, then
//! the truncation is at the cut.

use bytes::Bytes;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    DeleteRecordsRequest, FetchRequest, FindCoordinatorRequest, InitProducerIdRequest, OffsetCommitRequest,
    ProduceRequest, ResponseKind,
};
use millrace_client::core::raw::Target;
use millrace_host::Brokers;
use millrace_mirror::source::{self, Cluster};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::{ErrorCode, LeaderEpoch, Offset, ProducerId};
use uuid::Uuid;

use crate::broker::Clock;
use crate::coverage::Case;
use crate::invariant::imported::Commit;
use crate::observed::Part;
use crate::options::{AdoptionOptions, PAYMENTS, TABLE};
use crate::workload::text;
use crate::world::line::{Line, Way, ask};
use crate::world::tasks::{Handle, Owner};
use crate::world::{Phase, World};

/// The second group moves to our cluster, while a forgotten member still commits at the source.
const GROUPS: [&str; 2] = ["staying", "moving"];

impl World {
    pub(super) fn start_applications(&mut self, own: AdoptionOptions) {
        let handle = self.tasks.handle.clone();
        handle.spawn(Owner::Run("the source's group"), use_source(handle.clone()));
        handle.spawn(Owner::Run("the consumer"), consume(handle.clone(), own.promotion.is_some()));
        if own.promotion.is_some() {
            handle
                .spawn(Owner::Run("the new producer"), produce_here(handle.clone(), self.rng.pick(&[TABLE, PAYMENTS])));
        }
        if own.promotion.is_some() && self.adoption.source.cluster.is_some() {
            handle.spawn(Owner::Run("the producer that moves"), move_producer(handle.clone()));
        }
    }

    /// Draws a commit of the source's last stable offset, and returns its offset and metadata.
    fn draw_commit(&mut self, group: &'static str, way: Way) -> (Offset, String) {
        let source = &self.adoption.source;
        let part = Part::new(PAYMENTS, 0);
        let stable = |part: &Part| source.ledger(part).map_or(0, |ledger| ledger.stable());
        // Any broker may be the executor, which waits only for the topics whose first copy it knows to be over.
        let is_copied = |part: &&Part| {
            let mut topics = self.brokers.iter().map(|machine| machine.image.as_ref()?.topic(&part.topic));
            topics.all(|topic| topic.and_then(|topic| topic.adopted.as_ref()).is_some_and(|one| one.is_copied))
        };
        let after = self.history.parts.keys().filter(is_copied).map(|part| (part.clone(), stable(part)));
        let offset = stable(&part);
        let after = (way == Way::Source).then(|| after.collect());
        (offset, self.adoption.imports.ask(Commit { group, part, offset, after }))
    }

    /// Draws an offset below which the source's records are to be deleted.
    fn draw_deletion(&mut self) -> Option<(&'static str, Offset)> {
        let source = self.adoption.source.cluster.as_mut()?;
        let topic = source.options.topics.iter().find(|topic| topic.trimmed && self.rng.chance(50))?.name;
        let part = Part::new(topic, 0);
        let before = (source.history.ledgers.get(&part)?.end - self.rng.pick(&[0, 1, 4])).max(0);
        source.history.parts.entry(part).and_modify(|known| known.trim_asked = known.trim_asked.max(before));
        Some((topic, before))
    }

    /// Checks the offset at which our cluster ends an epoch of the source, for a consumer at `position` (rule E4).
    fn check_foreign_end(&mut self, position: Offset, end: Offset) {
        let cut = self.cut_of(PAYMENTS);
        self.history.reads += 1;
        self.history.coverage.count(Case::ForeignTruncation, end < position);
        if Some(end) != cut && end < position {
            self.history
                .violated("foreign", format!("a consumer at {position} gets the end {end}, with the cut {cut:?}"));
        }
    }

    fn cut_of(&self, topic: &str) -> Option<Offset> {
        self.adoption.mirrors.get(&Part::new(topic, 0))?.cut
    }
}

/// A client of the first partitions of one cluster.
struct Application {
    handle: Handle,
    way: Way,
    line: Line,
}

impl Application {
    async fn new(handle: &Handle, way: Way) -> Self {
        Self { handle: handle.clone(), way, line: Line::open(handle, way).await }
    }

    async fn find(&self, topic: &str) -> Option<(Target, Uuid, Cluster)> {
        let cluster = source::cluster(&self.line).await.ok()?;
        let topic = cluster.topics.get(topic)?;
        Some((Target::Broker(topic.leaders.first()?.broker?), topic.id?.0, cluster))
    }

    async fn commit(&self, group: &'static str) -> Option<Offset> {
        let way = self.way;
        let (offset, metadata) = self.handle.with(move |world| world.draw_commit(group, way)).await;
        let row = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let rows = vec![row.with_committed_metadata(Some(text(&metadata)))];
        let topic = OffsetCommitRequestTopic::default().with_name(text(PAYMENTS).into()).with_partitions(rows);
        let request = OffsetCommitRequest::default().with_group_id(text(group).into()).with_topics(vec![topic]);
        let response = ask!(self.line, Target::Coordinator(group.into()), OffsetCommit, request);
        (response.topics.first()?.partitions.first()?.error_code == 0).then_some(offset)
    }

    async fn delete(&self) -> Option<()> {
        let (name, before) = self.handle.with(World::draw_deletion).await?;
        let rows = vec![DeleteRecordsPartition::default().with_offset(before)];
        let topic = DeleteRecordsTopic::default().with_name(text(name).into()).with_partitions(rows);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(300);
        self.line.ask(self.find(name).await?.0, request.into()).await.ok().map(drop)
    }

    async fn producer_id(&self) -> ProducerId {
        loop {
            let request = InitProducerIdRequest::default().with_transactional_id(None);
            match self.line.ask(Target::Any, request.into()).await {
                Ok(ResponseKind::InitProducerId(found)) if found.error_code == 0 => return found.producer_id.0,
                _ => self.handle.sleep(150_000).await,
            }
        }
    }

    /// Sends the batch with this sequence number once. An acknowledgement of our cluster is checked.
    async fn produce(&self, name: &'static str, producer: ProducerId, sequence: i32) -> Option<ErrorCode> {
        let value = Bytes::from(format!("{sequence} of {producer}"));
        let batch = BatchBuilder::new(Clock::default().now(self.handle.micros()).wall, Codec::None);
        let batch = batch.producer(producer, 0, sequence).push(Some(&value), Some(&value)).build().ok()?;
        let (leader, id, _) = self.find(name).await?;
        let is_here = self.way == Way::Here;
        let sent = value.clone();
        self.handle.act(move |world| {
            world.adoption.mirrors.entry(Part::new(name, 0)).or_default().sent.extend(is_here.then_some(sent));
        });
        let rows = vec![PartitionProduceData::default().with_records(Some(batch))];
        let topics = vec![TopicProduceData::default().with_topic_id(id).with_partition_data(rows)];
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(500).with_topic_data(topics);
        let row = ask!(self.line, leader, Produce, request).responses.pop()?.partition_responses.pop()?;
        let code = ErrorCode::from_code(row.error_code);
        let offset = row.base_offset;
        if is_here && code == ErrorCode::None {
            self.handle.act(move |world| {
                let mirror = &world.adoption.mirrors[&Part::new(name, 0)];
                world.history.acks += 1;
                world.history.coverage.count(Case::MovedRetry, Some(offset) < mirror.cut);
                if offset >= mirror.ledger.start && mirror.offset_of(&value) != Some(offset) {
                    world.history.violated("acked", format!("{name} lacks {value:?} at {offset}"));
                }
            });
        }
        Some(code)
    }

    /// Repeats a batch until it is acknowledged, or the topic has returned. Returns false if its sequence is refused.
    async fn deliver(&self, name: &'static str, producer: ProducerId, sequence: i32) -> bool {
        loop {
            match self.produce(name, producer, sequence).await {
                Some(ErrorCode::None) => return true,
                Some(ErrorCode::PolicyViolation) if self.handle.with(move |world| world.has_returned(name)).await => {
                    return true;
                }
                Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId) => return false,
                _ => self.handle.pause(250_000).await,
            }
        }
    }

    /// Asks where the source's `epoch` ends, as a consumer at `position` does after its move.
    async fn resume(&self, position: Offset, epoch: LeaderEpoch) -> Option<()> {
        let (leader, id, cluster) = self.find(PAYMENTS).await?;
        let end = source::epoch_ends(&self.line, &cluster, PAYMENTS, epoch).await.of(PAYMENTS, 0).ok()?;
        self.handle.act(move |world| world.check_foreign_end(position, end));
        let row = FetchPartition::default().with_fetch_offset(position).with_last_fetched_epoch(epoch);
        let topic = FetchTopic::default().with_topic_id(id).with_partitions(vec![row.with_partition_max_bytes(1)]);
        let request = FetchRequest::default().with_topics(vec![topic]);
        let row = ask!(self.line, leader, Fetch, request).responses.pop()?.partitions.pop()?;
        self.handle.act(move |world| {
            let is_deleted = position < world.adoption.mirrors[&Part::new(PAYMENTS, 0)].ledger.start;
            if row.diverging_epoch.end_offset >= 0 {
                world.check_foreign_end(position, row.diverging_epoch.end_offset);
            } else if row.error_code == ErrorCode::OffsetOutOfRange.code() && !is_deleted {
                world.history.violated("foreign", format!("a consumer at {position} is out of range"));
            }
        });
        Some(())
    }
}

/// Commits offsets and deletes records at the source, as long as that takes writes.
async fn use_source(handle: Handle) {
    let application = Application::new(&handle, Way::Source).await;
    for group in GROUPS.into_iter().cycle() {
        if let Some(offset) = application.commit(group).await {
            handle.act(move |world| {
                world.history.acks += 1;
                world.adoption.committed.insert((group, Part::new(PAYMENTS, 0)), (offset, world.micros()));
            });
        }
        application.delete().await;
        handle.pause(500_000).await;
        if !handle.with(|world| world.adoption.source.is_writing()).await {
            return;
        }
    }
}

/// Comes from the source's end to the mirror, and once more after the promotion.
async fn consume(handle: Handle, is_promoted: bool) {
    let application = Application::new(&handle, Way::Here).await;
    let resume = async || loop {
        let last = handle.with(|world| {
            let last = world.adoption.source.ledger(&Part::new(PAYMENTS, 0))?.entries.values().next_back()?;
            Some((last.batch.offsets.end, last.batch.epoch))
        });
        // The epochs of a recovered source reach ours.
        let (position, epoch) = last.await.filter(|(_, epoch)| *epoch < 1 << 20).unwrap_or((0, 1));
        if application.resume(position, epoch).await.is_some() {
            return;
        }
        handle.sleep(200_000).await;
    };
    if handle.with(|world| world.rng.chance(30)).await {
        // The search for hanging transactions needs coordinators, and this request creates them.
        let request = FindCoordinatorRequest::default().with_key_type(1).with_coordinator_keys(vec![text("any")]);
        let _unused = application.line.ask(Target::Any, request.into()).await;
    }
    handle.pause(1_000_000).await;
    resume().await;
    application.commit(GROUPS[1]).await;
    if is_promoted {
        handle.until(|world| world.cut_of(PAYMENTS).is_some()).await;
        resume().await;
    }
}

/// Tries to write to the mirror, and writes after the order to promote.
async fn produce_here(handle: Handle, topic: &'static str) {
    let application = Application::new(&handle, Way::Here).await;
    let producer = application.producer_id().await;
    application.produce(topic, producer, 0).await;
    handle.until(World::is_promoted).await;
    for sequence in 0..2 {
        let is_written = application.deliver(topic, producer, sequence).await;
        handle.act(move |world| {
            let is_shared = world
                .adoption
                .source
                .ledger(&Part::new(topic, 0))
                .is_some_and(|source| source.producers.contains_key(&producer));
            if is_shared || (!is_written && sequence == 0) {
                world
                    .history
                    .violated("sequences", format!("the new producer {producer} passes for one of the source"));
            }
        });
        if handle.with(|world| world.phase == Phase::Safety).await {
            handle.pause(300_000).await;
        }
    }
}

/// Writes to the source, and repeats its last batch here, as if the acknowledgement was lost (rule E6).
async fn move_producer(handle: Handle) {
    let there = Application::new(&handle, Way::Source).await;
    let producer = there.producer_id().await;
    let mut sequence = 0;
    while there.produce(PAYMENTS, producer, sequence).await == Some(ErrorCode::None) {
        handle.pause(600_000).await;
        if handle.with(|world| world.is_promoted() || !world.adoption.source.is_writing()).await {
            break;
        }
        sequence += 1;
    }
    handle.until(World::is_promoted).await;
    Application::new(&handle, Way::Here).await.deliver(PAYMENTS, producer, sequence).await;
}
