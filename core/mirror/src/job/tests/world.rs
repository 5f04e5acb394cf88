//! Two clusters with one partition each, and real metadata.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, pending, ready};
use kafka_protocol::messages::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
use kafka_protocol::messages::fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::metadata_response::*;
use kafka_protocol::messages::offset_fetch_response::*;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::*;
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_metadata::adoption::{AdoptionCommand, Promotion};
use millrace_metadata::{Command, CommandResult, Image, TopicIds, apply, plan};
use millrace_protocol::{BatchBuilder, BatchHeader, Codec, RawRecord, RecordFields, marker_batch};
use millrace_types::{ErrorCode, Marker, Now, Offset, Producer, TopicPartition, TransactionFlow, TransactionOutcome};

use crate::error::Result;
use crate::follower::tests::mirrored;
use crate::host::{Brokers, Here};
use crate::job::{Job, Progress};
use crate::report::{Report, Reports};
use crate::source::text;

/// The producer of all transactions.
const WRITER: i64 = 1;

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) start: Offset,
    pub(super) end: Offset,
    batches: Vec<(BatchHeader, Bytes)>,
    /// The first offsets of the aborted transactions. Each has one batch.
    aborted: Vec<Offset>,
    pub(super) groups: BTreeMap<String, Offset>,
    pub(super) has_members: bool,
    producers: i64,
    /// The requests so far.
    pub(super) asked: usize,
    /// Runs before each request.
    pub(super) meanwhile: Option<fn(&mut Self, &RequestKind)>,
    pub(super) fault: Option<(usize, Fault)>,
    /// A request of a run that was killed. It arrives just before the next Produce.
    late: Option<RequestKind>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    KilledBefore,
    KilledAfter,
    KilledInFlight,
    ResponseLost,
}

impl Cluster {
    /// Appends a batch for each word. `a1+b-` has a value of key `a` and a tombstone of `b`. `?` begins a committed
    /// batch and `!` an aborted one. `|` is a marker, and `.` a gap.
    pub(super) fn write(&mut self, script: &str) {
        for word in script.split_whitespace() {
            let mut builder = BatchBuilder::new(0, Codec::Lz4);
            if word == "." {
                self.end += 1;
            } else if word == "|" {
                let (producer, outcome) = (Producer { id: WRITER, epoch: 0 }, TransactionOutcome::Abort);
                let marker =
                    Marker { producer, outcome, flow: TransactionFlow::V1, coordinator_epoch: 0, decided_at: None };
                self.append(&marker_batch(&marker, 0).unwrap());
            } else {
                if word.starts_with(['?', '!']) {
                    builder = builder.producer(WRITER, 0, 0).transactional();
                    self.aborted.extend(word.starts_with('!').then_some(self.end));
                }
                for record in word.trim_start_matches(['?', '!']).split('+').map(str::as_bytes) {
                    let (value, headers) =
                        (Some(&record[1..]).filter(|value| value != b"-"), [(record, None)].into_iter());
                    builder.append(record[0].into(), &RecordFields { key: Some(&record[..1]), value, headers });
                }
                self.append(&builder.build().unwrap());
            }
        }
    }

    pub(super) fn remove(&mut self, base: Offset) {
        self.batches.retain(|(header, _)| header.base_offset != base);
    }

    /// Returns all records, and checks their timestamps and headers.
    pub(super) fn script(&self) -> String {
        let mut words = Vec::new();
        for (header, bytes) in &self.batches {
            let mut rest = &*header.plain_records(bytes, 1 << 20).unwrap();
            while let Ok(record) = RawRecord::take(&mut rest) {
                let word = [record.key.unwrap(), record.value.unwrap_or(b"-")].concat();
                assert_eq!(header.timestamp_of(&record), i64::from(word[0]));
                assert_eq!(record.headers().unwrap().next(), Some(Ok((Some(&word[..]), None))));
                words.push(String::from_utf8(word).unwrap());
            }
        }
        words.join(" ")
    }

    fn append(&mut self, batch: &[u8]) -> Offset {
        let bytes = Bytes::from([&self.end.to_be_bytes(), &batch[8..]].concat());
        let header = BatchHeader::parse(&bytes).unwrap();
        self.batches.push((header, bytes));
        std::mem::replace(&mut self.end, header.last_offset() + 1)
    }

