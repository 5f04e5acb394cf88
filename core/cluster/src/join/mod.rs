//! How a broker enters a cluster, and how it finds the other members after their addresses change (membership J1 to
//! J10, G7; `docs/internals/joining.md`).
//!
//! Brokers without a session talk by *knocks*: one [`Knock`] and one [`Answer`] on a connection of their own. A data
//! directory is *blank* until it has a cluster and a broker id, and *bound* from then on.
//!
//! | the data directory | knocks by | answers by |
//! | --- | --- | --- |
//! | is blank | [`Joiner`] | [`Joiner::answer`] |
//! | has founded alone, and the broker starts with seeds | [`Loner`] | [`Loner::answer`] |
//! | is bound, and the broker runs | [`Greeter`] | [`Member::answer`] |

mod blank;
mod greeter;
mod joiner;
mod loner;
mod member;
mod message;
mod seeds;
#[cfg(test)]
pub(crate) mod tests;
mod wait;
pub mod wire;

pub use blank::{Binding, JoinOptions};
pub use greeter::{Greeted, Greeter};
pub use joiner::{JoinEffect, JoinEvent, Joiner};
pub use loner::{Loner, LonerDecision};
pub use member::{Member, Reply};
pub use message::{Answer, Answers, BlankAnswer, BoundAnswer, Knock, MAX_SEEDS, Purpose, Seed, Verdict};
pub use wait::Wait;
