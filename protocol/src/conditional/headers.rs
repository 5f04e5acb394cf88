//! Reads and writes the record headers that name conditions and leases.

use std::ops::RangeInclusive;
use std::time::Duration;

use millrace_types::Offset;
use thiserror::Error;

use super::ABSENT;
use crate::header::{BatchHeader, HEADER_LEN};
use crate::raw_record::RawRecord;

/// The header with the offset that the record must get.
pub const EXPECTED_OFFSET: &str = "millrace.expected.offset";
/// The header with the offset that the last record of the key must have, or [`ABSENT`].
pub const EXPECTED_KEY_OFFSET: &str = "millrace.expected.key.offset";
/// The header `TOKEN:KEY`: that key of the same partition must have a lease with that token.
pub const FENCE: &str = "millrace.fence";
/// The header with the time after which the leader deletes the record's key.
pub const LEASE_MS: &str = "millrace.lease.ms";
/// The header with the time for which the batch may wait for the deletion of a key that it expects to be absent.
pub const WAIT_MS: &str = "millrace.wait.ms";

/// The header of a tombstone that the leader has appended, for an expired lease or a key that retention removes.
///
/// It lacks the prefix `millrace.`, which earlier releases accept only for conditions.
pub const EXPIRED: &str = "millrace-expired";

/// The shortest and the longest lease: a tenth of a second, and a day.
pub const LEASE_RANGE_MS: RangeInclusive<i64> = 100..=86_400_000;
/// The greatest value of [`WAIT_MS`].
pub const MAX_WAIT_MS: i64 = 60_000;
/// The most bytes of a key with a lease. Its tombstone then fits into the smallest segment.
pub const MAX_LEASED_KEY: usize = 1_024;

const PREFIX: &[u8] = b"millrace.";
const NAMES: [&str; 5] = [EXPECTED_OFFSET, EXPECTED_KEY_OFFSET, FENCE, LEASE_MS, WAIT_MS];

/// A lock, and the token under which it must be held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fence<'a> {
    /// The lock's key.
    pub key: &'a [u8],
    /// The offset of the record that has granted the lock.
    pub token: Offset,
}

/// The headers of one record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Conditions<'a> {
    /// See [`EXPECTED_OFFSET`].
    pub offset: Option<Offset>,
    /// See [`EXPECTED_KEY_OFFSET`].
    pub key_offset: Option<Offset>,
    /// See [`FENCE`].
    pub fence: Option<Fence<'a>>,
    /// See [`LEASE_MS`].
    pub lease: Option<Duration>,
    /// See [`WAIT_MS`].
    pub wait: Option<Duration>,
}

/// A header that cannot be used, with the cause.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the header {0}")]
pub struct Malformed(String);

impl<'a> Conditions<'a> {
    /// Reads the headers of `record`. Their names may have any letter case.
    ///
    /// # Errors
    /// A header is malformed, repeated, or does not suit the record. An unknown name that begins with `millrace.` is an
    /// error too, so that a misspelled condition does not let the record pass.
    pub fn of(record: &RawRecord<'a>) -> Result<Self, Malformed> {
        Self::of_parts(record.key, record.value, record.headers().into_iter().flatten().flatten())
    }

    /// Reads the `headers` of a record that is decoded already.
    ///
    /// # Errors
    /// The errors of [`Self::of`].
    pub fn of_parts(
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl Iterator<Item = (Option<&'a [u8]>, Option<&'a [u8]>)>,
    ) -> Result<Self, Malformed> {
        let mut conditions = Self::default();
        for (name, value) in headers {
            let name = name.unwrap_or_default().trim_ascii();
            if name.get(..PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(PREFIX)) {
                conditions.set(name, value.unwrap_or_default())?;
            }
        }
        let may_have_lease = key.is_some_and(|key| key.len() <= MAX_LEASED_KEY) && value.is_some();
        if conditions.key_offset.is_some() && key.is_none() {
            Err(Malformed(format!("{EXPECTED_KEY_OFFSET} needs a record with a key")))
        } else if conditions.lease.is_some() && !may_have_lease {
            Err(Malformed(format!("{LEASE_MS} needs a value, and a key of at most {MAX_LEASED_KEY} bytes")))
        } else if conditions.wait.is_some() && conditions.key_offset != Some(ABSENT) {
            Err(Malformed(format!("{WAIT_MS} needs {EXPECTED_KEY_OFFSET}={ABSENT}")))
        } else {
            Ok(conditions)
        }
    }

