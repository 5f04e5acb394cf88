//! The keys of a topic with conditional appends (rules C1, C5 to C8).
//!
//! | file | holds |
//! | --- | --- |
//! | `index.rs`, `leases.rs` | the last record of each key, and the times at which keys expire |
//! | `check.rs` | whether a batch's conditions hold |
//! | `follow.rs`, `load.rs`, `range.rs` | keeping the index equal to the log, and reading the log for it |

mod check;
mod follow;
mod index;
mod leases;
mod load;
mod range;

pub(crate) use follow::{Keys, Source};
pub(crate) use load::Load;
pub use load::Loaded;
