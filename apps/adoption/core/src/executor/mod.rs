//! The rounds in which one broker brings everything but the records here (rules E8 to E10, E13).

mod fences;
mod findings;
mod offsets;
mod rounds;
mod stray;

pub use self::findings::{Findings, Stray};
pub use self::rounds::run;
pub(crate) use self::stray::Watch;
