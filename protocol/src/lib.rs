//! The parts of the Kafka protocol that the broker and the client of Millrace share:
//!
//! - record batches of format v2 (KIP-98), with their header, records, compression and checks;
//! - [`legacy`], which converts messages of the formats before;
//! - [`lengths`], which checks the length fields of requests and responses before `kafka-protocol` decodes them;
//! - [`conditional`], the headers and tagged fields of Millrace's conditional appends;
//! - [`scram`], the arithmetic of logins with a password.
//!
//! The crate never trusts a length. It checks every read against the available bytes, and decompression stops at a
//! limit. The crate has no clock, thread, file or socket.

#![forbid(unsafe_code)]

mod builder;
mod check;
mod compress;
pub mod conditional;
mod control;
mod crc;
mod header;
pub mod legacy;
pub mod lengths;
mod raw_record;
mod record;
mod rewrite;
pub mod scram;
mod varint;

pub use builder::{BatchBuilder, SealedBatch};
pub use check::{BatchError, BatchLimits, CheckJob, NamedSchemas, ValidBatches};
pub use compress::{Codec, CodecError, Levels};
pub use control::{MarkerRecord, marker_batch};
pub use crc::crc32c;
pub use header::{BatchHeader, CRC_START, HEADER_LEN, HeaderError, TimestampType};
pub use raw_record::{HeaderFields, RawHeaders, RawRecord, RecordFields};
pub use record::{Record, RecordError, RecordIter};
pub use varint::{FieldError, put_unsigned, take_unsigned};

/// The tagged field with which links and restore points carry a queue. A Fetch with it also gets records that are not
/// due. The requests about the offsets of share groups have the state of deliveries in it.
pub const CARRY_TAG: i32 = 10_020;

/// The tagged field of a ShareGroupHeartbeat response with a queue's `share.worker.max.lock.ms`, as an int64.
pub const LOCK_LIMIT_TAG: i32 = 10_021;

/// The tagged field of a Metadata response that names a broker if others would serve the client better.
pub const AVOID_TAG: i32 = 10_006;

/// The tagged field by which ListGroups asks how long groups have been unused. The row of such a group then has it, with
/// the milliseconds since its last member or commit as an int64.
pub const IDLE_TAG: i32 = 10_030;
