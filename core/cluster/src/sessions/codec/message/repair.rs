//! The wire format of the messages by which a replica replaces corrupt records.

use bytes::{BufMut, BytesMut};
use millrace_raft::{Compacted, RepairRequest, RepairResponse};

use super::{Kind, put_compacted, read_compacted};
use crate::frame::Frame;
use crate::sessions::codec::PeerWireError;
use crate::sessions::codec::fields::{Fields, put_count};

pub(super) fn write_request(out: &mut BytesMut, request: RepairRequest) {
    out.put_u8(Kind::REPAIR);
    out.put_u64(request.token);
    out.put_i64(request.from);
    out.put_i64(request.upto);
}

pub(super) fn read_request(fields: &mut Fields) -> Result<RepairRequest, PeerWireError> {
    Ok(RepairRequest {
        token: fields.u64("token")?,
        from: fields.offset("first offset")?,
        upto: fields.offset("end of the records")?,
    })
}

/// Writes a repair response without its records, which the caller appends. `records` is their size in bytes.
pub(super) fn write_response(out: &mut BytesMut, response: RepairResponse, records: usize) {
    let is_compacted = response.compacted != Compacted::default();
    out.put_u8(if is_compacted { Kind::COMPACTED_REPAIR_RESPONSE } else { Kind::REPAIR_RESPONSE });
    out.put_u64(response.token);
    out.put_i64(response.from);
    if is_compacted {
        put_compacted(out, response.compacted);
    }
    put_count(out, records);
}

/// Reads a repair response. Its records are returned in `records`, as a slice of the received frame.
pub(super) fn read_response(
    fields: &mut Fields,
    kind: u8,
    records: &mut Frame,
) -> Result<RepairResponse, PeerWireError> {
    let response = RepairResponse {
        token: fields.u64("token")?,
        from: fields.offset("first offset")?,
        compacted: fields.when(kind == Kind::COMPACTED_REPAIR_RESPONSE, read_compacted)?.unwrap_or_default(),
    };
    let length = fields.count(1, "records")?;
    *records = Frame::from(fields.take(length, "records")?);
    Ok(response)
}
