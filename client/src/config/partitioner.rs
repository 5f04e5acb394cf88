//! The choice of the way in which records get their partitions.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use crate::error::ClientError;
use crate::model::ProducerRecord;
use crate::murmur::partition_of_key;

type Function = dyn Fn(&ProducerRecord, usize) -> Option<i32> + Send + Sync;

/// Chooses the partition of a record that names none (`partitioner`). All producers of a topic need the same one, or
/// the records of a key end up in several partitions.
///
/// Records without a key stay with one partition until a batch is full. The default is [`Partitioner::MURMUR2`].
pub struct Partitioner(Kind);

enum Kind {
    /// A hash of the key. With the flag, it also places the records without a key.
    Hash(Hash, bool),
    Custom(AssertUnwindSafe<Arc<Function>>),
}

#[derive(Debug, Clone, Copy)]
enum Hash {
    Murmur2,
    Crc32,
    Fnv1a,
}

impl Partitioner {
    /// The default of Kafka's Java client and of franz-go. librdkafka calls it `murmur2_random`.
    pub const MURMUR2: Self = Self(Kind::Hash(Hash::Murmur2, false));
    /// The default of librdkafka and rust-rdkafka, `consistent_random`. An empty key counts as none.
    pub const CRC32: Self = Self(Kind::Hash(Hash::Crc32, false));
    /// The default of Sarama. librdkafka calls it `fnv1a_random`.
    pub const FNV1A: Self = Self(Kind::Hash(Hash::Fnv1a, false));

    /// Asks `choose` with the record and the topic's number of partitions. After `None`, the record is treated like one
    /// without a key. The producer is locked meanwhile, so `choose` must not call it.
    pub fn custom(choose: impl Fn(&ProducerRecord, usize) -> Option<i32> + Send + Sync + 'static) -> Self {
        Self(Kind::Custom(AssertUnwindSafe(Arc::new(choose))))
    }

    /// The partition of `record` among `count`, or `None` if any will do.
    #[must_use]
    pub fn partition(&self, record: &ProducerRecord, count: usize) -> Option<i32> {
        let (hash, places_all) = match &self.0 {
            Kind::Hash(hash, places_all) => (hash, *places_all),
            Kind::Custom(choose) => return choose(record, count),
        };
        let key = record.key.as_deref().or_else(|| places_all.then_some(&[]))?;
        let value = match hash {
            Hash::Murmur2 => return Some(partition_of_key(key, count)),
            Hash::Crc32 if key.is_empty() && !places_all => return None,
            Hash::Crc32 => crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, key) as u32,
            Hash::Fnv1a => {
                let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
                key.iter().fold(0x811c_9dc5, step).cast_signed().unsigned_abs()
            }
        };
        i32::try_from((value as usize).checked_rem(count)?).ok()
    }
}

impl Default for Partitioner {
    fn default() -> Self {
        Self::MURMUR2
    }
}

impl Clone for Partitioner {
    fn clone(&self) -> Self {
        Self(match &self.0 {
            Kind::Hash(hash, places_all) => Kind::Hash(*hash, *places_all),
            Kind::Custom(choose) => Kind::Custom(AssertUnwindSafe(Arc::clone(choose))),
        })
    }
}

impl std::fmt::Debug for Partitioner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            Kind::Hash(hash, _) => hash.fmt(f),
            Kind::Custom(_) => f.write_str("Custom"),
        }
    }
}

impl std::str::FromStr for Partitioner {
    type Err = ClientError;

    /// Parses one of librdkafka's names.
    fn from_str(text: &str) -> Result<Self, ClientError> {
        let name = text.to_ascii_lowercase();
        let (name, places_all) = name.strip_suffix("_random").map_or((&*name, true), |name| (name, false));
        let hash = match name {
            "murmur2" => Hash::Murmur2,
            "consistent" => Hash::Crc32,
            "fnv1a" => Hash::Fnv1a,
            "random" if places_all => return Ok(Self::custom(|_, _| None)),
            _ => {
                let names = "random, consistent, consistent_random, murmur2, murmur2_random, fnv1a or fnv1a_random";
                return Err(ClientError::config(format!("unknown partitioner {text:?}, expected {names}")));
            }
        };
        Ok(Self(Kind::Hash(hash, places_all)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(name: &str, key: Option<&'static str>) -> Option<i32> {
        let record = ProducerRecord { key: key.map(Into::into), ..ProducerRecord::to("t") };
        name.parse::<Partitioner>().expect("a name").partition(&record, 1000)
    }

    #[test]
    fn the_hashes_have_their_published_check_values() {
        assert_eq!(partition("consistent_random", Some("123456789")), Some((0xcbf4_3926_u32 % 1000) as i32));
        assert_eq!(partition("fnv1a_random", Some("foobar")), Some(0xbf9c_f968_u32.cast_signed().abs() % 1000));
        assert_eq!(partition("Murmur2_Random", Some("abc")), Some(479_470_107 % 1000));
    }

    #[test]
    fn missing_and_empty_keys_are_placed_as_in_librdkafka() {
        assert_eq!([None, Some("")].map(|key| partition("consistent_random", key)), [None, None]);
        assert_eq!([None, Some("")].map(|key| partition("consistent", key)), [Some(0), Some(0)]);
        assert_eq!(partition("murmur2_random", None), None);
        assert_eq!(partition("murmur2_random", Some("")), partition("murmur2", None));
        assert_eq!(partition("random", Some("key")), None);
        assert!("crc".parse::<Partitioner>().is_err());
    }
}