    fn produce(&mut self, batch: &Bytes) -> PartitionProduceResponse {
        self.late.take().map(|late| self.answer(late));
        let new = BatchHeader::parse(batch).unwrap();
        let last = self.batches.iter().map(|(old, _)| *old).rfind(|old| old.producer_id == new.producer_id);
        if let Some(old) = last.filter(|old| (old.base_sequence, old.records) == (new.base_sequence, new.records)) {
            return PartitionProduceResponse::default().with_base_offset(old.base_offset);
        }
        assert_eq!(new.base_sequence, last.map_or(0, |old| old.last_sequence() + 1));
        PartitionProduceResponse::default().with_base_offset(self.append(batch))
    }

    /// Serves three batches.
    fn fetch(&self, at: Offset, is_stable: bool) -> PartitionData {
        if at < self.start {
            return PartitionData::default().with_error_code(ErrorCode::OffsetOutOfRange.code());
        }
        let batches = self.batches.iter().filter(|(header, _)| header.last_offset() >= at).take(3);
        let aborted = self.aborted.iter().filter(|first| is_stable && **first >= at);
        let row = AbortedTransaction::default().with_producer_id(WRITER.into());
        PartitionData::default()
            .with_high_watermark(self.end)
            .with_aborted_transactions(Some(aborted.map(|first| row.clone().with_first_offset(*first)).collect()))
            .with_records(Some(batches.flat_map(|(_, bytes)| bytes.clone()).collect()))
    }

    fn answer(&mut self, request: RequestKind) -> ResponseKind {
        match request {
            RequestKind::Metadata(_) => {
                let topic = MetadataResponseTopic::default().with_name(Some(text("t").into()));
                let topics = vec![topic.with_partitions(vec![MetadataResponsePartition::default()])];
                let response = MetadataResponse::default().with_cluster_id(Some(text("k"))).with_topics(topics);
                response.with_brokers(vec![MetadataResponseBroker::default()]).into()
            }
            RequestKind::ListOffsets(list) => {
                let offset = if list.topics[0].partitions[0].timestamp == -2 { self.start } else { self.end };
                let rows = vec![ListOffsetsPartitionResponse::default().with_offset(offset)];
                let topic = ListOffsetsTopicResponse::default().with_name(text("t").into()).with_partitions(rows);
                ListOffsetsResponse::default().with_topics(vec![topic]).into()
            }
            RequestKind::Fetch(fetch) => {
                let rows = vec![self.fetch(fetch.topics[0].partitions[0].fetch_offset, fetch.isolation_level == 1)];
                FetchResponse::default()
                    .with_responses(vec![FetchableTopicResponse::default().with_partitions(rows)])
                    .into()
            }
            RequestKind::Produce(produce) => {
                let rows = vec![self.produce(produce.topic_data[0].partition_data[0].records.as_ref().unwrap())];
                let topic = TopicProduceResponse::default().with_partition_responses(rows);
                ProduceResponse::default().with_responses(vec![topic]).into()
            }
            RequestKind::InitProducerId(_) => {
                self.producers += 1;
                InitProducerIdResponse::default().with_producer_id((WRITER + self.producers).into()).into()
            }
            RequestKind::DescribeConfigs(_) => {
                // A batch has room for three records.
                let key = DescribeConfigsResourceResult::default().with_name(text("max.message.bytes"));
                let row = DescribeConfigsResult::default().with_configs(vec![key.with_value(Some(text("140")))]);
                DescribeConfigsResponse::default().with_results(vec![row.with_resource_name(text("t"))]).into()
            }
            other => self.answer_for_groups(other),
        }
    }

    fn answer_for_groups(&mut self, request: RequestKind) -> ResponseKind {
        match request {
            RequestKind::ListGroups(_) => {
                let row =
                    ListedGroup::default().with_group_state(text(if self.has_members { "Stable" } else { "Empty" }));
                let rows = self.groups.keys().map(|id| row.clone().with_group_id(text(id).into()));
                ListGroupsResponse::default().with_groups(rows.collect()).into()
            }
            RequestKind::OffsetFetch(_) => {
                let groups = self.groups.iter().map(|(id, offset)| {
                    let rows = vec![OffsetFetchResponsePartitions::default().with_committed_offset(*offset)];
                    let topic = OffsetFetchResponseTopics::default().with_name(text("t").into()).with_partitions(rows);
                    OffsetFetchResponseGroup::default().with_group_id(text(id).into()).with_topics(vec![topic])
                });
                OffsetFetchResponse::default().with_groups(groups.collect()).into()
            }
            RequestKind::OffsetCommit(commit) => {
                let offset = commit.topics[0].partitions[0].committed_offset;
                assert!(offset <= self.end, "an offset came before its records");
                self.groups.insert(commit.group_id.to_string(), offset);
                OffsetCommitResponse::default().into()
            }
            RequestKind::DescribeGroups(_) => DescribeGroupsResponse::default().into(),
            RequestKind::ConsumerGroupDescribe(_) => ConsumerGroupDescribeResponse::default().into(),
            other => panic!("{other:?}"),
        }
    }
}

