//! The runs in which brokers join and leave: the operator, the faults that only these runs have, and their checks.
//!
//! The machines are a fixed pool. A spare machine gets an empty disk when a new broker needs it, so addresses are
//! reused by other brokers.

mod actions;
mod blank;
mod budget;
mod care;
mod checks;
mod intruders;
mod knocks;
mod operator;
mod roster;

pub(super) use blank::Blank;
pub(super) use knocks::Door;
pub(super) use operator::Operator;
