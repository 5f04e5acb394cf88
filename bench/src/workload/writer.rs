//! Builds each request of a raw connection anew, because keys, sequences and stamps cannot be prepared.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::InitProducerIdRequest;
use millrace_client::record::{BatchBuilder, ProducerStamp, RecordFields};
use millrace_driver::clock::{now_ns, pause, since, unix_ms};
use millrace_driver::error::BenchError;
use millrace_driver::raw::connection::CLIENT_ID;
use millrace_driver::raw::{Connection, Sender};
use millrace_driver::values::{Values, key};
use millrace_driver::watched::{POLL, TIMEOUT};
use millrace_kit::wire::set_correlation;
use millrace_types::ErrorCode;

use super::BenchTopic;
use crate::load::Load;
use crate::raw::payload::seal_as;
use crate::raw::produce::request;

/// The last version of InitProducerId without compact fields.
const INIT_PRODUCER_ID: i16 = 1;

/// The producer of one connection.
pub(super) struct Writer<'a> {
    load: &'a Load,
    topic: &'a str,
    /// The number of partitions of the topic.
    partitions: u64,
    values: Values,
    producer: Option<ProducerStamp>,
    /// The number of records so far, by partition.
    numbers: BTreeMap<i32, u64>,
}

impl<'a> Writer<'a> {
    /// Creates a writer. If the load is idempotent, it requests a producer id.
    pub(super) fn new(load: &'a Load, to: &'a BenchTopic, connection: &mut Connection) -> Result<Self, BenchError> {
        let partitions: u64 = to.leaders.iter().map(|led| led.partitions.len() as u64).sum();
        if load.keys.is_some_and(|keys| keys < partitions) {
            return Err(BenchError::Options(format!("every partition needs a key: raise --keys to {partitions}")));
        }
        let producer = load.is_idempotent().then(|| producer_id(connection)).transpose()?;
        let values = Values::new(now_ns());
        Ok(Self { load, topic: &to.topic, partitions, values, producer, numbers: BTreeMap::new() })
    }

    /// Sends a batch of `records` to each of `partitions`. If `due` is given, the values are stamped with it.
    pub(super) fn send(
        &mut self,
        to: &mut Sender,
        correlation: i32,
        partitions: impl IntoIterator<Item = i32>,
        records: u64,
        due: Option<u64>,
    ) -> Result<(), BenchError> {
        let batches = partitions.into_iter().map(|at| self.batch(at, records, due).map(|batch| (at, batch)));
        let batches = batches.collect::<Result<Vec<_>, _>>()?;
        let mut frame = request(CLIENT_ID, self.topic, self.load.acks, batches)?;
        set_correlation(&mut frame, correlation);
        to.send(&frame, &[])
    }

    fn batch(&mut self, partition: i32, records: u64, due: Option<u64>) -> Result<Bytes, BenchError> {
        let first = self.numbers.get(&partition).copied().unwrap_or(0);
        self.numbers.insert(partition, first + records);
        let size = self.load.record_size as usize;
        let timestamp = unix_ms();
        let mut batch = BatchBuilder::with_capacity(128 + records as usize * (size + 32));
        for number in first..first + records {
            let key = self.key(partition.unsigned_abs().into());
            let value = match due {
                Some(due) => self.values.stamped(due, number, size),
                None => self.values.value(size),
            };
            batch.append(timestamp, &RecordFields { key: key.as_deref(), value: Some(&value), headers: &[] });
        }
        let sequence = (first & 0x7fff_ffff) as i32;
        let stamp = self.producer.map_or(ProducerStamp::NONE, |producer| ProducerStamp { sequence, ..producer });
        seal_as(stamp, batch, self.load.codec)
    }

    /// Returns a random key with `key % partitions == partition`, so that each key stays in one partition.
    fn key(&mut self, partition: u64) -> Option<Vec<u8>> {
        let choices = self.load.keys?.saturating_sub(partition).div_ceil(self.partitions.max(1));
        Some(key(partition + self.partitions * self.values.below(choices)))
    }
}

fn producer_id(connection: &mut Connection) -> Result<ProducerStamp, BenchError> {
    let request = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(i32::MAX);
    let begun = now_ns();
    loop {
        let response = connection.call(&request, INIT_PRODUCER_ID)?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {
                return Ok(ProducerStamp { id: response.producer_id.0, epoch: response.producer_epoch, sequence: 0 });
            }
            ErrorCode::CoordinatorLoadInProgress | ErrorCode::CoordinatorNotAvailable if since(begun) < TIMEOUT => {
                pause(POLL);
            }
            code => return Err(BenchError::Refused { operation: "requesting a producer id".to_owned(), code }),
        }
    }
}
