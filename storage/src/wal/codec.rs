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
//! | 129 Beat | `Beat` | directory 16, incarnation u64, count u32 |
//! | 130 EpochNonce | `EpochNonce` | tp, epoch i32, nonce u32 |

use millrace_types::{BrokerId, DirectoryId, LeaderEpoch, Offset, Tiered, TopicId, TopicPartition};
use thiserror::Error;
use uuid::Uuid;

use super::record::{
    Beat, CompactionState, Configuration, ProcessStart, Record, ReportedStart, SeenStart, TierState, Voter, VoterRole,
};

const VERSION: u8 = 1;
const HEAD: usize = 4;
/// A reader may skip unknown record kinds with this number or a higher one.
const OPTIONAL: u8 = 128;
/// Holds [`CompactionState::copied`]. It is a record of its own, so that releases without that field can skip it.
const COPIED: u8 = OPTIONAL;
const BEAT: u8 = 129;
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

struct Writer<'a>(&'a mut Vec<u8>);

impl Writer<'_> {
    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }

    fn tp(&mut self, tp: TopicPartition) -> &mut Self {
        self.bytes(tp.topic.0.as_bytes()).bytes(&tp.partition.to_le_bytes())
    }

    /// Writes a record body that consists of a partition and an offset.
    fn offset(&mut self, kind: u8, tp: TopicPartition, offset: Offset) -> u8 {
        self.tp(tp).bytes(&offset.to_le_bytes());
        kind
    }

    fn configuration(&mut self, tp: TopicPartition, configuration: &Configuration) -> Result<u8, TooLong> {
        let count = u8::try_from(configuration.voters.len()).map_err(|_| TooLong)?;
        self.tp(tp).bytes(&configuration.generation.to_le_bytes()).bytes(&configuration.epoch.to_le_bytes());
        self.bytes(&configuration.version.to_le_bytes()).bytes(&[count]);
        for voter in &configuration.voters {
            self.bytes(&voter.broker.0.to_le_bytes()).bytes(voter.directory.0.as_bytes()).bytes(&[role(voter.role)]);
        }
        if let Some(cut) = configuration.cut {
            self.bytes(&cut.to_le_bytes());
        }
        Ok(4)
    }

    fn epoch_nonce(&mut self, tp: TopicPartition, epoch: LeaderEpoch, nonce: u32) -> u8 {
        self.tp(tp).bytes(&epoch.to_le_bytes()).bytes(&nonce.to_le_bytes());
        EPOCH_NONCE
    }

    fn beat(&mut self, beat: &Beat) -> u8 {
        self.bytes(beat.directory.0.as_bytes()).bytes(&beat.incarnation.to_le_bytes()).bytes(&beat.count.to_le_bytes());
        BEAT
    }

    fn tiered(&mut self, tp: TopicPartition, state: &TierState) -> u8 {
        self.tp(tp).bytes(&state.tiered.folder.to_le_bytes()).bytes(&state.tiered.offset.to_le_bytes());
        self.bytes(&state.local_start.to_le_bytes());
        17
    }

    fn reported(&mut self, start: &ReportedStart) -> u8 {
        self.bytes(&start.broker.0.to_le_bytes());
        self.bytes(&start.incarnation.to_le_bytes()).bytes(&start.nonce.to_le_bytes());
        15
    }

    /// Writes the body of a `Compacted` record, and returns its kind.
    fn compacted(&mut self, tp: TopicPartition, state: &CompactionState) -> u8 {
        self.tp(tp).bytes(&state.cleaned.to_le_bytes()).bytes(&state.compared.to_le_bytes());
        self.bytes(&state.purged.to_le_bytes()).bytes(&[u8::from(state.horizon.is_some())]);
        if let Some(horizon) = state.horizon {
            self.bytes(&horizon.to_le_bytes());
        }
        16
    }
}

/// Appends the encoding of `record` to `out`.
pub(super) fn encode(record: &Record, out: &mut Vec<u8>) -> Result<(), TooLong> {
    let start = out.len();
    out.extend_from_slice(&[0; HEAD]);
    let kind = encode_body(record, &mut Writer(out))?;
    let len = u16::try_from(out.len() - start - HEAD).map_err(|_| TooLong)?;
    out[start] = kind;
    out[start + 1] = VERSION;
    out[start + 2..start + HEAD].copy_from_slice(&len.to_le_bytes());
    if let Record::Compacted { state: CompactionState { copied: Some((offset, epoch)), .. }, .. } = record {
        Writer(out).bytes(&[COPIED, VERSION, 12, 0]).bytes(&offset.to_le_bytes()).bytes(&epoch.to_le_bytes());
    }
    Ok(())
}

