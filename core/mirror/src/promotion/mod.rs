//! The operator's steps that end a mirror: promotion (rules E12 to E14), a new copy, and the end of the link.

mod check;
mod faults;
mod fence;
mod order;
mod recopy;

pub(crate) use self::fence::lift_fence;
pub use self::order::{Cut, Promoted, end, force, promote};
pub use self::recopy::{Dropped, Recopy, recopy};
