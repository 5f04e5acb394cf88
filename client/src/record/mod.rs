//! Record batches of format 2 (KIP-98): encoding for Produce requests, and decoding from Fetch responses.
//!
//! Every read is checked against the available bytes, and decompression stops at a limit that the caller sets.
//! `millrace-protocol` implements the format for both the broker and the client. This module is its interface for
//! applications.

mod codec;
mod decode;
mod encode;
mod error;
mod header;

pub use codec::Codec;
pub(crate) use decode::detach;
pub use decode::{Batch, Batches, Record, RecordHeader, Records};
pub use encode::{BatchBuilder, ProducerStamp, RecordFields, SealedBatch};
pub use error::RecordError;
pub use header::{BatchHeader, HEADER_BYTES};
