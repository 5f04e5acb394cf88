//! The bytes of a record of the write-ahead log.
//!
//! ```text
//! 0  1  kind; an unknown kind of 128 or more is skipped, an unknown one below is refused
//! 1  1  version of the kind's body, from 1
//! 2  2  length of the body
//! 4     body; numbers little endian; tp = topic id (16), partition (4); an optional field follows a flag byte, 0 or 1
//! ```
//!
//! | kind | [`Record`] | body, version 1 |
//! |---|---|---|
//! | 1 Vote | `Vote` | tp, epoch i32, optional (broker i32, directory 16) |
//! | 2 Epoch | `Epoch` | tp, epoch i32, start i64 |
//! | 3 Trunc | `Truncated` | tp, to i64, epoch i32 |
//! | 4 Cfg | `Configuration` | tp, generation u32, epoch i32, version u32, count u8, each: broker i32, directory 16, role u8; only if there is one: cut i64 |
//! | 5 Volatile | `Volatile` | tp, 0 or 1 |
//! | 6 Flushed | `Flushed` | tp, upto i64 |
//! | 7 Start | `LogStart` | tp, offset i64 |
//! | 8 Forget | `Forget` | tp |
//! | 9 Boot | `ProcessStart` | directory 16, incarnation u64, nonce u64, length u8, boot id in UTF-8 |
//! | 10 Suspect | `Suspect` | tp |
//! | 11 Recovering | `Recovering` | tp, 0 or 1 |
//! | 12 Cutting | `Truncating` | tp, to i64, epoch i32 |
//! | 13 Seen | `Seen` | broker i32, directory 16, incarnation u64, nonce u64 |
//! | 14 WitnessEnd | `WitnessEnd` | tp, end i64 |
//! | 15 Told | `Reported` | broker i32, incarnation u64, nonce u64 |
//! | 16 Compacted | `Compacted` | tp, cleaned i64, compared i64, purged i64, optional horizon i64 |
//! | 17 Tiered | `Tiered` | tp, folder u64, tiered offset i64, local start i64 |
//! | 128 Copied | a field of the `Compacted` before it | offset i64, epoch i32 |
//! | 129 Beat | `WalHeartbeat` | directory 16, incarnation u64, count u32 |
//! | 130 EpochNonce | `EpochNonce` | tp, epoch i32, nonce u32 |

use millrace_types::field::{Format, Kinds, Numbers, Reader, Writer};
use millrace_types::{Tiered, fields, kinds, layout};
use thiserror::Error;

use super::record::{
    CompactionState, Configuration, ProcessStart, Record, ReportedStart, SeenStart, TierState, Voter, VoterRole,
    WalHeartbeat,
};

const VERSION: u8 = 1;
const HEAD: usize = 4;
/// A reader may skip unknown record kinds with this number or a higher one.
const OPTIONAL: u8 = 128;
/// Holds [`CompactionState::copied`]. It is a record of its own, so that releases without that field can skip it.
const COPIED: u8 = OPTIONAL;
const WAL_HEARTBEAT: u8 = 129;
const EPOCH_NONCE: u8 = 130;

/// Names of the record kinds, as used in the file format and in errors. Kind `n` is at index `n - 1`.
const NAMES: [&str; 17] = [
    "Vote",
    "Epoch",
    "Trunc",
    "Cfg",
    "Volatile",
    "Flushed",
    "Start",
    "Forget",
    "Boot",
    "Suspect",
    "Recovering",
    "Cutting",
    "Seen",
    "WitnessEnd",
    "Told",
    "Compacted",
    "Tiered",
];

/// Why the bytes of a record cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The kind is unknown and must not be skipped.
    #[error("record of the unknown kind {0}; it was written by a later version")]
    UnknownKind(u8),
    /// The version of a known kind is unknown.
    #[error("{kind} record of the unknown version {version}; it was written by a later version")]
    UnknownVersion {
        /// Name of the kind.
        kind: &'static str,
        /// The version in the record.
        version: u8,
    },
    /// The body of a known kind is too short, too long, or holds an impossible value.
    #[error("malformed {0} record")]
    Malformed(&'static str),
    /// The input ends in the middle of a record.
    #[error("truncated record")]
    Truncated,
}

/// A record has more voters, or a longer boot id, than its encoding allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a configuration of more than 255 voters, or a boot id of more than 255 bytes")]
pub(super) struct TooLong;

struct WalFormat;

impl Format for WalFormat {
    type Out = Vec<u8>;
    const NUMBERS: Numbers = Numbers::LittleEndian;
    const COUNT_LEN: usize = 1;
}

