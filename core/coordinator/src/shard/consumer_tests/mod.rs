//! Tests of groups with the consumer protocol (KIP-848).

mod hidden;
mod migration;
mod stage;
mod stories;
mod walk;
