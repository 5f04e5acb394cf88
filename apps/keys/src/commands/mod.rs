//! Keys and locks in the command line.

pub(crate) mod kv;
mod kv_store;
pub(crate) mod lock;
