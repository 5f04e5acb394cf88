//! The runs in which brokers join and leave: the operator, the faults that only these runs have, and their checks.
//!
//! The machines are a fixed pool. A new broker takes a spare machine and gets an empty disk, so it may have the address
//! of an earlier broker.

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
