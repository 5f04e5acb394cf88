//! The clients of a run with a share group: its members, and the administrator who prepares and changes its topics.

mod admin;
mod worker;

pub use admin::ShareAdmin;
pub use worker::Worker;
