//! The runs in which brokers join and leave: the operator, the faults that only these runs have, and their checks.
//!
//! The machines are a fixed pool. A new broker takes a spare machine and gets an empty disk, so it may have the address
//! of an earlier broker.

mod actions;
mod budget;
mod care;
mod checks;
mod discoveries;
mod intruders;
mod operator;
mod roster;
mod unformatted;

pub(super) use discoveries::DiscoveryState;
pub(super) use operator::Operator;
pub(super) use unformatted::Unformatted;
