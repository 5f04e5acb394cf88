//! Compares the records of both clusters (rule E13).

mod batches;
mod keys;
mod run;
mod suspects;

pub use self::run::verify;
pub(super) use self::suspects::{KEYS_MAX, hash};