impl Brokers for RefCell<Cluster> {
    fn ask(
        &self,
        _: Target,
        request: RequestKind,
    ) -> LocalBoxFuture<'_, std::result::Result<ResponseKind, ClientError>> {
        let cluster = &mut *self.borrow_mut();
        cluster.meanwhile.inspect(|change| change(cluster, &request));
        cluster.asked += 1;
        match cluster.fault.filter(|(at, _)| *at == cluster.asked).map(|(_, fault)| fault) {
            None => return ready(Ok(cluster.answer(request))).boxed(),
            Some(Fault::KilledBefore) => {}
            Some(Fault::KilledAfter) => drop(cluster.answer(request)),
            Some(Fault::KilledInFlight) => cluster.late = Some(request),
            Some(Fault::ResponseLost) => {
                cluster.answer(request);
                return ready(Err(ClientError::Disconnected { address: "k:1".into() })).boxed();
            }
        }
        pending().boxed()
    }
}

pub(super) struct World {
    pub(super) ours: RefCell<Cluster>,
    pub(super) theirs: RefCell<Cluster>,
    pub(super) steps: RefCell<Vec<Progress>>,
    image: RefCell<Arc<Image>>,
    now: Cell<Now>,
    cut: Option<Offset>,
}

impl World {
    pub(super) fn new(policy: &str, ours: &str, theirs: &str, cut: Option<Offset>) -> Self {
        let [ours, theirs] = [ours, theirs].map(|script| {
            let mut cluster = Cluster::default();
            cluster.write(script);
            RefCell::new(cluster)
        });
        let image = RefCell::new(mirrored(policy).image());
        let world = Self { ours, theirs, steps: RefCell::default(), image, now: Cell::default(), cut };
        if cut.is_some() {
            let order = AdoptionCommand::Promote(vec![world.image().topic("t").unwrap().id], Promotion::Checked);
            world.command(Command::Adoption(order)).now_or_never();
        }
        world
    }

    /// Returns `None` if the job is killed.
    pub(super) fn run(&self, job: impl AsyncFn(Job<'_>, Option<&[String]>) -> Result<()>) -> Option<Result<()>> {
        let progress = &|step| self.steps.borrow_mut().push(step);
        job(Job { source: &self.theirs, ours: &self.ours, here: self, progress }, None).now_or_never()
    }

    pub(super) fn has_warned(&self, part: &str) -> bool {
        self.has_warning(|text| text.contains(part))
    }

    pub(super) fn has_warning(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.steps.borrow().iter().any(|step| matches!(step, Progress::Warning(text) if is_wanted(text)))
    }
}

impl Here for World {
    fn now(&self) -> Now {
        self.now.get()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        self.now.update(|now| Now { instant: now.instant.after(time), ..now });
        ready(()).boxed()
    }

    fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }

    fn command(&self, command: Command) -> LocalBoxFuture<'_, CommandResult> {
        let planned = plan(&self.image(), &mut TopicIds::new(1), command);
        if let Some(entry) = &planned.entry {
            apply(Arc::make_mut(&mut self.image.borrow_mut()), entry).unwrap();
        }
        ready(planned.result).boxed()
    }

    fn call(&self, _: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer> {
        pending().boxed()
    }

    fn reports(&self) -> LocalBoxFuture<'_, Reports> {
        let partition = TopicPartition::new(self.image().topic("t").unwrap().id, 0);
        let report = Report {
            partition,
            epoch: 0,
            start: 0,
            stable: 0,
            end: 0,
            cut: self.cut,
            aborted: Vec::new(),
            source_end: None,
            equal_in: None,
            level_at: 0,
            copied_per_second: 0,
            added_per_second: 0,
            stop: None,
            error: None,
        };
        ready([(partition, report)].into()).boxed()
    }
}
