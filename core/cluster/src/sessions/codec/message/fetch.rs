//! The wire format of fetches, fetch responses and acknowledgements.

use bytes::{BufMut, BytesMut};
use millrace_raft::{Ack, Compacted, EpochStart, FetchBody, FetchRequest, FetchResponse, Prefix};
use millrace_types::Tiered;

use super::{
    Kind, put_acknowledged, put_compacted, put_configuration, put_configuration_id, put_position, read_acknowledged,
    read_compacted, read_configuration, read_configuration_id, read_position,
};
use crate::frame::Frame;
use crate::sessions::codec::PeerWireError;
use crate::sessions::codec::fields::{Fields, flags, put_count, put_key};

const EPOCH_START_LEN: usize = 12;
/// Announces the tiered offset, in place of the kind of a body. The flags of a response are all taken.
const TIERED: u8 = 5;

pub(super) fn write_fetch(out: &mut BytesMut, request: &FetchRequest) {
    out.put_u8(Kind::FETCH);
    let FetchRequest { recovering, unfit, copying, compared, prefix, keeps_tombstones: keeps, nonce, .. } = *request;
    let has = (copying.is_some(), compared > 0, prefix.is_some(), keeps.is_some(), nonce != 0);
    out.put_u8(flags([recovering, unfit, has.0, has.1, has.2, has.3, has.4, request.tiered.is_some()]));
    out.put_i32(request.epoch);
    put_position(out, request.position);
    put_acknowledged(out, request.acknowledged);
    put_configuration_id(out, request.configuration);
    out.put_i64(request.high_watermark);
    out.put_i64(request.log_start);
    // Protocol 2 lacks these fields. They are never set for a broker of that protocol, since no log is compacted until
    // all brokers are upgraded.
    if let Some(since) = copying {
        out.put_u64(since);
    }
    if compared > 0 {
        out.put_i64(compared);
    }
    if let Some(prefix) = prefix {
        out.put_i64(prefix.clean_to);
        out.put_i32(prefix.epoch);
    }
    if let Some(keeps) = keeps {
        out.put_u8(flags([keeps]));
    }
    if nonce != 0 {
        out.put_u32(nonce);
    }
    if let Some(tiered) = request.tiered {
        put_tiered(out, tiered);
    }
}

fn put_tiered(out: &mut BytesMut, tiered: Tiered) {
    out.put_u64(tiered.folder);
    out.put_i64(tiered.offset);
}

fn read_tiered(fields: &mut Fields) -> Result<Tiered, PeerWireError> {
    Ok(Tiered { folder: fields.u64("folder")?, offset: fields.offset("tiered offset")? })
}

pub(super) fn read_fetch(fields: &mut Fields) -> Result<FetchRequest, PeerWireError> {
    let flags = fields.flags(u8::MAX, "flags of a fetch")?;
    Ok(FetchRequest {
        recovering: flags & 1 != 0,
        unfit: flags & 2 != 0,
        epoch: fields.epoch("epoch")?,
        position: read_position(fields)?,
        acknowledged: read_acknowledged(fields)?,
        configuration: read_configuration_id(fields)?,
        high_watermark: fields.offset("high watermark")?,
        log_start: fields.offset("log start offset")?,
        copying: fields.when(flags & 4 != 0, |fields| fields.u64("removals"))?,
        compared: fields.when(flags & 8 != 0, |fields| fields.offset("compared offset"))?.unwrap_or(0),
        prefix: fields.when(flags & 16 != 0, read_prefix)?,
        keeps_tombstones: fields.when(flags & 32 != 0, |fields| Ok(fields.flags(1, "keeps tombstones")? == 1))?,
        nonce: fields.when(flags & 64 != 0, |fields| fields.u32("nonce"))?.unwrap_or(0),
        tiered: fields.when(flags & 128 != 0, read_tiered)?,
    })
}

fn read_prefix(fields: &mut Fields) -> Result<Prefix, PeerWireError> {
    Ok(Prefix { clean_to: fields.offset("clean prefix")?, epoch: fields.epoch("epoch of the copy")? })
}

pub(super) fn write_ack(out: &mut BytesMut, ack: &Ack) {
    out.put_u8(Kind::ACK);
    out.put_u8(flags([ack.recovering]));
    out.put_i32(ack.epoch);
    put_acknowledged(out, ack.acknowledged);
}

pub(super) fn read_ack(fields: &mut Fields) -> Result<Ack, PeerWireError> {
    Ok(Ack {
        recovering: fields.flags(1, "flags of an acknowledgement")? == 1,
        epoch: fields.epoch("epoch")?,
        acknowledged: read_acknowledged(fields)?,
    })
}

