//! Tests of the session rules: seeded simulations of two brokers, and scripted scenarios for one core.

mod faults;
mod fuzz;
mod invariant;
mod network;
mod plan;
mod process;
mod seeds;
mod silence;
mod stories;
mod world;
