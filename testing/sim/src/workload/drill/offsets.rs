//! The drills of transactions that commit offsets.

use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest, GroupId, InitProducerIdRequest,
    OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, ProducerId, TopicName, TransactionalId,
    TxnOffsetCommitRequest,
};
use millrace_types::ErrorCode::{InvalidProducerEpoch, InvalidTxnState, TransactionAbortable, UnstableOffsetCommit};
use millrace_types::{Offset, Producer};

use super::desk::{Desk, Line, Stop, is_among, only, succeeded};
use crate::options::PAYMENTS;
use crate::workload::security::requests::text;

/// The timeout of the drills' transactions, in milliseconds. No run has a lower limit.
const TIMEOUT_MS: u16 = 1_000;

/// A transactional producer, whose id is the name of the story.
pub(super) struct Transactor {
    desk: Desk,
    pub(super) producer: Producer,
    /// Whether the producer uses version 2 of the transaction protocol.
    is_new: bool,
}

impl Transactor {
    pub(super) async fn init(desk: &Desk, is_new: bool) -> Result<Self, Stop> {
        desk.find_coordinator(Line::Side).await?;
        let request = InitProducerIdRequest::default().with_transactional_id(Some(TransactionalId(desk.name())));
        let response = desk.ask(Line::Side, 4, &request.with_transaction_timeout_ms(TIMEOUT_MS.into())).await?;
        succeeded(response.error_code)?;
        let producer = Producer { id: response.producer_id.0, epoch: response.producer_epoch };
        Ok(Self { desk: desk.clone(), producer, is_new })
    }

    async fn add_group(&self) -> Result<(), Stop> {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(TransactionalId(self.desk.name()))
            .with_producer_id(ProducerId(self.producer.id))
            .with_producer_epoch(self.producer.epoch)
            .with_group_id(GroupId(self.desk.name()));
        succeeded(self.desk.ask(Line::Side, 3, &request).await?.error_code)
    }

    /// Sends `offset` for the first partition at once, and returns the future of the error code.
    fn stage(&self, offset: Offset) -> impl Future<Output = Result<i16, Stop>> + use<> {
        let partitions = vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(offset)];
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(TransactionalId(self.desk.name()))
            .with_producer_id(ProducerId(self.producer.id))
            .with_producer_epoch(self.producer.epoch)
            .with_group_id(GroupId(self.desk.name()))
            .with_topics(vec![
                TxnOffsetCommitRequestTopic::default().with_name(payments()).with_partitions(partitions),
            ]);
        let response = self.desk.ask(Line::Main, self.version(), &request);
        async move { Ok(only(only(response.await?.topics)?.partitions)?.error_code) }
    }

    pub(super) async fn end(&mut self, commits: bool) -> Result<(), Stop> {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(self.desk.name()))
            .with_producer_id(ProducerId(self.producer.id))
            .with_producer_epoch(self.producer.epoch)
            .with_committed(commits);
        let response = self.desk.ask(Line::Side, self.version(), &request).await?;
        if self.is_new {
            self.producer = Producer { id: response.producer_id.0, epoch: response.producer_epoch };
        }
        succeeded(response.error_code)
    }

    const fn version(&self) -> i16 {
        if self.is_new { 5 } else { 4 }
    }
}

fn payments() -> TopicName {
    TopicName(text(PAYMENTS))
}

/// Commits an offset outside any transaction, and returns the error code.
pub(super) async fn commit(
    desk: &Desk,
    member: &str,
    epoch: i32,
    topic: &str,
    partition: i32,
    offset: Offset,
) -> Result<i16, Stop> {
    let partitions =
        vec![OffsetCommitRequestPartition::default().with_partition_index(partition).with_committed_offset(offset)];
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(desk.name()))
        .with_member_id(text(member))
        .with_generation_id_or_member_epoch(epoch)
        .with_topics(vec![
            OffsetCommitRequestTopic::default().with_name(TopicName(text(topic))).with_partitions(partitions),
        ]);
    Ok(only(only(desk.ask(Line::Main, 9, &request).await?.topics)?.partitions)?.error_code)
}

