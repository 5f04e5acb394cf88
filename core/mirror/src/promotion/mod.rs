//! The operator's steps that end a mirror: promotion (rules E12 to E14), a new copy, and the end of the link.

mod check;
mod end;
mod fence;
mod order;
mod recopy;

pub use self::end::end;
pub(crate) use self::end::{fences_of_deleted, look_for_strays};
pub(crate) use self::fence::lift_fence;
pub use self::order::{Cut, Promoted, PromotionOrder, force, promote};
pub use self::recopy::{Dropped, Recopy, recopy};
