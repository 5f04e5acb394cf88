//! Compares the records of both clusters (rule E13).

mod batches;
mod keys;
mod run;

#[cfg(test)]
pub(super) use self::keys::KEYS_MAX;
pub use self::run::verify;
