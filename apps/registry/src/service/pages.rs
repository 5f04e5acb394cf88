//! Reads a topic `_schemas`: this cluster's, or that of an adoption's source.

use bytes::{Buf, Bytes};
use millrace_metadata::config::SCHEMA_REGISTRY_MAX_BYTES;
use millrace_protocol::{BatchHeader, RecordError, RecordIter};
use millrace_schemas::registry::{Page, Position, Record};
use millrace_services::caller::Caller;
use millrace_types::Offset;

/// The most bytes of one fetch, unless a batch is larger.
pub const PAGE_BYTES: i32 = 1 << 20;

/// A page ends after the batch with which its records exceed this size, since compression could hide any size.
const UNPACKED_BYTES: usize = 8 << 20;

/// The memory for the schemas of one topic.
pub fn max_bytes(caller: &Caller) -> usize {
    usize::try_from(caller.node.directory.image().local().config.get(SCHEMA_REGISTRY_MAX_BYTES)).unwrap_or(usize::MAX)
}

/// Unpacks the batches that were fetched at `from`. The last one may be incomplete.
pub fn page(mut batches: Bytes, from: Position, end: Offset) -> Result<Page, RecordError> {
    let mut page = Page { records: Vec::new(), next: from, end };
    let mut bytes = 0;
    while let Some(header) = BatchHeader::parse(&batches).ok().filter(|header| header.size() <= batches.len()) {
        for record in RecordIter::new(&batches)? {
            let millrace_protocol::Record { offset, key, value, .. } = record?;
            bytes += size_of::<Record>() + key.iter().chain(&value).map(Bytes::len).sum::<usize>();
            if offset >= from.offset {
                page.records.push(key.filter(|_| !header.is_control()).map(|key| Record { key, value }));
            }
        }
        page.next = Position { offset: header.last_offset() + 1, epoch: header.leader_epoch };
        batches.advance(header.size());
        if bytes > UNPACKED_BYTES {
            break;
        }
    }
    Ok(page)
}
