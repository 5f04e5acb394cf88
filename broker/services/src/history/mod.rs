//! The last day of traffic and lag.
//!
//! Each broker samples what it serves every ten seconds. A query asks all brokers, and adds up their answers.
//!
//! | file | job |
//! | --- | --- |
//! | `series.rs`, `table.rs`, `tables.rs` | the points, and which series are kept; no clock and no I/O |
//! | `file.rs` | keeps the points across restarts |
//! | `traffic.rs`, `sampler.rs`, `state.rs` | takes the samples, and holds the results |
//! | `latest.rs` | the last samples of all brokers, for the lists of topics and groups |
//! | `points.rs`, `query.rs` | asks other brokers for points, and adds them up |
//! | `scrape.rs` | the figures of topics and groups for `/metrics` |
//!
//! Brokers copy each other's series for `broker=N`, so these stay available while a broker is down. That broker's part
//! of the series for topics and groups does not. The rates leave out internal topics.

mod file;
mod latest;
mod points;
mod query;
mod sampler;
mod scrape;
mod series;
mod state;
mod table;
mod tables;
mod traffic;

pub(crate) use latest::{GroupStats, groups, own_write_rate, topics};
pub use query::{HistoryOptions, HistoryPoints, series};
pub(crate) use sampler::run;
pub use scrape::{Scrape, write_series};
pub(crate) use series::SLOT_MS;

/// Returns the questions of this module.
pub(crate) fn questions() -> Vec<crate::caller::Question> {
    vec![latest::question(), points::question()]
}
