//! The requests of the applications. An application begins again with a new client after each error.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DeleteRecordsRequest, EndTxnRequest, FetchRequest,
    InitProducerIdRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest, ResponseKind,
    TxnOffsetCommitRequest,
};
use millrace_client::core::raw::Target;
use millrace_host::{Brokers, text};
use millrace_mirror::source::{self, Cluster};
use millrace_protocol::{BatchBuilder, BatchHeader, Codec, Record, RecordIter};
use millrace_types::{ErrorCode, LeaderEpoch, Offset, ProducerId, Timestamp, TopicId, TopicPartition};
use uuid::Uuid;

use crate::observed::Value;
use crate::workload::encode;
use crate::world::World;
use crate::world::line::{Line, Way, ask};
use crate::world::tasks::Handle;

/// The number of keys, so that compaction finds records to remove.
const KEYS: Value = 5;

/// A topic's name and a partition's index.
pub(super) type Place = (&'static str, i32);

/// The committed records of one fetch.
pub(super) struct Read {
    pub(super) records: Vec<Record>,
    /// The offset after the last batch, and its epoch.
    pub(super) next: (Offset, LeaderEpoch),
    pub(super) high_watermark: Offset,
    /// Whether no replica has later records. The high watermark of a new leader can be behind.
    pub(super) is_last: bool,
}

/// A transactional producer.
pub(super) struct Producer {
    name: &'static str,
    id: (ProducerId, i16),
    sequences: BTreeMap<Place, i32>,
}

pub(in crate::world) struct Client {
    pub(in crate::world) handle: Handle,
    pub(in crate::world) line: Line,
    pub(super) cluster: Cluster,
}

/// Runs `attempt` with new clients until it succeeds.
pub(in crate::world) async fn persist<T>(handle: &Handle, attempt: impl AsyncFnMut(&Client) -> Option<T>) -> T {
    persist_at(handle, Way::Here, attempt).await
}

pub(in crate::world) async fn persist_at<T>(
    handle: &Handle,
    way: Way,
    mut attempt: impl AsyncFnMut(&Client) -> Option<T>,
) -> T {
    loop {
        let line = Line::open(handle, way).await;
        if let Ok(cluster) = source::cluster(&line).await
            && let Some(result) = attempt(&Client { handle: handle.clone(), line, cluster }).await
        {
            return result;
        }
        handle.pause(200_000).await;
    }
}

impl Client {
    #[track_caller]
    pub(in crate::world) fn check(&self, code: i16) -> Option<()> {
        let line = std::panic::Location::caller().line();
        if code == 0 {
            return Some(());
        }
        let text = format!("an application gets {} in line {line}", ErrorCode::from_code(code));
        self.handle.act(move |world| world.trace.line(world.micros(), format_args!("{text}")));
        None
    }

    /// Pauses, and returns a new value, unless the applications are to end.
    pub(super) async fn next_value(&self) -> Option<Value> {
        self.handle.pause(self.handle.with(|world| world.options.restore.map_or(1, |own| own.gap)).await).await;
        let next = |world: &mut World| {
            world.restore.truth.value += 1;
            Some(world.restore.truth.value).filter(|_| !world.restore.is_closing)
        };
        self.handle.with(next).await
    }

    pub(super) async fn chance(&self, percent: u64) -> bool {
        self.handle.with(move |world| world.rng.chance(percent)).await
    }

    pub(super) async fn wall(&self) -> Timestamp {
        self.handle.with(|world| world.now.wall).await
    }

    pub(super) fn violated(&self, invariant: &'static str, text: String) {
        self.handle.act(move |world| world.history.violated(invariant, text));
    }

    pub(super) fn leader(&self, place: Place) -> Option<(Target, Uuid)> {
        let (topic, partition) = place;
        let topic = self.cluster.topics.get(topic)?;
        Some((Target::Broker(topic.leaders.get(usize::try_from(partition).ok()?)?.broker?), topic.id?.0))
    }

    pub(in crate::world) async fn produce(&self, place: Place, batch: Bytes, producer: Option<&str>) -> Option<Offset> {
        let (leader, id) = self.leader(place)?;
        let rows = vec![PartitionProduceData::default().with_index(place.1).with_records(Some(batch))];
        let request = ProduceRequest::default().with_transactional_id(producer.map(|name| text(name).into()));
        let topics = vec![
            TopicProduceData::default().with_name(text(place.0).into()).with_topic_id(id).with_partition_data(rows),
        ];
        let request = request.with_acks(-1).with_timeout_ms(500).with_topic_data(topics);
        let row = ask!(self.line, leader, Produce, request).responses.pop()?.partition_responses.pop()?;
        self.check(row.error_code).map(|()| row.base_offset)
    }

    /// Appends `values`, in the transaction of `producer` if there is one. Returns the offset of the first.
    pub(super) async fn send(&self, place: Place, values: &[Value], producer: Option<&mut Producer>) -> Option<Offset> {
        let mut batch = BatchBuilder::new(self.wall().await, Codec::None);
        let name = producer.as_ref().map(|it| it.name);
        if let Some(Producer { id, sequences, .. }) = producer {
            let sequence = sequences.entry(place).or_default();
            batch = batch.producer(id.0, id.1, *sequence).transactional();
            *sequence += i32::try_from(values.len()).ok()?;
        }
        let batch = values
            .iter()
            .fold(batch, |batch, value| batch.push(Some(&encode(value % KEYS, 0)), Some(&encode(*value, 0))));
        self.produce(place, batch.build().ok()?, name).await
    }

    /// Fences the earlier producer `name`, and ends its transaction.
    pub(super) async fn producer(&self, name: &'static str) -> Option<Producer> {
        let request = InitProducerIdRequest::default().with_transactional_id(Some(text(name).into()));
        let request = request.with_transaction_timeout_ms(3_000);
        let found = ask!(self.line, Target::TransactionCoordinator(name.into()), InitProducerId, request);
        let id = (found.producer_id.0, found.producer_epoch);
        self.check(found.error_code).map(|()| Producer { name, id, sequences: BTreeMap::new() })
    }

    /// Begins a transaction with the partitions `places` of one topic, once the markers of the last one are written.
    pub(super) async fn begin<const N: usize>(
        &self,
        Producer { name, id, .. }: &Producer,
        places: [Place; N],
    ) -> Option<()> {
        let topic = AddPartitionsToTxnTopic::default().with_name(text(places[0].0).into());
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(name).into())
            .with_v3_and_below_producer_id(id.0.into())
            .with_v3_and_below_producer_epoch(id.1)
            .with_v3_and_below_topics(vec![topic.with_partitions(places.map(|place| place.1).to_vec())]);
        loop {
            let mut added =
                ask!(self.line, Target::TransactionCoordinator((*name).into()), AddPartitionsToTxn, request.clone());
            let code = added.results_by_topic_v3_and_below.pop()?.results_by_partition.pop()?.partition_error_code;
            if code != ErrorCode::ConcurrentTransactions.code() {
                return self.check(code);
            }
            self.handle.pause(20_000).await;
        }
    }

    /// Ends the transaction.
    pub(super) async fn end(&self, Producer { name, id, .. }: &Producer, commits: bool) -> Option<()> {
        let request = EndTxnRequest::default().with_transactional_id(text(name).into()).with_committed(commits);
        let request = request.with_producer_id(id.0.into()).with_producer_epoch(id.1);
        let ended = ask!(self.line, Target::TransactionCoordinator((*name).into()), EndTxn, request);
        self.check(ended.error_code)
    }

    /// The stable offset of `group`, or -1.
    pub(super) async fn position(&self, group: &str, place: Place) -> Option<Offset> {
        let (topic, partition) = place;
        let topic = OffsetFetchRequestTopics::default().with_name(text(topic).into());
        let wanted = OffsetFetchRequestGroup::default().with_group_id(text(group).into());
        let wanted = wanted.with_topics(Some(vec![topic.with_partition_indexes(vec![partition])]));
        let request = OffsetFetchRequest::default().with_groups(vec![wanted]).with_require_stable(true);
        let mut found = ask!(self.line, Target::Coordinator(group.into()), OffsetFetch, request).groups.pop()?;
        self.check(found.error_code)?;
        let row = found.topics.pop()?.partitions.pop()?;
        self.check(row.error_code).map(|()| row.committed_offset)
    }

    pub(super) async fn commit(&self, group: &str, place: (&str, i32), offset: Offset) -> Option<()> {
        let (topic, partition) = place;
        let row = OffsetCommitRequestPartition::default().with_partition_index(partition).with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(text(topic).into()).with_partitions(vec![row]);
        let request = OffsetCommitRequest::default().with_group_id(text(group).into()).with_topics(vec![topic]);
        let mut response = ask!(self.line, Target::Coordinator(group.into()), OffsetCommit, request);
        self.check(response.topics.pop()?.partitions.pop()?.error_code)
    }

    /// Adds an offset to the transaction. The group has the name of the producer.
    pub(super) async fn commit_in(&self, producer: &Producer, place: Place, offset: Offset) -> Option<()> {
        let (topic, partition) = place;
        let name = producer.name;
        let id = producer.id;
        let request = AddOffsetsToTxnRequest::default().with_transactional_id(text(name).into());
        let request = request.with_group_id(text(name).into()).with_producer_id(id.0.into()).with_producer_epoch(id.1);
        self.check(ask!(self.line, Target::TransactionCoordinator(name.into()), AddOffsetsToTxn, request).error_code)?;
        let row = TxnOffsetCommitRequestPartition::default().with_partition_index(partition);
        let topic = TxnOffsetCommitRequestTopic::default().with_name(text(topic).into());
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(text(name).into())
            .with_group_id(text(name).into())
            .with_producer_id(id.0.into())
            .with_producer_epoch(id.1)
            .with_topics(vec![topic.with_partitions(vec![row.with_committed_offset(offset)])]);
        let mut response = ask!(self.line, Target::Coordinator(name.into()), TxnOffsetCommit, request);
        self.check(response.topics.pop()?.partitions.pop()?.error_code)
    }

    pub(super) async fn delete(&self, place: Place, before: Offset) -> Option<()> {
        let rows = vec![DeleteRecordsPartition::default().with_partition_index(place.1).with_offset(before)];
        let topic = DeleteRecordsTopic::default().with_name(text(place.0).into()).with_partitions(rows);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(300);
        self.line.ask(self.leader(place)?.0, request.into()).await.ok().map(drop)
    }

    pub(in crate::world) async fn read_to_end(&self, place: Place, mut position: Offset) -> Option<Vec<Record>> {
        let mut all = Vec::new();
        loop {
            let read = self.fetch(place, position).await?;
            all.extend(read.records);
            position = read.next.0;
            if read.is_last && position >= read.high_watermark {
                return Some(all);
            }
        }
    }

    /// Reads committed records. No application asks for an offset that its partition may lack.
    pub(super) async fn fetch(&self, place: Place, from: Offset) -> Option<Read> {
        let (leader, id) = self.leader(place)?;
        let row = FetchPartition::default().with_partition(place.1).with_fetch_offset(from);
        let topic =
            FetchTopic::default().with_topic_id(id).with_partitions(vec![row.with_partition_max_bytes(1 << 20)]);
        let request = FetchRequest::default().with_isolation_level(1).with_min_bytes(1).with_max_wait_ms(100);
        let row = ask!(self.line, leader, Fetch, request.with_topics(vec![topic])).responses.pop()?.partitions.pop()?;
        if row.error_code == ErrorCode::OffsetOutOfRange.code() {
            self.violated("restored", format!("{place:?} lacks the offset {from}, which is yet to be read"));
        }
        self.check(row.error_code)?;
        let mut bytes = row.records.unwrap_or_default();
        let mut aborted = row.aborted_transactions.unwrap_or_default();
        let mut read =
            Read { records: Vec::new(), next: (from, -1), high_watermark: row.high_watermark, is_last: false };
        let mut skipped = BTreeSet::new();
        while let Some(header) = BatchHeader::parse(&bytes).ok().filter(|header| header.size() <= bytes.len()) {
            let begun = aborted.extract_if(.., |one| one.first_offset <= header.last_offset());
            skipped.extend(begun.map(|one| one.producer_id.0));
            let mut records = RecordIter::new(&bytes).ok()?.flatten().filter(|record| record.offset >= from);
            if !header.is_control() && !skipped.contains(&header.producer_id) {
                read.records.extend(records);
            } else if header.is_control() && records.any(|marker| marker.key.is_some_and(|key| key.ends_with(&[0]))) {
                skipped.remove(&header.producer_id);
            }
            read.next = (header.last_offset() + 1, header.leader_epoch);
            bytes.advance(header.size());
        }
        let count = read.records.len() as u64;
        let partition = TopicPartition::new(TopicId(id), place.1);
        let next = read.next.0;
        let is_last = self.handle.with(move |world| {
            world.history.reads += count;
            let mut views = world.brokers.iter().filter_map(|machine| machine.process.as_deref()?.view(partition));
            views.all(|view| view.log.log_end() <= next)
        });
        read.is_last = is_last.await;
        Some(read)
    }
}