fn encode_body(record: &Record, out: &mut Writer<'_>) -> Result<u8, TooLong> {
    Ok(match record {
        Record::Vote { tp, epoch, voted_for } => {
            out.tp(*tp).bytes(&epoch.to_le_bytes()).bytes(&[u8::from(voted_for.is_some())]);
            if let Some((broker, directory)) = voted_for {
                out.bytes(&broker.0.to_le_bytes()).bytes(directory.0.as_bytes());
            }
            1
        }
        Record::Epoch { tp, epoch, start } => {
            out.tp(*tp).bytes(&epoch.to_le_bytes()).bytes(&start.to_le_bytes());
            2
        }
        Record::Truncated { tp, to, epoch } => {
            out.tp(*tp).bytes(&to.to_le_bytes()).bytes(&epoch.to_le_bytes());
            3
        }
        Record::Configuration { tp, configuration } => out.configuration(*tp, configuration)?,
        Record::Volatile { tp, volatile } => {
            out.tp(*tp).bytes(&[u8::from(*volatile)]);
            5
        }
        Record::Flushed { tp, upto } => out.offset(6, *tp, *upto),
        Record::LogStart { tp, offset } => out.offset(7, *tp, *offset),
        Record::Forget { tp } => {
            out.tp(*tp);
            8
        }
        Record::ProcessStart(start) => {
            let len = u8::try_from(start.boot_id.len()).map_err(|_| TooLong)?;
            out.bytes(start.directory.0.as_bytes()).bytes(&start.incarnation.to_le_bytes());
            out.bytes(&start.nonce.to_le_bytes()).bytes(&[len]).bytes(start.boot_id.as_bytes());
            9
        }
        Record::Suspect { tp } => {
            out.tp(*tp);
            10
        }
        Record::Recovering { tp, recovering } => {
            out.tp(*tp).bytes(&[u8::from(*recovering)]);
            11
        }
        Record::Truncating { tp, to, epoch } => {
            out.tp(*tp).bytes(&to.to_le_bytes()).bytes(&epoch.to_le_bytes());
            12
        }
        Record::Seen(seen) => {
            out.bytes(&seen.broker.0.to_le_bytes()).bytes(seen.directory.0.as_bytes());
            out.bytes(&seen.incarnation.to_le_bytes()).bytes(&seen.nonce.to_le_bytes());
            13
        }
        Record::WitnessEnd { tp, end } => out.offset(14, *tp, *end),
        Record::Compacted { tp, state } => out.compacted(*tp, state),
        Record::Tiered { tp, state } => out.tiered(*tp, state),
        Record::Reported(start) => out.reported(start),
        Record::EpochNonce { tp, epoch, nonce } => out.epoch_nonce(*tp, *epoch, *nonce),
        Record::Beat(beat) => out.beat(beat),
    })
}

