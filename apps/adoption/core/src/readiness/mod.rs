//! The one check behind the plan, `status --wait`, `verify`, `promote`, `return` and `end` (rule E13).
//!
//! | file | content |
//! | --- | --- |
//! | `condition.rs` | the conditions, their remedies, and the steps that each one stops |
//! | `checks.rs` | the conditions that one check has found unmet |
//! | `records.rs` | the records of both clusters |
//! | `setup.rs` | topics, settings, ACLs and quotas |
//! | `access.rs`, `limits.rs` | the logins, permissions and broker settings on which clients rely |
//! | `queues.rs` | what queues and validation need besides their own topics |
//! | `streams.rs` | the internal topics and the settings of streams groups |
//! | `space.rs` | the bytes to copy, and the room for them |
//! | `wait.rs` | the check before a group moves |

pub(crate) mod access;
mod checks;
mod condition;
mod limits;
pub(crate) mod queues;
pub(crate) mod records;
pub(crate) mod setup;
pub(crate) mod space;
pub(crate) mod streams;
mod wait;

pub(crate) use self::checks::CheckResults;
pub use self::checks::{Effect, FailedCondition};
pub use self::condition::Condition;
pub(crate) use self::condition::Step;
pub use self::wait::level;
pub(crate) use self::wait::within;
