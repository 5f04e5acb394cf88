//! Compaction on the simulated disk, compared with a model that keeps every record.

mod crashes;
mod fetches;
mod limits;
mod rig;
mod rules;
mod walks;
