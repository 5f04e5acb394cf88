//! The transactional ids of an adoption's source, on their way to a coordinator (adoption E17).
//!
//! ```text
//! version: int16 = 0, read: int64, cluster: int32, isFirst: int8, [id: string, isCarried: int8, record value: bytes]
//! ```

use std::sync::Arc;

use bytes::Bytes;
use millrace_types::{Producer, TransactionFlow};

use super::record;
use super::request::{ImportedId, TransactionImport};
use super::response::DescribedTransaction;
use super::state::TransactionState;
use super::stored::{TransactionMetadata, by_topic};
use crate::record::{Reader, Writer};

impl TransactionImport {
    /// Encodes the body of a routed call.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::new(0, 128 * self.ids.len());
        writer.set_flexible();
        writer.int64(self.read.cast_signed());
        writer.int32(self.cluster);
        writer.int8(self.is_first.into());
        writer.count(self.ids.len());
        for one in &self.ids {
            writer.string(&one.id);
            writer.int8(one.is_carried.into());
            writer.bytes(&record::encode_value(&one.state.stored()));
        }
        writer.finish()
    }

    /// Decodes the body of a routed call.
    #[must_use]
    pub fn decode(body: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(body);
        reader.int16("version").ok().filter(|version| *version == 0)?;
        reader.set_flexible();
        let read = reader.int64("read").ok()?.cast_unsigned();
        let cluster = reader.int32("cluster").ok()?;
        let is_first = reader.int8("isFirst").ok()? != 0;
        let mut ids = Vec::new();
        for _ in 0..reader.count(3, "ids").ok()? {
            let id = reader.string("id").ok()?.into();
            let is_carried = reader.int8("isCarried").ok()? != 0;
            let state = DescribedTransaction::of_value(&reader.bytes("state").ok()?)?;
            ids.push(ImportedId { id, state, is_carried });
        }
        Some(Self { read, cluster, is_first, ids })
    }
}

impl DescribedTransaction {
    /// Reads a record of `__transaction_state`, if it is about an id. A deleted, folded or unreadable one has no state.
    #[must_use]
    pub fn of_record(key: &[u8], value: Option<&[u8]>) -> Option<(Arc<str>, Option<Self>)> {
        Some((record::decode_key(key).ok()?, value.and_then(Self::of_value)))
    }

    fn of_value(value: &[u8]) -> Option<Self> {
        let TransactionMetadata { state, producer, timeout_ms, started, partitions, .. } =
            record::decode_value(value).ok().filter(|stored| stored.fold.is_none())?;
        Some(Self { state, producer, timeout_ms, started, topics: by_topic(&partitions) })
    }

    /// The source does not tell the flow. In the new one, a client repeats its last `EndTxn` with the epoch before.
    pub(super) fn stored(&self) -> TransactionMetadata {
        let Self { state, producer, timeout_ms, started, .. } = *self;
        let has_ended = matches!(state, TransactionState::Complete(_)) && producer.epoch > 0;
        let topics = self.topics.iter().filter(|_| state == TransactionState::Ongoing);
        TransactionMetadata {
            producer,
            previous: has_ended.then(|| Producer { epoch: producer.epoch - 1, ..producer }),
            next_id: None,
            timeout_ms,
            state,
            flow: TransactionFlow::V1,
            partitions: topics.flat_map(|(name, all)| all.iter().map(move |one| (Arc::clone(name), *one))).collect(),
            updated: -1,
            started,
            fold: None,
            is_unproven: false,
            cluster: 0,
            read: None,
        }
    }
}
