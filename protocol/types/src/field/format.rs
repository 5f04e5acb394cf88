//! The choices in which formats differ, and the reasons to refuse bytes.

use std::fmt;

use bytes::BufMut;

/// The encoding of numbers that have more than one byte.
#[derive(Debug, Clone, Copy)]
pub enum Numbers {
    /// The most significant byte comes first.
    BigEndian,
    /// The least significant byte comes first.
    LittleEndian,
    /// Unsigned LEB128. A negative number cannot be read back.
    Varint,
}

/// A binary format. A crate that defines one can also give layouts to the types of other crates.
pub trait Format {
    /// The buffer that is written.
    type Out: BufMut;
    /// The encoding of numbers.
    const NUMBERS: Numbers = Numbers::BigEndian;
    /// Whether the reader accepts negative numbers.
    const NEGATIVES: bool = true;
    /// The size of the count before a list, a text or bytes: 1, 4 or 8.
    const COUNT_LEN: usize = 4;
    /// The longest list. The writer leaves out further items, and the reader refuses them.
    const MAX_ITEMS: usize = usize::MAX;
}

/// The format with all defaults.
#[derive(Debug)]
pub struct BigEndian;

impl Format for BigEndian {
    type Out = Vec<u8>;
}

/// Like [`BigEndian`], with the other byte order.
#[derive(Debug)]
pub struct LittleEndian;

impl Format for LittleEndian {
    type Out = Vec<u8>;
    const NUMBERS: Numbers = Numbers::LittleEndian;
}

/// Why bytes are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldError {
    /// The bytes end before the named field does.
    Truncated(&'static str),
    /// The named field has a value that its format forbids.
    Invalid(&'static str),
    /// The named item has this unknown kind.
    Kind(&'static str, u8),
    /// So many bytes follow the last field.
    Trailing(usize),
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated(name) => write!(f, "the bytes end inside {name}"),
            Self::Invalid(name) => write!(f, "invalid value for {name}"),
            Self::Kind(name, kind) => write!(f, "{name} has the unknown kind {kind}"),
            Self::Trailing(bytes) => write!(f, "{bytes} unexpected bytes after the last field"),
        }
    }
}

impl std::error::Error for FieldError {}
