//! The operator's steps that end a mirror: promotion (rules E12 to E14), a new copy, and the end of the link.

mod carry;
mod check;
mod end;
mod order;
mod recopy;
mod review;

pub(crate) use self::carry::foresee_lost;
pub use self::end::end;
pub(crate) use self::end::{fences_of_deleted, look_for_strays};
pub use self::order::{Cut, Promoted, PromotionOrder, force, promote};
pub use self::recopy::{Dropped, Recopy, recopy};
pub use self::review::review;
