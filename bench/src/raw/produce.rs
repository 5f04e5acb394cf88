//! Produce requests with a prepared batch, and their responses.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use millrace_driver::error::BenchError;
use millrace_driver::raw::Sender;
use millrace_driver::raw::connection::{CLIENT_ID, encode};
use millrace_driver::raw::versions::PRODUCE;
use millrace_kit::text;
use millrace_kit::wire::set_correlation;

use super::reader::{Reader, Truncated};
use crate::load::Acks;

const RESPONSE_TIMEOUT_MS: i32 = 30_000;

impl Acks {
    /// The value of the `acks` field in a Produce request.
    pub(crate) const fn number(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// Encodes a request of the client `id`, with a batch for each partition. The correlation id is 0.
pub(crate) fn request(
    id: &str,
    topic: &str,
    acks: Acks,
    batches: impl IntoIterator<Item = (i32, Bytes)>,
) -> Result<BytesMut, BenchError> {
    let data = |(index, batch)| PartitionProduceData::default().with_index(index).with_records(Some(batch));
    let data = batches.into_iter().map(data).collect();
    let data = TopicProduceData::default().with_name(TopicName(text(topic))).with_partition_data(data);
    let request = ProduceRequest::default().with_acks(acks.number()).with_timeout_ms(RESPONSE_TIMEOUT_MS);
    encode(id, &request.with_topic_data(vec![data]), PRODUCE, 0)
}

/// An encoded Produce request without the bytes of its last batch. That batch is the last field in this API version,
/// so it can be sent right after these bytes.
#[derive(Debug)]
pub(crate) struct Head(BytesMut);

impl Head {
    /// Encodes the part of the request that precedes `batch`. The result is valid for any batch of the same length.
    pub(crate) fn new(topic: &str, partition: i32, acks: Acks, batch: &Bytes) -> Result<Self, BenchError> {
        Self::of_client(CLIENT_ID, topic, &[partition], acks, batch)
    }

    /// Like [`Head::new`], with another client id, and with a copy of `batch` for each of `partitions`.
    pub(crate) fn of_client(
        id: &str,
        topic: &str,
        partitions: &[i32],
        acks: Acks,
        batch: &Bytes,
    ) -> Result<Self, BenchError> {
        let mut frame = request(id, topic, acks, partitions.iter().map(|index| (*index, batch.clone())))?;
        frame.truncate(frame.len().saturating_sub(batch.len()));
        Ok(Self(frame))
    }

    /// Replaces the partitions of the request, which is cheaper than encoding it again. `partitions` must have as many
    /// items as the request has partitions.
    pub(crate) fn redirect(&mut self, partitions: impl DoubleEndedIterator<Item = i32>, batch_bytes: usize) {
        // Each batch follows its partition number and its length, of four bytes each.
        let numbers = (0..=self.0.len().saturating_sub(8)).rev().step_by(8 + batch_bytes);
        for (at, partition) in numbers.zip(partitions.rev()) {
            if let Some(number) = self.0.get_mut(at..at + 4) {
                number.copy_from_slice(&partition.to_be_bytes());
            }
        }
    }

    /// Sends the request with its batch.
    pub(crate) fn send(&mut self, to: &mut Sender, correlation: i32, batch: &[u8]) -> Result<(), BenchError> {
        set_correlation(&mut self.0, correlation);
        to.send(&self.0, batch)
    }
}

/// Returns the first error code in a response, or 0.
pub(crate) fn error_code(body: &[u8]) -> Result<i16, Truncated> {
    let mut reader = Reader(body);
    let mut first = 0;
    for _ in 0..reader.length()? {
        reader.skip_string()?;
        for _ in 0..reader.length()? {
            reader.i32()?;
            let code = reader.i16()?;
            // Skip the base offset, the log append time and the log start offset.
            reader.take(24)?;
            if first == 0 {
                first = code;
            }
        }
    }
    Ok(first)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ProduceResponse;
    use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
    use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

    use super::*;

    #[test]
    fn a_head_and_its_batch_are_a_request() {
        let batch = Bytes::from_static(b"not a batch, but bytes");
        let head = Head::new("topic", 3, Acks::All, &batch).unwrap();
        let mut frame = Bytes::from([&head.0[..], &batch[..]].concat());
        let length = i32::from_be_bytes(frame[..4].try_into().unwrap());
        assert_eq!(usize::try_from(length).unwrap(), frame.len() - 4);
        drop(frame.split_to(4));
        let version = <ProduceRequest as HeaderVersion>::header_version(PRODUCE);
        kafka_protocol::messages::RequestHeader::decode(&mut frame, version).unwrap();
        let request = ProduceRequest::decode(&mut frame, PRODUCE).unwrap();
        let data = &request.topic_data[0].partition_data[0];
        assert_eq!((request.acks, data.index, data.records.as_ref()), (-1, 3, Some(&batch)));
    }

    #[test]
    fn the_first_error_of_a_response_is_returned() {
        let partitions = [0, 6, 3].map(|code| PartitionProduceResponse::default().with_error_code(code));
        let topic = TopicProduceResponse::default()
            .with_name(TopicName(text("t")))
            .with_partition_responses(partitions.to_vec());
        let response = ProduceResponse::default().with_responses(vec![topic]);
        let mut body = BytesMut::new();
        response.encode(&mut body, PRODUCE).unwrap();
        assert_eq!(error_code(&body), Ok(6));
        for length in 0..body.len() - 4 {
            assert_eq!(error_code(&body[..length]), Err(Truncated), "{length}");
        }
    }
}