fn role(role: VoterRole) -> u8 {
    match role {
        VoterRole::Data => 0,
        VoterRole::Witness => 1,
        VoterRole::Learner => 2,
    }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(head)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    fn flag(&mut self) -> Option<bool> {
        match self.u8()? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }

    fn i32(&mut self) -> Option<i32> {
        self.array().map(i32::from_le_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn directory(&mut self) -> Option<DirectoryId> {
        self.array().map(|bytes| DirectoryId(Uuid::from_bytes(bytes)))
    }

    fn tp(&mut self) -> Option<TopicPartition> {
        let topic = TopicId(Uuid::from_bytes(self.array()?));
        Some(TopicPartition::new(topic, self.i32()?))
    }

    fn voter(&mut self) -> Option<Voter> {
        let (broker, directory) = (BrokerId(self.i32()?), self.directory()?);
        let role = match self.u8()? {
            0 => VoterRole::Data,
            1 => VoterRole::Witness,
            2 => VoterRole::Learner,
            _ => return None,
        };
        Some(Voter { broker, directory, role })
    }
}

/// Decodes all records in `bytes`. An unknown kind is skipped if it is at least `OPTIONAL`, and is an error otherwise.
pub(super) fn decode_all(bytes: &[u8]) -> Result<Vec<Record>, DecodeError> {
    let mut reader = Reader(bytes);
    let mut records = Vec::new();
    while !reader.0.is_empty() {
        let mut head = || Some((reader.u8()?, reader.u8()?, u16::from_le_bytes(reader.array()?)));
        let (kind, version, len) = head().ok_or(DecodeError::Truncated)?;
        let body = reader.bytes(usize::from(len)).ok_or(DecodeError::Truncated)?;
        let known = match kind {
            BEAT => Some(&"Beat"),
            EPOCH_NONCE => Some(&"EpochNonce"),
            _ => usize::from(kind).checked_sub(1).and_then(|at| NAMES.get(at)),
        };
        match known {
            None if (kind, version) == (COPIED, VERSION) => {
                let mut body = Reader(body);
                match (records.last_mut(), body.i64().zip(body.i32())) {
                    (Some(Record::Compacted { state, .. }), copied @ Some(_)) => state.copied = copied,
                    _ => return Err(DecodeError::Malformed("Copied")),
                }
            }
            None if kind >= OPTIONAL => {}
            None => return Err(DecodeError::UnknownKind(kind)),
            Some(name) if version != VERSION => return Err(DecodeError::UnknownVersion { kind: name, version }),
            Some(name) => {
                let mut body = Reader(body);
                let record = decode_body(kind, &mut body).filter(|_| body.0.is_empty());
                records.push(record.ok_or(DecodeError::Malformed(name))?);
            }
        }
    }
    Ok(records)
}

fn decode_body(kind: u8, body: &mut Reader<'_>) -> Option<Record> {
    if kind == 9 {
        let (directory, incarnation, nonce, len) = (body.directory()?, body.u64()?, body.u64()?, body.u8()?);
        let boot_id = std::str::from_utf8(body.bytes(usize::from(len))?).ok()?.to_owned();
        return Some(Record::ProcessStart(ProcessStart { directory, incarnation, boot_id, nonce }));
    }
    if kind == 13 {
        let (broker, directory) = (BrokerId(body.i32()?), body.directory()?);
        return Some(Record::Seen(SeenStart { broker, directory, incarnation: body.u64()?, nonce: body.u64()? }));
    }
    if kind == BEAT {
        return Some(Record::Beat(Beat { directory: body.directory()?, incarnation: body.u64()?, count: body.u32()? }));
    }
    if kind == 15 {
        let broker = BrokerId(body.i32()?);
        return Some(Record::Reported(ReportedStart { broker, incarnation: body.u64()?, nonce: body.u64()? }));
    }
    let tp = body.tp()?;
    Some(match kind {
        1 => {
            let epoch = body.i32()?;
            let voted_for = if body.flag()? { Some((BrokerId(body.i32()?), body.directory()?)) } else { None };
            Record::Vote { tp, epoch, voted_for }
        }
        2 => Record::Epoch { tp, epoch: body.i32()?, start: body.i64()? },
        3 => Record::Truncated { tp, to: body.i64()?, epoch: body.i32()? },
        4 => {
            let (generation, epoch, version, count) = (body.u32()?, body.i32()?, body.u32()?, body.u8()?);
            let voters = (0..count).map(|_| body.voter()).collect::<Option<Vec<_>>>()?;
            let cut = if body.0.is_empty() { None } else { Some(body.i64()?) };
            Record::Configuration { tp, configuration: Configuration { generation, epoch, version, voters, cut } }
        }
        5 => Record::Volatile { tp, volatile: body.flag()? },
        6 => Record::Flushed { tp, upto: body.i64()? },
        7 => Record::LogStart { tp, offset: body.i64()? },
        8 => Record::Forget { tp },
        10 => Record::Suspect { tp },
        11 => Record::Recovering { tp, recovering: body.flag()? },
        12 => Record::Truncating { tp, to: body.i64()?, epoch: body.i32()? },
        14 => Record::WitnessEnd { tp, end: body.i64()? },
        16 => {
            let (cleaned, compared, purged) = (body.i64()?, body.i64()?, body.i64()?);
            let horizon = if body.flag()? { Some(body.i64()?) } else { None };
            Record::Compacted { tp, state: CompactionState { cleaned, compared, purged, horizon, copied: None } }
        }
        17 => {
            let tiered = Tiered { folder: body.u64()?, offset: body.i64()? };
            Record::Tiered { tp, state: TierState { tiered, local_start: body.i64()? } }
        }
        EPOCH_NONCE => Record::EpochNonce { tp, epoch: body.i32()?, nonce: body.u32()? },
        _ => return None,
    })
}
