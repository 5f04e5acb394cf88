//! Protocol Buffers.
//!
//! `protox` parses text and `prost-reflect` resolves names and options. Both trust their input, so `scan` and
//! `guard` refuse all that would make them panic, overflow the stack, or multiply memory.

mod built_in;
mod compatibility;
mod decode;
mod guard;
mod link;
mod options;
mod print;
mod scan;
mod wire;

pub(super) use compatibility::compare;
pub(super) use decode::decode;
pub(super) use link::{Model, parse};
