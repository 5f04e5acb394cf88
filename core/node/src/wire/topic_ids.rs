//! Decodes version 10 of `OffsetCommit` and `OffsetFetch`, which the codec can answer but not read.
//!
//! Version 10 differs from version 9 in one field: each topic has an id in place of its name. So the ids are cut out of
//! the request, and the codec reads the rest as version 9.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest};
use kafka_protocol::protocol::Request;
use millrace_protocol::{lengths, take_unsigned};
use uuid::Uuid;

use super::{WireError, decode};

/// The first version of both APIs that has topic ids.
pub(crate) const OFFSET_TOPIC_IDS_FROM: i16 = 10;

/// An empty string in the flexible encoding.
const EMPTY_STRING: u8 = 1;

/// Decodes an `OffsetCommit` of version 10. The topics have ids and empty names.
pub(crate) fn decode_offset_commit(body: &Bytes) -> Result<OffsetCommitRequest, WireError> {
    let (mut request, ids): (OffsetCommitRequest, _) = decode_without_ids(body, |cutter| {
        cutter.string()?; // group id
        cutter.copy(4)?; // member epoch
        cutter.string()?; // member id
        cutter.string()?; // instance id
        cutter.structs(|topic| {
            topic.cut_id()?;
            topic.structs(|partition| {
                partition.copy(16)?; // index, offset, leader epoch
                partition.string() // metadata
            })
        })
    })?;
    for (topic, id) in request.topics.iter_mut().zip(ids) {
        topic.topic_id = id;
    }
    Ok(request)
}

/// Decodes an `OffsetFetch` of version 10. The topics have ids and empty names.
pub(crate) fn decode_offset_fetch(body: &Bytes) -> Result<OffsetFetchRequest, WireError> {
    let (mut request, ids): (OffsetFetchRequest, _) = decode_without_ids(body, |cutter| {
        cutter.structs(|group| {
            group.string()?; // group id
            group.string()?; // member id
            group.copy(4)?; // member epoch
            group.structs(|topic| {
                topic.cut_id()?;
                let partitions = topic.length()?;
                topic.copy(partitions.checked_mul(4)?)
            })
        })
    })?;
    let topics = request.groups.iter_mut().flat_map(|group| group.topics.iter_mut().flatten());
    for (topic, id) in topics.zip(ids) {
        topic.topic_id = id;
    }
    Ok(request)
}

/// Returns the request and its topic ids in their order. `walk` must pass over the fields up to the last topic.
fn decode_without_ids<T: Request>(
    body: &Bytes,
    walk: impl FnOnce(&mut FieldCopier<'_>) -> Option<()>,
) -> Result<(T, Vec<Uuid>), WireError> {
    let api = T::KEY;
    let version = OFFSET_TOPIC_IDS_FROM;
    lengths::check_request(api, version, body).map_err(|error| WireError::of_lengths(api, version, error))?;
    let mut cutter = FieldCopier { rest: body, copied: BytesMut::with_capacity(body.len()), ids: Vec::new() };
    walk(&mut cutter).ok_or_else(|| WireError::Truncated { api, version, field: "topics".to_owned() })?;
    cutter.copied.put_slice(cutter.rest);
    Ok((decode(cutter.copied.freeze(), version - 1)?, cutter.ids))
}

/// Copies a request field by field. Each method returns `None` if the request ends too soon.
struct FieldCopier<'a> {
    rest: &'a [u8],
    copied: BytesMut,
    ids: Vec<Uuid>,
}

impl FieldCopier<'_> {
    fn copy(&mut self, bytes: usize) -> Option<()> {
        self.copied.put_slice(self.rest.split_off(..bytes)?);
        Some(())
    }

    fn varint(&mut self) -> Option<usize> {
        let mut after = self.rest;
        let value = take_unsigned(&mut after)?;
        self.copy(self.rest.len() - after.len())?;
        usize::try_from(value).ok()
    }

    /// Copies the length of a string or an array, and returns it. Null counts as empty.
    fn length(&mut self) -> Option<usize> {
        Some(self.varint()?.saturating_sub(1))
    }

    fn string(&mut self) -> Option<()> {
        let length = self.length()?;
        self.copy(length)
    }

    /// Copies an array of structs. `fields` passes over one struct, except for its tagged fields.
    fn structs(&mut self, fields: impl Fn(&mut Self) -> Option<()>) -> Option<()> {
        for _ in 0..self.length()? {
            fields(self)?;
            for _ in 0..self.varint()? {
                let _tag = self.varint()?;
                let size = self.varint()?;
                self.copy(size)?;
            }
        }
        Some(())
    }

    /// Replaces a topic id by an empty name.
    fn cut_id(&mut self) -> Option<()> {
        self.ids.push(Uuid::from_slice(self.rest.split_off(..16)?).ok()?);
        self.copied.put_u8(EMPTY_STRING);
        Some(())
    }
}
