//! Keys and locks in the command line.

pub(crate) mod kv;
pub(crate) mod lock;