kinds!(WalFormat, Record {
    1 => Vote { tp, epoch, voted_for },
    2 => Epoch { tp, epoch, start },
    3 => Truncated { tp, to, epoch },
    4 => Configuration { tp, configuration },
    5 => Volatile { tp, volatile },
    6 => Flushed { tp, upto },
    7 => LogStart { tp, offset },
    8 => Forget { tp },
    9 => ProcessStart(start),
    10 => Suspect { tp },
    11 => Recovering { tp, recovering },
    12 => Truncating { tp, to, epoch },
    13 => Seen(seen),
    14 => WitnessEnd { tp, end },
    15 => Reported(start),
    16 => Compacted { tp, state },
    17 => Tiered { tp, state },
    WAL_HEARTBEAT => WalHeartbeat(beat),
    EPOCH_NONCE => EpochNonce { tp, epoch, nonce },
});
kinds!(WalFormat, VoterRole { 0 => Data, 1 => Witness, 2 => Learner });
fields!(WalFormat, Voter { broker, directory, role });
fields!(WalFormat, ProcessStart { directory, incarnation, nonce, boot_id });
fields!(WalFormat, SeenStart { broker, directory, incarnation, nonce }, ReportedStart { broker, incarnation, nonce });
fields!(WalFormat, WalHeartbeat { directory, incarnation, count });
fields!(WalFormat, TierState { tiered, local_start }, Tiered { folder, offset });

layout!(
    WalFormat,
    Configuration,
    |it, out| out.put(&it.generation).put(&it.epoch).put(&it.version).put(&it.voters).all(&it.cut),
    |from, name| {
        let generation = from.get(name)?;
        let epoch = from.get(name)?;
        let version = from.get(name)?;
        Ok(Self { generation, epoch, version, voters: from.get(name)?, cut: from.when(!from.rest().is_empty(), name)? })
    }
);

layout!(
    WalFormat,
    CompactionState,
    |state, out| out.put(&state.cleaned).put(&state.compared).put(&state.purged).put(&state.horizon),
    |from, name| {
        let cleaned = from.get(name)?;
        let compared = from.get(name)?;
        let purged = from.get(name)?;
        Ok(Self { cleaned, compared, purged, horizon: from.get(name)?, copied: None })
    }
);

/// Appends the encoding of `record` to `out`.
pub(super) fn encode(record: &Record, out: &mut Vec<u8>) -> Result<(), TooLong> {
    let count = match record {
        Record::Configuration { configuration, .. } => configuration.voters.len(),
        Record::ProcessStart(start) => start.boot_id.len(),
        _ => 0,
    };
    u8::try_from(count).map_err(|_| TooLong)?;
    let body = out.len() + HEAD;
    record.put_body(Writer::<WalFormat>(out).raw(&[record.code(), VERSION, 0, 0]));
    let len = u16::try_from(out.len() - body).map_err(|_| TooLong)?;
    out[body - 2..body].copy_from_slice(&len.to_le_bytes());
    if let Record::Compacted { state: CompactionState { copied: Some(copied), .. }, .. } = record {
        Writer::<WalFormat>(out).raw(&[COPIED, VERSION, 12, 0]).put(copied);
    }
    Ok(())
}

/// Decodes all records in `bytes`. An unknown kind is skipped if it is at least `OPTIONAL`, and is an error otherwise.
pub(super) fn decode_all(bytes: &[u8]) -> Result<Vec<Record>, DecodeError> {
    let mut from = Reader::<WalFormat>::new(bytes);
    let mut records = Vec::new();
    while !from.rest().is_empty() {
        let ([kind, version], len): ([u8; 2], u16) = from.get("head").map_err(|_| DecodeError::Truncated)?;
        let mut body = Reader::<WalFormat>::new(from.take(len.into(), "body").map_err(|_| DecodeError::Truncated)?);
        let known = match kind {
            WAL_HEARTBEAT => Some(&"Beat"),
            EPOCH_NONCE => Some(&"EpochNonce"),
            _ => usize::from(kind).checked_sub(1).and_then(|at| NAMES.get(at)),
        };
        match known {
            None if (kind, version) == (COPIED, VERSION) => match (records.last_mut(), body.get("copied").ok()) {
                (Some(Record::Compacted { state, .. }), copied @ Some(_)) => state.copied = copied,
                _ => return Err(DecodeError::Malformed("Copied")),
            },
            None if kind >= OPTIONAL => {}
            None => return Err(DecodeError::UnknownKind(kind)),
            Some(name) if version != VERSION => return Err(DecodeError::UnknownVersion { kind: name, version }),
            Some(name) => match Record::get_body(kind, &mut body, name) {
                Ok(record) if body.rest().is_empty() => records.push(record),
                _ => return Err(DecodeError::Malformed(name)),
            },
        }
    }
    Ok(records)
}
