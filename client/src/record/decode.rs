//! Reads fetched bytes: the batches, and the records of each batch. Uncompressed records share the memory of the
//! fetched buffer.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use millrace_protocol::{CRC_START, FieldError, RawRecord, RecordIter, crc32c};
use millrace_types::{Offset, Timestamp};

use super::RecordError;
use super::header::{BatchHeader, HEADER_BYTES};
use crate::model::Header;

/// A header of a consumed record.
pub type RecordHeader = Header;

/// An iterator over the complete batches in a fetched buffer. An incomplete batch at the end is ignored, because
/// brokers may cut off the last batch of a response.
#[derive(Debug, Clone)]
pub struct Batches {
    rest: Bytes,
}

impl Batches {
    /// Reads the batches in `bytes`.
    #[must_use]
    pub fn new(bytes: Bytes) -> Self {
        Self { rest: bytes }
    }

    /// Returns the number of unread bytes. If bytes remain although the iterator yielded no batch, the fetch size was
    /// too small for the first batch.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }
}

impl Iterator for Batches {
    type Item = Result<Batch, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        let header = match BatchHeader::read(&self.rest) {
            Ok(header) => header,
            Err(RecordError::Truncated(_)) => return None,
            Err(error) => {
                self.rest.clear();
                return Some(Err(error));
            }
        };
        let total = header.total_bytes();
        if total > self.rest.len() {
            return None;
        }
        Some(Ok(Batch { header, bytes: self.rest.split_to(total) }))
    }
}

/// A complete batch.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The batch header.
    pub header: BatchHeader,
    bytes: Bytes,
}

impl Batch {
    /// Copies the batch into memory of its own. A slice would keep its whole response alive.
    pub(crate) fn detached(self) -> Self {
        Self { header: self.header, bytes: Bytes::copy_from_slice(&self.bytes) }
    }

    /// Verifies the checksum.
    ///
    /// # Errors
    /// The checksum is wrong.
    pub fn verify(&self) -> Result<(), RecordError> {
        let computed = crc32c(self.bytes.get(CRC_START..).unwrap_or_default());
        if computed == self.header.crc {
            Ok(())
        } else {
            Err(RecordError::Checksum { stored: self.header.crc, computed })
        }
    }

    /// Returns an iterator over the batch's records. `limit` is their maximum total size after decompression.
    ///
    /// # Errors
    /// The codec is unknown, the bytes are malformed, or the records exceed the limit.
    pub fn records(&self, limit: usize) -> Result<Records, RecordError> {
        let rest = RecordIter::with_limit(&self.bytes, limit).map_err(RecordError::of_batch)?;
        Ok(Records { rest, names: Vec::new() })
    }

    /// Returns the transaction marker of a control batch: true for commit, false for abort. Returns `None` for other
    /// batches.
    ///
    /// # Errors
    /// The marker is malformed.
    pub fn marker(&self) -> Result<Option<bool>, RecordError> {
        if !self.header.is_control() {
            return Ok(None);
        }
        let record = self.records(HEADER_BYTES * 16)?.next().ok_or(RecordError::Invalid("control batch"))??;
        let mut key = record.key.unwrap_or_default();
        if key.len() < 4 {
            return Err(RecordError::Truncated("control record key"));
        }
        key.advance(2);
        Ok(Some(key.get_i16() == 1))
    }
}

/// A record of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp in milliseconds.
    pub timestamp: Timestamp,
    /// The key, or none.
    pub key: Option<Bytes>,
    /// The value, or none.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: Vec<RecordHeader>,
}

/// The records of one batch.
#[derive(Debug, Clone)]
pub struct Records {
    rest: RecordIter,
    /// The last name of a header at each index. Records mostly repeat them, which saves an allocation for each.
    names: Vec<Arc<str>>,
}

impl Records {
    /// The size of the remaining records after decompression.
    pub(crate) fn unread_bytes(&self) -> usize {
        self.rest.clone().read_next(|_, _, memory| Ok(memory.len())).and_then(Result::ok).unwrap_or(0)
    }
}

impl Iterator for Records {
    type Item = Result<Record, RecordError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let record = self.rest.read_next(|header, record, memory| {
            Ok(Record {
                offset: header.offset_of(record),
                timestamp: header.timestamp_of(record),
                key: record.key.map(|key| memory.slice_ref(key)),
                value: record.value.map(|value| memory.slice_ref(value)),
                headers: headers(record, memory, &mut self.names)?,
            })
        })?;
        Some(record.map_err(RecordError::of_field))
    }
}

/// Copies the fields of a record, so that they keep no batch alive. Returns their size.
pub(crate) fn detach(key: &mut Option<Bytes>, value: &mut Option<Bytes>, headers: &mut [Header]) -> usize {
    let mut bytes: usize = headers.iter().map(|header| size_of::<Header>() + header.key.len()).sum();
    for field in headers.iter_mut().map(|header| &mut header.value).chain([key, value]).flatten() {
        bytes += field.len();
        *field = Bytes::copy_from_slice(field);
    }
    bytes
}

fn headers(record: &RawRecord<'_>, memory: &Bytes, names: &mut Vec<Arc<str>>) -> Result<Vec<RecordHeader>, FieldError> {
    let raw = record.headers()?;
    let mut headers = Vec::with_capacity(raw.at_most());
    for header in raw {
        // Brokers accept any bytes as the key of a header. As in the Java client, invalid UTF-8 is replaced by U+FFFD,
        // so that the record can still be read.
        let (key, value) = header?;
        let key = key.unwrap_or_default();
        let key = if let Some(name) = names.get(headers.len()).filter(|name| name.as_bytes() == key) {
            Arc::clone(name)
        } else {
            let name: Arc<str> = Arc::from(String::from_utf8_lossy(key));
            names.truncate(headers.len());
            names.push(Arc::clone(&name));
            name
        };
        headers.push(Header { key, value: value.map(|value| memory.slice_ref(value)) });
    }
    Ok(headers)
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
