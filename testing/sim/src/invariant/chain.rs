//! Invariant I14: one entry is chosen for each slot of the metadata log. So all brokers at the same metadata epoch have
//! applied the same entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_metadata::Image;
use millrace_types::BrokerId;

use super::{replayed, violation};
use crate::observed::Violation;

/// For each cluster and metadata epoch: the first metadata state (`Image`) seen, and the broker that had it.
#[derive(Debug, Default)]
pub struct Chains(BTreeMap<(String, u64), (Arc<Image>, BrokerId)>);

impl Chains {
    /// Compares the metadata `image` of `broker` with that of other brokers at the same epoch. The hash of an image
    /// covers all entries that the broker has applied.
    ///
    /// # Errors
    /// Another broker has a different hash at this epoch, or has the same hash but different metadata (I15).
    pub fn check(&mut self, broker: BrokerId, image: &Arc<Image>) -> Result<(), Violation> {
        let epoch = image.epoch();
        let slot = (image.cluster_id().to_owned(), epoch);
        let (known, first) = self.0.entry(slot).or_insert_with(|| (Arc::clone(image), broker));
        if known.hash() == image.hash() {
            return replayed::check(*first, known, broker, image);
        }
        violation("chain", format!("brokers {first} and {broker} have applied different metadata at epoch {epoch}"))
    }
}
