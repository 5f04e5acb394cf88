//! Invariant I43: a replica knows the producers and the epochs of its whole log, also of the records that it has never
//! had on its disk (tiered storage B8).

use std::collections::BTreeSet;

use millrace_storage::ProducerSummary;
use millrace_types::{LeaderEpoch, Offset};

use crate::ledger::Ledger;

/// Checks a replica whose log ends at `end` and is committed.
///
/// # Errors
/// The replica would accept a repeated batch, or report a false truncation to a consumer.
pub fn check(
    ledger: &Ledger,
    end: Offset,
    producers: &[ProducerSummary],
    epoch_at: impl Fn(Offset) -> Option<LeaderEpoch>,
) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for (base, entry) in ledger.entries.range(ledger.start.min(end)..end).rev() {
        let batch = &entry.batch;
        let producer = entry.batch.producer;
        if epoch_at(*base) != Some(batch.epoch) {
            return Err(format!("it has epoch {:?} at {base} instead of {}", epoch_at(*base), batch.epoch));
        }
        let last_sequence = i64::from(batch.sequence) + batch.offsets.end - base - 1;
        let known = producers.iter().find(|known| known.producer_id == producer.id);
        let is_right = known.is_some_and(|known| {
            known.producer_epoch == producer.epoch
                && (batch.sequence < 0 || i64::from(known.last_sequence) == last_sequence)
        });
        if producer.id >= 0 && seen.insert(producer.id) && !is_right {
            return Err(format!("the last batch of {producer:?} is at {base}, but it knows {known:?}"));
        }
    }
    Ok(())
}
