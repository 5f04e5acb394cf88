//! Restore points: one consistent state of all tiered topics, the groups' offsets and the metadata (rules B19, B20).
//!
//! | file | holds |
//! | --- | --- |
//! | `schedule.rs` | when a broker takes a point, and which topics it adds |
//! | `measure.rs` | the offsets and the ends of the logs, during a pause of the transaction markers |
//! | `survey.rs` | the sick partitions, and the hold of appends |
//! | `publish.rs` | the wait for the uploads, and the point's object |
//! | `catalog.rs` | the published points: which stay, and what they pin |
//! | `promise.rs` | the limits that can end a point before its printed expiry |
//! | `full_disk.rs` | points that fill the broker's own disk |
//! | `orders.rs` | the commands |
//! | `leaders.rs` | the calls to the leaders of partitions |

mod catalog;
mod full_disk;
mod leaders;
mod measure;
mod orders;
mod promise;
mod publish;
mod schedule;
mod survey;
#[cfg(test)]
mod tests;

pub use catalog::retention;
pub use full_disk::is_store_local;
pub use orders::{delete, erase, find, read, request};
pub use promise::EarlyEnd;
pub(crate) use schedule::run;
