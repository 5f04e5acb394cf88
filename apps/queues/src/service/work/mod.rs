//! Workers without a Kafka client (`docs/guides/queues.md#workers`).
//!
//! Such a worker holds its jobs by a lease, of which only the queue's coordinator keeps state. So any broker serves any
//! of its requests. `take` gets jobs from the leaders by `fetch`, and a `receipt` names a job and its lease.

mod fetch;
mod receipt;
mod take;

pub use millrace_node::group::LeaseStep;
pub use receipt::{Receipt, settle};
pub use take::{Take, take};