/// Returns the committed offset of the first partition, once no transaction can change it.
async fn stable_offset(desk: &Desk) -> Result<Offset, Stop> {
    let topics = vec![OffsetFetchRequestTopic::default().with_name(payments()).with_partition_indexes(vec![0])];
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(desk.name()))
        .with_topics(Some(topics))
        .with_require_stable(true);
    for pause_ms in [2, 10, 50, 200] {
        desk.sleep(pause_ms).await;
        let response = desk.ask(Line::Main, 7, &request).await?;
        succeeded(response.error_code)?;
        let found = only(only(response.topics)?.partitions)?;
        if !is_among(found.error_code, &[UnstableOffsetCommit]) {
            return succeeded(found.error_code).map(|()| found.committed_offset);
        }
    }
    Err(Stop::Disturbed)
}

/// Transactions commit an offset, while other requests concern the same offset. The last record in the log that is
/// committed must win (transactions T13).
pub(super) async fn stage(desk: Desk) -> Result<(), Stop> {
    desk.find_coordinator(Line::Main).await?;
    let mut transactor = Transactor::init(&desk, desk.below(2) == 0).await?;
    let mut expected = -1;
    for mut staged in (10..100).step_by(10) {
        if !transactor.is_new {
            transactor.add_group().await?;
        }
        succeeded(transactor.stage(staged).await?)?;
        desk.sleep(desk.below(40)).await;
        let commits = desk.below(3) > 0;
        let mut racing = None;
        match desk.below(5) {
            0 => {
                succeeded(commit(&desk, "", -1, PAYMENTS, 0, staged + 1).await?)?;
                expected = staged + 1;
                staged += 1;
            }
            // The answer does not matter: a transaction that commits must not lose its offset.
            1 => {
                let partitions = vec![OffsetDeleteRequestPartition::default()];
                let topics =
                    vec![OffsetDeleteRequestTopic::default().with_name(payments()).with_partitions(partitions)];
                let request = OffsetDeleteRequest::default().with_group_id(GroupId(desk.name())).with_topics(topics);
                desk.ask(Line::Main, 0, &request).await?;
                transactor.end(true).await?;
                expected = staged;
                check_offset(&desk, expected).await?;
                continue;
            }
            _ => {
                racing = Some(transactor.stage(staged + 2));
                desk.sleep(desk.below(4)).await;
            }
        }
        let ended = transactor.end(commits).await;
        if let Some(racing) = racing {
            let code = racing.await?;
            if !is_among(code, &[InvalidProducerEpoch, InvalidTxnState, TransactionAbortable]) {
                succeeded(code)?;
                staged += 2;
            }
        }
        ended?;
        expected = if commits { staged } else { expected };
        check_offset(&desk, expected).await?;
    }
    Ok(())
}

async fn check_offset(desk: &Desk, expected: Offset) -> Result<(), Stop> {
    match stable_offset(desk).await? {
        found if found == expected => Ok(()),
        found => Err(Stop::Violated("commits", format!("the committed offset is {found} instead of {expected}"))),
    }
}

/// A producer dies in a transaction. Whichever broker is its coordinator after the timeout must abort the transaction at
/// once (transactions T14).
pub(super) async fn time_out(desk: Desk) -> Result<(), Stop> {
    desk.find_coordinator(Line::Main).await?;
    let mut transactor = Transactor::init(&desk, false).await?;
    transactor.add_group().await?;
    // The partition's leader must not take this transaction for a hanging one (transactions T15).
    transactor.stage(1).await?;
    desk.sleep(u64::from(TIMEOUT_MS) + 50).await;
    desk.find_coordinator(Line::Side).await?;
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![TransactionalId(desk.name())]);
    // A coordinator that has just loaded its log or resumed may answer one request before its timers fire.
    for _ in 0..3 {
        let found = only(desk.ask(Line::Side, 0, &request).await?.transaction_states)?;
        succeeded(found.error_code)?;
        if found.transaction_state.as_str() != "Ongoing" {
            return Ok(());
        }
        desk.sleep(30).await;
    }
    // A coordinator that cannot write the abort loads its log again and again. It cannot write this one either.
    transactor.end(false).await?;
    Err(Stop::Violated("ended", "a coordinator keeps a transaction open after its timeout".to_owned()))
}
