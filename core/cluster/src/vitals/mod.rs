//! Measures disks, links and clocks, and finds the broker that is degraded
//! (`docs/design/membership.md#degraded-brokers`).
//!
//! The sessions drive the monitor, and carry its messages. It publishes in [`Vitals`] and [`ClusterClock`], which
//! any thread reads.

mod clock;
mod judge;
mod link;
mod message;
mod monitor;
mod published;
mod samples;
mod symptoms;
#[cfg(test)]
mod tests;
mod verdict;

pub use clock::{ClockHold, ClusterClock};
pub(crate) use link::PeerSession;
pub use monitor::is_large_transfer;
pub(crate) use monitor::{Monitor, Outgoing, OwnState};
pub use published::{Handicap, Vitals};
pub use verdict::{Degradation, Symptom};
