//! A record that a search has found, and its JSON.

use std::sync::Arc;

use bytes::Bytes;
use millrace_client::kv::Change;
use millrace_client::{ConsumerRecord, Header};
use millrace_protocol::{BatchHeader, RawRecord};
use serde_json::{Value, json};

use crate::records::form::{document, key_document};
use crate::schemas::{Decoded, Decoder, add_decoded, parts_of};

/// The bytes that a record's own fields take in JSON and in memory, at most.
const RECORD_BYTES: usize = 512;

/// The same for a header. It may take only two bytes of its batch.
const HEADER_BYTES: usize = 80;

/// A record with more headers is cut. Each takes a kilobyte while it is written as JSON.
const HEADERS_MAX: usize = 10_000;

/// The bytes that remain of the key and the value of a record that is too large.
const CUT_BYTES: usize = 64 << 10;

/// The headers that remain of such a record, and the bytes of each name and value.
const CUT_HEADERS: (usize, usize) = (64, 256);

/// A copy of a record. A reference would keep its whole batch in memory.
#[derive(Debug)]
pub(super) struct Hit {
    pub(super) record: ConsumerRecord,
    /// An upper bound of the record's bytes as JSON.
    pub(super) bytes: usize,
    /// `aborted` or `undecided`; `None` for a record that is committed or in no transaction.
    pub(super) transaction: Option<&'static str>,
    /// The real sizes, if `record` has only the beginning of its parts.
    pub(super) truncated: Option<Value>,
}

/// Returns the names and values of a record's headers, up to the first malformed one.
pub(super) fn headers<'a>(record: &RawRecord<'a>) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
    record.headers().into_iter().flatten().map_while(Result::ok).map(|(name, value)| (name.unwrap_or_default(), value))
}

impl Hit {
    /// Copies a record. One of more than `whole_max` bytes is cut.
    pub(super) fn new(
        topic: &Arc<str>,
        partition: i32,
        batch: &BatchHeader,
        raw: &RawRecord<'_>,
        whole_max: usize,
    ) -> Self {
        let is_whole = headers(raw).nth(HEADERS_MAX).is_none() && weight(raw.key, raw.value, headers(raw)) <= whole_max;
        let (of_data, (count, of_header)) =
            if is_whole { (usize::MAX, (usize::MAX, usize::MAX)) } else { (CUT_BYTES, CUT_HEADERS) };
        let key = raw.key.map(|key| cut(key, of_data));
        let value = raw.value.map(|value| cut(value, of_data));
        let kept =
            || headers(raw).take(count).map(|(name, it)| (cut(name, of_header), it.map(|it| cut(it, of_header))));
        let header = |(name, value): (&[u8], Option<&[u8]>)| Header {
            key: String::from_utf8_lossy(name).into(),
            value: value.map(Bytes::copy_from_slice),
        };
        let record = ConsumerRecord {
            topic: Arc::clone(topic),
            partition,
            offset: batch.offset_of(raw),
            leader_epoch: batch.leader_epoch,
            timestamp: batch.timestamp_of(raw),
            key: key.map(Bytes::copy_from_slice),
            value: value.map(Bytes::copy_from_slice),
            headers: kept().map(header).collect(),
        };
        let truncated = (!is_whole).then(|| {
            let key = raw.key.map(<[u8]>::len);
            let value = raw.value.map(<[u8]>::len);
            json!({"key_bytes": key, "value_bytes": value, "headers": headers(raw).count()})
        });
        Self { record, bytes: weight(key, value, kept()), transaction: None, truncated }
    }

    /// Returns the JSON for a watch.
    pub(super) fn change(&self) -> String {
        let ConsumerRecord { key, value, offset, .. } = &self.record;
        let token = Change::of_record(self.record.clone()).and_then(|change| change.token);
        let mut document = key_document(key.as_deref(), value.as_deref(), *offset, token);
        if let Some(sizes) = &self.truncated {
            document["truncated"] = sizes.clone();
        }
        document.to_string()
    }

    /// Returns the JSON. It has the decoded key and value as far as they fit into `whole_max` bytes.
    pub(super) fn json(&self, decoder: &Decoder, whole_max: usize) -> String {
        let mut document = document(&self.record);
        let mut room = whole_max.saturating_sub(self.bytes);
        if let Some(state) = self.transaction {
            document["transaction"] = state.into();
        }
        if let Some(sizes) = &self.truncated {
            document["truncated"] = sizes.clone();
        }
        let too_large = || "The record is too large to be decoded here; use `millrace consume --decode`.".to_owned();
        for part in parts_of(&self.record) {
            let outcome = match &self.truncated {
                Some(_) => decoder.otherwise.as_ref().map(|_| Err(too_large())),
                None => decoder.decode(part),
            };
            let fitting = |decoded: Decoded| {
                room = room.checked_sub(json_length(Some(decoded.json.as_bytes()))).ok_or_else(too_large)?;
                Ok(decoded)
            };
            if let Some(outcome) = outcome {
                add_decoded(&mut document, part.0, outcome.and_then(fitting));
            }
        }
        document.to_string()
    }
}

/// Returns the first `length` bytes, or fewer, so that text does not end within a character.
fn cut(bytes: &[u8], length: usize) -> &[u8] {
    let is_start = |at: &usize| bytes.get(*at).is_none_or(|byte| byte & 0xC0 != 0x80);
    bytes.get(..(length - 3..=length).rev().find(is_start).unwrap_or(length)).unwrap_or(bytes)
}

fn weight<'a>(
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
) -> usize {
    let headers: usize = headers.map(|(name, value)| HEADER_BYTES + 6 * name.len() + json_length(value)).sum();
    RECORD_BYTES + json_length(key) + json_length(value) + headers
}

fn json_length(bytes: Option<&[u8]>) -> usize {
    let bytes = bytes.unwrap_or_default();
    let escaped = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        ..b' ' => 6,
        _ => 1,
    };
    if str::from_utf8(bytes).is_ok() { bytes.iter().map(escaped).sum() } else { bytes.len().div_ceil(3) * 4 }
}
