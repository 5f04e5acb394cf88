//! Tests of gossip, most of them on a simulated network.

mod figures;
mod network;
mod payloads;
mod stories;