/// Writes a fetch response without its records; `records` is their size in bytes. Returns whether the caller must
/// append the records.
pub(super) fn write_response(out: &mut BytesMut, response: &FetchResponse, records: usize) -> bool {
    out.put_u8(Kind::FETCH_RESPONSE);
    let has = (response.leader.is_some(), response.commit.is_some(), response.configuration.is_some());
    let is_compacted = Compacted { cleaned: 0, ..response.compacted } != Compacted::default();
    let is_cleaned = response.compacted.cleaned > 0;
    let (keeps, has_nonces) =
        (response.keeps_tombstones, response.body.markers().iter().any(|marker| marker.nonce != 0));
    out.put_u8(flags([has.0, has.1, response.unanimous, has.2, is_compacted, is_cleaned, keeps, has_nonces]));
    out.put_i32(response.epoch);
    if let Some(leader) = response.leader {
        put_key(out, leader);
    }
    put_position(out, response.position);
    out.put_u64(response.incarnation);
    out.put_i64(response.high_watermark);
    out.put_i64(response.log_start);
    if let Some(commit) = response.commit {
        out.put_i64(commit);
    }
    if let Some(configuration) = &response.configuration {
        put_configuration(out, configuration);
    }
    if is_compacted {
        put_compacted(out, response.compacted);
    }
    if is_cleaned {
        out.put_i64(response.compacted.cleaned);
    }
    if let Some(tiered) = response.tiered {
        out.put_u8(TIERED);
        put_tiered(out, tiered);
    }
    write_body(out, &response.body, has_nonces, records)
}

fn write_body(out: &mut BytesMut, body: &FetchBody, has_nonces: bool, records: usize) -> bool {
    let put_marker = |out: &mut BytesMut, marker: EpochStart| {
        out.put_i32(marker.epoch);
        out.put_i64(marker.start);
        if has_nonces {
            out.put_u32(marker.nonce);
        }
    };
    let put_contents = |out: &mut BytesMut| {
        put_count(out, body.markers().len());
        body.markers().iter().for_each(|marker| put_marker(out, *marker));
        put_count(out, records);
    };
    match body {
        FetchBody::NotLeader => out.put_u8(0),
        FetchBody::Records { upto, .. } => {
            out.put_u8(1);
            out.put_i64(*upto);
            put_contents(out);
            return true;
        }
        FetchBody::Tail { tail, .. } => {
            out.put_u8(4);
            put_tiered(out, *tail);
            put_contents(out);
            return true;
        }
        FetchBody::Diverging { epoch, end } => {
            out.put_u8(2);
            out.put_i32(*epoch);
            out.put_i64(*end);
        }
        FetchBody::Reset { start, below } => {
            out.put_u8(3);
            out.put_i64(*start);
            out.put_u8(flags([below.is_some()]));
            if let Some(below) = below {
                put_marker(out, *below);
            }
        }
    }
    false
}

/// Reads a fetch response. Its records are returned in `records`, as a slice of the received frame.
pub(super) fn read_response(fields: &mut Fields, records: &mut Frame) -> Result<FetchResponse, PeerWireError> {
    let flags = fields.flags(u8::MAX, "flags of a fetch response")?;
    let kind;
    Ok(FetchResponse {
        unanimous: flags & 4 != 0,
        epoch: fields.epoch("epoch")?,
        leader: fields.when(flags & 1 != 0, |fields| fields.key("leader"))?,
        position: read_position(fields)?,
        incarnation: fields.u64("incarnation")?,
        high_watermark: fields.offset("high watermark")?,
        log_start: fields.offset("log start offset")?,
        commit: fields.when(flags & 2 != 0, |fields| fields.offset("commit"))?,
        configuration: fields.when(flags & 8 != 0, read_configuration)?,
        compacted: {
            let compacted = fields.when(flags & 16 != 0, read_compacted)?.unwrap_or_default();
            let cleaned = fields.when(flags & 32 != 0, |fields| fields.offset("cleaned offset"))?;
            Compacted { cleaned: cleaned.unwrap_or(0), ..compacted }
        },
        keeps_tombstones: flags & 64 != 0,
        tiered: {
            let first = fields.u8("body")?;
            let tiered = fields.when(first == TIERED, read_tiered)?;
            kind = if first == TIERED { fields.u8("body")? } else { first };
            tiered
        },
        body: read_body(fields, kind, flags & 128 != 0, records)?,
    })
}

fn read_body(fields: &mut Fields, kind: u8, has_nonces: bool, records: &mut Frame) -> Result<FetchBody, PeerWireError> {
    let read_marker = |fields: &mut Fields| {
        let (epoch, start) = (fields.epoch("marker")?, fields.offset("marker")?);
        Ok(EpochStart { epoch, start, nonce: fields.when(has_nonces, |fields| fields.u32("nonce"))?.unwrap_or(0) })
    };
    let mut read_contents = |fields: &mut Fields| {
        let count = fields.count(EPOCH_START_LEN, "markers")?;
        let markers = (0..count).map(|_| read_marker(fields)).collect::<Result<_, _>>()?;
        let length = fields.count(1, "records")?;
        *records = Frame::from(fields.take(length, "records")?);
        Ok::<_, PeerWireError>(markers)
    };
    Ok(match kind {
        0 => FetchBody::NotLeader,
        1 => {
            let upto = fields.offset("end of the records")?;
            FetchBody::Records { upto, markers: read_contents(fields)?, spans: Vec::new() }
        }
        2 => FetchBody::Diverging { epoch: fields.epoch("epoch")?, end: fields.offset("end of the epoch")? },
        3 => {
            let start = fields.offset("start")?;
            let flags = fields.flags(1, "flags of a reset")?;
            FetchBody::Reset { start, below: fields.when(flags == 1, read_marker)? }
        }
        4 => FetchBody::Tail { tail: read_tiered(fields)?, markers: read_contents(fields)? },
        kind => return Err(PeerWireError::Kind { what: "an answer", kind }),
    })
}
