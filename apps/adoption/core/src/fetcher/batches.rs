//! Checks the bytes that the source has sent for one partition.
//!
//! Records in the old message formats 0 and 1 are converted: each message or compressed message set becomes one batch.
//! The batches are therefore the same wherever a fetch begins.

use bytes::{Buf, Bytes};
use millrace_metadata::Topic;
use millrace_metadata::adoption::Stop;
use millrace_protocol::conditional::is_expiry;
use millrace_protocol::legacy::is_legacy;
use millrace_protocol::{BatchHeader, HEADER_LEN, HeaderError, MarkerRecord};
use millrace_types::{LeaderEpoch, Offset, TransactionOutcome};

/// Returns the header of the first batch, which was fetched at `at`. `None` if the source has cut the batch off.
/// The bytes have passed [`millrace_protocol::legacy::upgrade`], so a message of an old format is a damaged one.
pub(crate) fn first(bytes: &[u8], at: Offset) -> Result<Option<BatchHeader>, Stop> {
    if is_legacy(bytes) {
        return Err(Stop::Corrupt(at));
    }
    let header = match BatchHeader::parse(bytes) {
        Ok(header) => header,
        Err(HeaderError::Short { .. }) => return Ok(None),
        Err(_) => return Err(Stop::Corrupt(at)),
    };
    let Some(batch) = bytes.get(..header.size()) else { return Ok(None) };
    let is_sound = header.last_offset_delta >= 0
        && (0..Offset::MAX / 2).contains(&header.base_offset)
        && (0..=i64::from(header.last_offset_delta) + 1).contains(&i64::from(header.records))
        && header.is_checksum_valid(batch);
    if is_sound { Ok(Some(header)) } else { Err(Stop::Corrupt(at)) }
}

/// Whether the source has written `batch` without a producer, and this cluster has done the same: it has aborted a
/// transaction that was open at the cut, or has ended a lease.
pub(crate) fn is_sources_own(topic: &Topic, header: &BatchHeader, batch: &Bytes) -> bool {
    let marker = batch.get(HEADER_LEN..).filter(|_| header.is_control()).and_then(MarkerRecord::parse);
    let is_abort = marker.is_some_and(|marker| marker.outcome == TransactionOutcome::Abort);
    header.records == 0 || is_abort || (topic.settings.conditional_bytes.is_some() && is_expiry(batch))
}

/// The batches of a response that continue our log.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) batches: Bytes,
    /// The log's end after them.
    pub(super) upto: Offset,
    /// The source's epoch of the last batch, if it has records.
    pub(super) epoch: Option<LeaderEpoch>,
    /// An offset of the first batch or gap from which compaction has taken records.
    pub(super) compacted_at: Option<Offset>,
}

/// Takes the batches after our `end`, within the source's log start and high watermark. A bad batch ends the run, and
/// is an error once it comes first.
pub(super) fn run(mut bytes: Bytes, end: Offset, start: Offset, high_watermark: Offset) -> Result<Run, Stop> {
    let mut run = Run { batches: Bytes::new(), upto: end, epoch: None, compacted_at: None };
    let mut size = 0;
    loop {
        let due = run.upto.max(start);
        let header = match first(&bytes[size..], due) {
            // The checksum does not cover the base offset, and a wrong one would fill the log with a gap.
            Ok(Some(header)) if header.base_offset < high_watermark => header,
            Ok(Some(_)) if run.upto == end && due < high_watermark => return Err(Stop::Corrupt(due)),
            Err(stop) if run.upto == end => return Err(stop),
            _ => break,
        };
        let next = header.last_offset() + 1;
        if header.base_offset >= run.upto {
            size += header.size();
        } else if run.upto > end {
            break;
        } else if next > end && header.records > 0 {
            return Err(Stop::Differs(header.base_offset));
        } else {
            // We have this batch, or it is a filler that spans our end.
            bytes.advance(header.size());
        }
        if next > run.upto {
            if header.base_offset > due || header.records <= header.last_offset_delta {
                run.compacted_at.get_or_insert(due);
            }
            run.upto = next;
            run.epoch = Some(header.leader_epoch).filter(|epoch| header.records > 0 && *epoch >= 0);
        }
    }
    // An empty log has no batch that would carry us to its start.
    if start == high_watermark && start > run.upto {
        run.upto = start;
        run.epoch = None;
    }
    run.batches = bytes.split_to(size);
    Ok(run)
}
