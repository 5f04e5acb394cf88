//! Tests of groups with the consumer protocol (KIP-848).

mod migration;
mod stage;
mod stories;
mod walk;
