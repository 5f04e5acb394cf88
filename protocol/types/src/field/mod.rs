//! Reads and writes the fields of Millrace's binary formats. Only Millrace's own crates may rely on this module.
//!
//! A [`Format`] says how numbers and counts are encoded. A type implements [`Field`] once for each format that has it,
//! mostly through `fields!` or `kinds!`, so one list gives the order for both directions. The [`Reader`] never panics,
//! and checks each length and count against the remaining bytes before anything is allocated.

mod coding;
mod fingerprint;
mod format;
mod macros;
#[cfg(test)]
mod tests;
mod values;

pub use coding::{Field, Kinds, Reader, Writer};
pub use fingerprint::fingerprint;
pub use format::{BigEndian, FieldError, Format, LittleEndian, Numbers};