    fn set(&mut self, name: &[u8], value: &'a [u8]) -> Result<(), Malformed> {
        let Some(name) = known_header(name) else {
            return Err(Malformed(format!("{} is unknown; the known ones are {}", shown(name), NAMES.join(", "))));
        };
        let time = |range| number(name, value, range).map(|ms| Duration::from_millis(ms.unsigned_abs()));
        let is_repeated = match name {
            EXPECTED_OFFSET => self.offset.replace(number(name, value, 0..=i64::MAX)?).is_some(),
            EXPECTED_KEY_OFFSET => self.key_offset.replace(number(name, value, ABSENT..=i64::MAX)?).is_some(),
            FENCE => self.fence.replace(Fence::parse(value)?).is_some(),
            LEASE_MS => self.lease.replace(time(LEASE_RANGE_MS)?).is_some(),
            _ => self.wait.replace(time(0..=MAX_WAIT_MS)?).is_some(),
        };
        if is_repeated { Err(Malformed(format!("{name} appears twice"))) } else { Ok(()) }
    }

    /// Whether only a replica that knows the keys can follow these headers.
    #[must_use]
    pub const fn concern_keys(&self) -> bool {
        self.key_offset.is_some() || self.fence.is_some() || self.lease.is_some()
    }

    /// The token of the lease that the record of `key` at `offset` grants or renews (rule C8).
    #[must_use]
    pub fn token(&self, key: Option<&[u8]>, offset: Offset) -> Option<Offset> {
        // A record from before the topic's setting was not checked, and could name a token that is yet to be granted.
        let renewed = self.fence.filter(|fence| Some(fence.key) == key && fence.token < offset);
        self.lease.map(|_| renewed.map_or(offset, |fence| fence.token))
    }

    /// Returns the names and values of the headers.
    #[must_use]
    pub fn headers(&self) -> Vec<(&'static str, Vec<u8>)> {
        let decimal = |number: i64| number.to_string().into_bytes();
        let time = |time: Duration| time.as_millis().to_string().into_bytes();
        let fence = self.fence.map(|fence| [&decimal(fence.token), &b":"[..], fence.key].concat());
        let values =
            [self.offset.map(decimal), self.key_offset.map(decimal), fence, self.lease.map(time), self.wait.map(time)];
        NAMES.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

impl<'a> Fence<'a> {
    /// Reads `TOKEN:KEY`.
    ///
    /// # Errors
    /// The text has another form.
    pub fn parse(text: &'a [u8]) -> Result<Self, Malformed> {
        let mut parts = text.splitn(2, |byte| *byte == b':');
        let token = parts.next().and_then(|token| number(FENCE, token, 0..=i64::MAX).ok());
        let fence = token.zip(parts.next()).map(|(token, key)| Self { key, token });
        fence.ok_or_else(|| Malformed(format!("{FENCE} is {}; it must be TOKEN:KEY, such as 17:worker", shown(text))))
    }
}

/// Returns the header of conditional appends that `name` stands for, in any letter case and with any spaces around it.
#[must_use]
pub fn known_header(name: &[u8]) -> Option<&'static str> {
    NAMES.into_iter().find(|known| name.trim_ascii().eq_ignore_ascii_case(known.as_bytes()))
}

/// Whether the header `name` is a condition. It was checked in the record's own log, so a copy must leave it out.
#[must_use]
pub fn is_condition(name: &[u8]) -> bool {
    known_header(name).is_some_and(|known| known != LEASE_MS)
}

/// Whether `batch` is a tombstone that the leader has appended itself.
#[must_use]
pub fn is_expiry(batch: &[u8]) -> bool {
    let is_single = BatchHeader::parse(batch).is_ok_and(|header| header.records == 1 && !header.has_producer());
    let record =
        batch.get(HEADER_LEN..).filter(|_| is_single).and_then(|mut records| RawRecord::take(&mut records).ok());
    record.filter(|record| record.value.is_none()).is_some_and(|record| {
        record.headers().into_iter().flatten().flatten().any(|(name, _)| name == Some(EXPIRED.as_bytes()))
    })
}

fn number(name: &str, text: &[u8], range: RangeInclusive<i64>) -> Result<i64, Malformed> {
    let number = str::from_utf8(text.trim_ascii()).ok().and_then(|text| text.parse().ok());
    number.filter(|number| range.contains(number)).ok_or_else(|| {
        let end = if *range.end() == i64::MAX { "on".to_owned() } else { format!("to {}", range.end()) };
        Malformed(format!(
            "{name} is {}; it must be a number in decimal text, from {} {end}",
            shown(text),
            range.start()
        ))
    })
}

/// Quotes the start of a client's text.
fn shown(text: &[u8]) -> String {
    format!("'{}'", text.get(..40).unwrap_or(text).escape_ascii())
}
