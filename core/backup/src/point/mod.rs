//! Restore points: one consistent state of all tiered topics, the groups' offsets and the metadata (rules B19, B20).
//!
//! | file | holds |
//! | --- | --- |
//! | `schedule.rs` | when a broker takes a point, and which topics it adds |
//! | `measure.rs` | the offsets and the ends of the logs, during a pause of the transaction markers |
//! | `publish.rs` | the wait for the uploads, and the point's object |
//! | `leaders.rs` | the calls to the leaders of partitions |

mod leaders;
mod measure;
mod publish;
mod schedule;
#[cfg(test)]
mod tests;

pub use schedule::request;
pub(crate) use schedule::run;
