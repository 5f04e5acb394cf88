//! Reads the records that a filter admits from ranges of offsets. A search does that once, and a tail again and again.
//!
//! [`source`] finds the ranges. Then [`scan`] alternates between two parts that run at the same time: [`fetcher`] gets
//! batches from the leaders on the calling thread, and [`finder`] unpacks and filters them on a worker.

pub(super) mod cursor;
mod decoding;
mod fetcher;
mod finder;
mod hit;
pub(super) mod jobs;
mod lane;
mod piece;
pub(super) mod query;
pub(super) mod report;
pub(super) mod scan;
pub(super) mod source;
#[cfg(test)]
mod tests;
