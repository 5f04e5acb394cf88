//! Judges the write-ahead log and the metadata journal of a data directory, and salvages them (rule W10).
//!
//! A start, the simulator and the offline commands share this code: [`judge`] changes nothing, and
//! [`Judgement::salvage`] acts. `docs/internals/damaged_journals.md` has the reasons.

mod judgement;
#[cfg(test)]
mod tests;

pub use judgement::{JournalDamage, Judgement, SalvageError, judge};
