//! Runs the workload files of the OpenMessaging Benchmark through the project's client, and verifies every record.

mod backlog;
mod check;
mod consume;
mod drive;
mod file;
mod ledger;
mod options;
mod produce;
mod records;
mod settings;
mod shared;
#[cfg(test)]
mod tests;

pub(crate) use check::{Check, check};
pub(crate) use drive::{Site, run};
pub(crate) use options::OpenMessaging;
