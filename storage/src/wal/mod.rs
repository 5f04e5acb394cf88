//! The write-ahead log (WAL) of a broker: the hard state of all its partitions, in one journal (rule W6).
//!
//! Hard state is the state that must survive a crash: votes, leader epochs, truncations, flushed offsets. Because all
//! partitions share one journal, a single flush can persist the votes of thousands of partitions. A write of up to 1
//! MiB becomes one journal record, so it survives a crash whole or not at all.

mod codec;
mod log;
mod record;
mod salvage;
mod state;
#[cfg(test)]
mod tests;

pub use codec::DecodeError;
pub(crate) use log::NAME;
pub use log::{NewStart, Wal, WalContents, WalError};
pub use record::{
    CompactionState, Configuration, ProcessStart, Record, ReportedStart, SeenStart, TierState, Voter, VoterRole,
    WalHeartbeat,
};
pub use salvage::SalvagedWal;
pub use state::{HardState, ProcessStarts};
