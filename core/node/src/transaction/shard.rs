//! Runs the state machine of transactions in a coordinator, and sends its markers as routed calls.

use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::calls::{RoutedAnswer, RoutedCall, coordinator_partition};
use millrace_coordinator::Outcome;
use millrace_coordinator::transaction::{
    MarkerToSend, Owners, ProducerIdSource, TransactionConfig, TransactionRequest, TransactionResponse,
    TransactionShard,
};
use millrace_metadata::TRANSACTION_STATE;
use millrace_metadata::config::TRANSACTIONAL_ID_EXPIRATION_MS;
use millrace_pools::Owner;
use millrace_protocol::Record;
use millrace_types::acl::ResourceType;
use millrace_types::field::{BigEndian, Reader};
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Now, Offset, ProducerId};

use crate::call::{Answer, Call};
use crate::coordinator::Shard;
use crate::front_state::FrontState;

type Out = Outcome<TransactionResponse>;

impl ProducerIdSource for FrontState {
    fn next_id(&self) -> Result<ProducerId, ErrorCode> {
        self.producer_ids.next()
    }
}

impl Owners for FrontState {
    fn owner(&self, kind: ResourceType, name: &str) -> Owner {
        self.directory.image().name_owner(kind, name)
    }
}

impl Shard for TransactionShard {
    type Config = Arc<FrontState>;
    type Request = TransactionRequest;
    type Response = TransactionResponse;

    const TOPIC: &'static str = TRANSACTION_STATE;

    fn create(front: &Arc<FrontState>, epoch: LeaderEpoch, _seed: u64) -> Self {
        let config = TransactionConfig {
            max_timeout: front.settings.transaction_max_timeout,
            timeout_check: front.settings.transaction_timeout_check,
            id_expiration: Duration::from_millis(
                front.directory.image().layers().get(TRANSACTIONAL_ID_EXPIRATION_MS).unsigned_abs(),
            ),
            pools: front.transaction_pools.clone(),
            owners: Some(Arc::clone(front) as _),
            promotions: Some(Arc::clone(front) as _),
            shards: front.directory.image().topic(TRANSACTION_STATE).map_or(1, |topic| topic.partition_count()),
            shard_of: coordinator_partition,
            ..TransactionConfig::default()
        };
        Self::new(config, epoch, Arc::clone(front) as _)
    }

    fn failed(error: ErrorCode) -> TransactionResponse {
        TransactionResponse::Failed(error)
    }

    /// Every other error ends the producer or its transaction. "Not found" lets a leader abort one as hanging.
    fn is_final_refusal(response: &TransactionResponse) -> bool {
        matches!(response, TransactionResponse::Failed(error)
            if !matches!(error, ErrorCode::ConcurrentTransactions | ErrorCode::CoordinatorNotAvailable))
    }

    fn inherit(&mut self, previous: &mut Self) {
        Self::inherit(self, previous);
    }

    fn replay_epoch(&mut self, epoch: LeaderEpoch) {
        Self::replay_epoch(self, epoch);
    }

    fn replay(&mut self, record: &Record) -> Result<(), impl Display> {
        Self::replay(self, record.offset, record.key.as_deref().unwrap_or_default(), record.value.as_deref())
    }

    fn loaded(&mut self, now: Now, out: &mut Out) {
        Self::loaded(self, now, out);
    }

    fn set_max_record_bytes(&mut self, bytes: usize) {
        Self::set_max_record_bytes(self, bytes);
    }

    fn set_clock_doubt(&mut self, doubt: i64) {
        Self::set_clock_doubt(self, doubt);
    }

    fn handle(&mut self, now: Now, token: u64, request: TransactionRequest, out: &mut Out) {
        Self::handle(self, now, token, request, out);
    }

    fn next_deadline(&self) -> Instant {
        Self::next_deadline(self)
    }

    fn on_timer(&mut self, now: Now, out: &mut Out) {
        Self::on_timer(self, now, out);
    }

    fn on_committed(&mut self, records: Range<u64>, base_offset: Offset) {
        Self::on_committed(self, records, base_offset);
    }

    fn next_call(&mut self) -> Option<(u64, Call)> {
        let MarkerToSend { token, partition: (topic, partition), marker, after } = self.next_marker()?;
        Some((token, Call::Routed(RoutedCall::WriteMarker { topic, partition, marker, after })))
    }

    fn on_answer(&mut self, now: Now, token: u64, answer: Answer, out: &mut Out) {
        let result = match answer.routed() {
            RoutedAnswer::Done | RoutedAnswer::TopicDeleted => Ok(None),
            RoutedAnswer::Data(body) => Ok(Reader::<BigEndian>::new(&body).get("span").ok()),
            RoutedAnswer::Failed(error) => Err(error),
        };
        self.on_marker(now, token, result, out);
    }
}
