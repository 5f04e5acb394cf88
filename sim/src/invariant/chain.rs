//! Invariant I14: all brokers at the same metadata epoch have applied the same entries.

use std::collections::BTreeMap;

use millrace_metadata::ChainHash;
use millrace_types::BrokerId;

use super::violation;
use crate::observed::Violation;

/// For each metadata epoch, the hash of the applied entries and the first broker seen with that hash.
#[derive(Debug, Default)]
pub struct Chains(BTreeMap<u64, (String, BrokerId)>);

impl Chains {
    /// Checks `hash`, which covers all entries that `broker` has applied up to `epoch`.
    ///
    /// # Errors
    /// Another broker has a different hash at this epoch.
    pub fn check(&mut self, broker: BrokerId, epoch: u64, hash: &ChainHash) -> Result<(), Violation> {
        let (known, first) = self.0.entry(epoch).or_insert_with(|| (hash.to_string(), broker));
        if *known == hash.to_string() {
            return Ok(());
        }
        violation("chain", format!("brokers {first} and {broker} have applied different metadata at epoch {epoch}"))
    }
}
