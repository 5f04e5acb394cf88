//! Protocol Buffers.
//!
//! `protox` parses text, and `model` keeps the little that records and comparisons need. `prost-reflect` validates a
//! file and reads its options, but cannot share an import among files, so its result is only printed. Both libraries
//! trust their input: `scan` and `guard` refuse all that would make them panic, overflow the stack, or multiply memory.

mod built_in;
mod compatibility;
mod decode;
mod describe;
mod encode;
mod foreign;
mod guard;
mod link;
mod meta;
mod model;
mod options;
mod print;
mod read;
mod resolve;
mod scan;
mod stubs;
mod wire;

pub(super) use compatibility::compare;
pub(super) use decode::decode;
pub(super) use describe::Described;
pub(super) use encode::{choose, encode};
pub(super) use link::{Model, Referenced, is_well_known, parse};
pub(super) use model::File;
pub(super) use read::{is_base64, uses_meta};
