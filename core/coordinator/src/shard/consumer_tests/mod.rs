//! Tests of groups with the consumer protocol (KIP-848), and of streams groups (KIP-1071), which share their stage.

mod hidden;
mod migration;
mod replaced;
mod stage;
mod stories;
mod streams;
mod streams_walk;
mod walk;
