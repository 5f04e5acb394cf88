//! The jobs that read the records of both clusters: `verify` (rule E13) and `return` (rule E15).
//!
//! A job runs inside one broker. It continues if its command is interrupted, and ends if that broker stops. Only one
//! job runs at a time.

mod back;
mod context;
mod reader;
mod side;
#[cfg(test)]
mod tests;
mod verify;

pub use self::back::give_back;
pub use self::context::{Job, Kind, Progress};
pub use self::verify::verify;
