//! Tests of groups with the consumer protocol (KIP-848).

mod hidden;
mod migration;
mod replaced;
mod stage;
mod stories;
mod walk;
