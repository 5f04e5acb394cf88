//! The runs in which a restore, an undo or a checked promotion carries a queue.
//!
//! Invariant `carried`: the queue then has its settings, and each of its jobs is done or dead in the end. No job is
//! early, and none runs again that was finished before the point or the promotion's check.

mod book;
mod operator;
mod worker;

pub(super) use self::book::Book;
pub(super) use self::operator::{Workers, finish, resume, send_jobs, set_up};

/// The name of the group, and of its topic.
pub(super) const JOBS: &str = "jobs";
const LETTERS: &str = "dlq.jobs";
/// The queue's topics. They have no ledgers.
pub(super) const TOPICS: [&str; 2] = [LETTERS, JOBS];
