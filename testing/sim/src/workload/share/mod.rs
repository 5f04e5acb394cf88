//! The clients of a run with a share group: its members, and the administrator who prepares and changes its topics.

mod admin;
mod slow;
mod worker;

pub use admin::ShareAdmin;
pub use slow::SlowWorker;
pub use worker::Worker;
