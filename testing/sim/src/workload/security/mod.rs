//! The clients of the runs with security: an administrator, guests whose rights come and go, and an outsider.

mod admin;
pub(super) mod requests;
pub(super) mod rules;
mod visitor;

pub use admin::SecurityAdmin;
pub use rules::{SECURED_TOPICS, is_set_up};
pub use visitor::{Role, Visitor};
