//! The contents of records. They follow from a record's number, so a consumer can check them without a list.
//!
//! A number is unique in its run: `number % producers` is the producer, and `number % topics` the topic.

use bytes::Bytes;
use millrace_driver::values::{self, STAMP_BYTES, Stamp};
use millrace_types::Random;

use super::file::{Keys, WorkloadFile};

/// The number of different keys, as in OpenMessaging.
const KEYS: u64 = 10_000;

/// The keys and payloads of a run. Neither list is empty.
#[derive(Debug)]
pub(super) struct Records {
    keys: Vec<Bytes>,
    payloads: Vec<Bytes>,
    distribution: Keys,
    producers: u64,
}

impl Records {
    pub(super) fn new(file: &WorkloadFile) -> Self {
        let mut random = Random::new(1);
        let random_bytes = (file.record_size as f64 * file.random_ratio) as usize;
        let randomized = std::iter::repeat_with(|| {
            let words: Vec<[u8; 8]> = (0..random_bytes.div_ceil(8)).map(|_| random.number().to_le_bytes()).collect();
            let mut payload = vec![0; file.record_size];
            payload[..random_bytes].copy_from_slice(&words.as_flattened()[..random_bytes]);
            Bytes::from(payload)
        });
        let payloads = match &file.payload {
            Some(payload) => vec![payload.clone()],
            None => randomized.take(file.pool_size).collect(),
        };
        let keys = (0..KEYS).map(|number| values::key(number).into()).collect();
        Self { keys, payloads, distribution: file.keys, producers: file.producers() as u64 }
    }

    pub(super) fn key(&self, number: u64) -> Option<&Bytes> {
        let index = match self.distribution {
            Keys::None => return None,
            Keys::RoundRobin => number / self.producers,
            Keys::Random => Random::seed(&[number, 1]),
        };
        self.keys.get((index % KEYS) as usize)
    }

    pub(super) fn value(&self, stamp: Stamp) -> Vec<u8> {
        [&stamp.bytes()[..], self.tail(stamp.number)].concat()
    }

    /// Returns the stamp of a record, unless its key or its payload differs from the one that was sent.
    pub(super) fn verify(&self, key: Option<&Bytes>, value: &[u8]) -> Option<Stamp> {
        let stamp = Stamp::read(value)?;
        let tail = value.get(STAMP_BYTES..)?;
        (tail == self.tail(stamp.number) && key == self.key(stamp.number)).then_some(stamp)
    }

    fn tail(&self, number: u64) -> &[u8] {
        &self.payloads[(Random::seed(&[number]) % self.payloads.len() as u64) as usize][STAMP_BYTES..]
    }
}
