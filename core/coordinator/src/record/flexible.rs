//! Values of version 0 in the flexible encoding: the records of share groups, and calls between brokers.

use bytes::Bytes;
use millrace_types::{TopicId, TopicPartition};

use super::{FormatError, Reader, Writer};

/// Encodes a value of version 0, whose fields `write` adds.
pub(crate) fn encode(write: impl FnOnce(&mut Writer)) -> Bytes {
    encode_tagged(|writer| {
        write(writer);
        writer.no_tags();
    })
}

/// Like [`encode`], but `write` also adds the tagged fields.
pub(crate) fn encode_tagged(write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut writer = Writer::new(0, 128);
    writer.set_flexible();
    write(&mut writer);
    writer.finish()
}

/// Decodes a value of version 0, whose fields `read` takes.
pub(crate) fn decode<T>(
    bytes: &[u8],
    schema: &'static str,
    read: impl FnOnce(&mut Reader<'_>) -> Result<T, FormatError>,
) -> Result<T, FormatError> {
    decode_tagged(bytes, schema, read).map(|(value, _)| value)
}

/// Like [`decode`], but also returns the field with tag 0.
pub(crate) fn decode_tagged<'a, T>(
    bytes: &'a [u8],
    schema: &'static str,
    read: impl FnOnce(&mut Reader<'_>) -> Result<T, FormatError>,
) -> Result<(T, Option<Reader<'a>>), FormatError> {
    decode_tags(bytes, schema, read).map(|(value, [first, ..])| (value, first))
}

/// Like [`decode`], but also returns the fields with the tags 0 to 2.
pub(crate) fn decode_tags<'a, T>(
    bytes: &'a [u8],
    schema: &'static str,
    read: impl FnOnce(&mut Reader<'_>) -> Result<T, FormatError>,
) -> Result<(T, [Option<Reader<'a>>; 3]), FormatError> {
    let mut reader = Reader::new(bytes);
    let version = reader.int16("version")?;
    if version != 0 {
        return Err(FormatError::UnknownVersion { schema, version });
    }
    reader.set_flexible();
    let value = read(&mut reader)?;
    let mut tags = [None, None, None];
    reader.tagged("tagged fields", |tag, field| {
        if let Some(slot) = tags.get_mut(tag as usize) {
            *slot = Some(field);
        }
        Ok(())
    })?;
    reader.finish(schema).map(|()| (value, tags))
}

/// Reads an array whose elements have at least `element_min` bytes each.
pub(crate) fn read_all<T, C: Default + Extend<T> + FromIterator<T>>(
    reader: &mut Reader<'_>,
    element_min: usize,
    field: &'static str,
    mut read: impl FnMut(&mut Reader<'_>) -> Result<T, FormatError>,
) -> Result<C, FormatError> {
    let mut all = C::default();
    for _ in 0..reader.count(element_min, field)? {
        all.extend([read(reader)?]);
    }
    Ok(all)
}

pub(crate) fn read_partition(reader: &mut Reader<'_>) -> Result<TopicPartition, FormatError> {
    Ok(TopicPartition::new(TopicId(reader.uuid("topicId")?), reader.int32("partition")?))
}

pub(crate) fn write_partition(writer: &mut Writer, partition: TopicPartition) {
    writer.uuid(partition.topic.0);
    writer.int32(partition.partition);
}
