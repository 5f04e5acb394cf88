//! A producer that commits only after its own checkpoint, as Flink's sink does. It never writes a record again.
//!
//! I54: its transaction, if open at the cut, gets the outcome that it asks for here. Only its timeout aborts it, or an
//! operator who has accepted that.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, ProduceRequest, ResponseKind,
};
use millrace_client::core::raw::Target;
use millrace_host::Brokers;
use millrace_mirror::source;
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::{Offset, Producer, TransactionOutcome};

use crate::broker::Clock;
use crate::coverage::Case;
use crate::observed::Part;
use crate::options::PAYMENTS;
use crate::queue::Micros;
use crate::workload::text;
use crate::world::World;
use crate::world::line::{Line, Way, ask};
use crate::world::tasks::{Handle, Owner};

const ID: &str = "sink-0-1";
const TIMEOUT_MS: i32 = 1_000;
/// No timeout explains an abort within this time after the order to promote.
const SAFE_TIME: Micros = 500_000;

/// The state in the sink's checkpoint.
#[derive(Debug, Clone, Copy)]
struct Checkpoint {
    producer: Producer,
    offset: Offset,
}

/// In most runs with a simulated source, leaves a transaction open there. Returns whether it has.
pub(super) async fn start(handle: &Handle) -> bool {
    if !handle.with(|world| world.adoption.source.cluster.is_some() && world.rng.chance(70)).await {
        return false;
    }
    // The check must pass before the source's timeout.
    handle.until(|world| !world.adoption.source.is_writing()).await;
    handle.pause(400_000).await;
    let Some(checkpoint) = write(handle).await else { return false };
    handle.spawn(Owner::Run("the sink"), finish(handle.clone(), checkpoint));
    true
}

async fn write(handle: &Handle) -> Option<Checkpoint> {
    let line = Line::open(handle, Way::Source).await;
    let cluster = source::cluster(&line).await.ok()?;
    let leader = cluster.topics.get(PAYMENTS)?.leader(0)?;
    let init = InitProducerIdRequest::default().with_transactional_id(Some(text(ID).into()));
    let init = init.with_transaction_timeout_ms(TIMEOUT_MS);
    let given = ask!(line, Target::TransactionCoordinator(ID.into()), InitProducerId, init);
    let producer =
        (given.error_code == 0).then_some(Producer { id: given.producer_id.0, epoch: given.producer_epoch })?;
    let topic = AddPartitionsToTxnTopic::default().with_name(text(PAYMENTS).into()).with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(text(ID).into())
        .with_v3_and_below_producer_id(given.producer_id)
        .with_v3_and_below_producer_epoch(producer.epoch)
        .with_v3_and_below_topics(vec![topic]);
    line.ask(Target::TransactionCoordinator(ID.into()), add.into()).await.ok()?;
    let batch = BatchBuilder::new(Clock::default().now(handle.micros()).wall, Codec::None);
    let batch = batch.producer(producer.id, producer.epoch, 0).push(Some(b"sink"), Some(b"checkpointed"));
    let rows = vec![PartitionProduceData::default().with_records(Some(batch.transactional().build().ok()?))];
    let topics = vec![TopicProduceData::default().with_name(text(PAYMENTS).into()).with_partition_data(rows)];
    let request = ProduceRequest::default().with_transactional_id(Some(text(ID).into())).with_topic_data(topics);
    let request = request.with_acks(-1).with_timeout_ms(500);
    let row =
        ask!(line, Target::Broker(leader.broker.0), Produce, request).responses.pop()?.partition_responses.pop()?;
    (row.error_code == 0).then_some(Checkpoint { producer, offset: row.base_offset })
}

/// Commits here, until the log shows the outcome.
async fn finish(handle: Handle, checkpoint: Checkpoint) {
    let Producer { id, epoch } = checkpoint.producer;
    handle.until(World::is_promoted).await;
    handle.act(move |world| world.adoption.mirrors.entry(Part::new(PAYMENTS, 0)).or_default().committing = Some(id));
    let ordered = handle.micros();
    let mut is_acked = false;
    let commit = EndTxnRequest::default().with_transactional_id(text(ID).into()).with_committed(true);
    let commit = commit.with_producer_id(id.into()).with_producer_epoch(epoch);
    loop {
        // A line would keep a coordinator that has moved.
        let line = Line::open(&handle, Way::Here).await;
        let answer = line.ask(Target::TransactionCoordinator(ID.into()), commit.clone().into()).await;
        is_acked |= matches!(answer, Ok(ResponseKind::EndTxn(response)) if response.error_code == 0);
        if handle.with(move |world| world.check_sink(checkpoint, ordered, is_acked)).await.is_some() {
            return;
        }
        handle.sleep(60_000).await;
    }
}

impl World {
    /// Checks the outcome of the sink's transaction. Returns `None` while it has none.
    fn check_sink(&mut self, checkpoint: Checkpoint, ordered: Micros, is_acked: bool) -> Option<()> {
        let mirror = self.adoption.mirrors.get(&Part::new(PAYMENTS, 0))?;
        let cut = mirror.cut.filter(|cut| *cut <= mirror.ledger.end)?;
        let ledger = &mirror.ledger;
        // The source may have lost, deleted or aborted the record.
        let entry = ledger.entries.get(&checkpoint.offset).filter(|entry| {
            entry.batch.producer == checkpoint.producer
                && checkpoint.offset >= ledger.start
                && entry.marker.is_none_or(|marker| marker >= cut)
        });
        let Some(entry) = entry else { return Some(()) };
        let is_early = self.micros() < ordered + SAFE_TIME && !self.adoption.may_abort;
        let is_committed = entry.outcome? == TransactionOutcome::Commit;
        self.history.coverage.count(Case::CarriedCommit, is_committed);
        if !is_committed && (is_acked || is_early) {
            self.history.violated("promoted", format!("the transaction of {checkpoint:?} is aborted in silence"));
        }
        Some(())
    }
}
