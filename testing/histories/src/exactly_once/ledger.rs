//! The records of `exactly-once`, and the check of the output.
//!
//! Input records are numbered from 0. Record `n` has the key `n % KEYS`, so the next record of each key is predictable.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use millrace_driver::values::{STAMP_BYTES, Values};

/// The number of distinct keys.
pub(super) const KEYS: u64 = 1_000;

/// The bytes of a value, including its padding.
pub(super) const VALUE_BYTES: usize = 100;

/// The value of every record in a transaction that a copier aborts on purpose.
pub(super) const DOOMED: &[u8] = b"aborted";

/// Returns the key and the value of input record `number`, which is written at the time `now`.
pub(super) fn input(number: u64, now: u64) -> (Bytes, Bytes) {
    let mut value = BytesMut::with_capacity(VALUE_BYTES);
    value.put_u64(number);
    value.put_u64(now);
    value.put_slice(&Values::new(number).value(VALUE_BYTES - STAMP_BYTES));
    (Bytes::from((number % KEYS).to_string()), value.freeze())
}

/// The output records so far.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// For each input record, whether it was in the output.
    seen: Vec<bool>,
    /// The number of distinct input records in the output.
    pub(super) distinct: u64,
}

impl Ledger {
    /// Enters an output record, given that `sent` input records exist. Returns the time at which its input was written,
    /// or the name of a fault.
    pub(super) fn enter(&mut self, mut value: &[u8], sent: u64) -> Result<u64, &'static str> {
        if value == DOOMED {
            return Err("aborted records read");
        }
        let (Ok(number), Ok(written)) = (value.try_get_u64(), value.try_get_u64()) else {
            return Err("records that were never written");
        };
        if number >= sent {
            return Err("records that were never written");
        }
        let at = number as usize;
        self.seen.resize(self.seen.len().max(at + 1), false);
        if std::mem::replace(&mut self.seen[at], true) {
            return Err("records read twice");
        }
        self.distinct += 1;
        match at.checked_sub(KEYS as usize) {
            Some(previous) if !self.seen[previous] => Err("records read before the previous one of their key"),
            _ => Ok(written),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_wrong_output_is_a_fault() {
        let mut ledger = Ledger::default();
        let mut enter = |number| ledger.enter(&input(number, 9).1, 3 * KEYS);
        assert_eq!((enter(1), enter(0), enter(KEYS)), (Ok(9), Ok(9), Ok(9)), "keys are independent");
        assert_eq!(enter(1), Err("records read twice"));
        assert_eq!(enter(2 * KEYS + 1), Err("records read before the previous one of their key"));
        assert_eq!(enter(3 * KEYS), Err("records that were never written"));
        assert_eq!(ledger.enter(DOOMED, 1), Err("aborted records read"));
        assert_eq!(ledger.distinct, 4);
    }
}
