//! A restarted replica still has all records that it acknowledged. Only records acknowledged from the page cache may be
//! lost, and only after a power loss or a failed flush.

use crate::ghost::Mirror;

/// Compares a reopened log (`now`) with its state `before` the restart.
///
/// # Errors
/// An acknowledged batch is missing.
pub fn check(before: &Mirror, now: &Mirror) -> Result<(), String> {
    let required = before.batches.range(now.start..).filter(|(_, batch)| batch.last < before.acknowledged);
    for (base, batch) in required {
        let found = now.batches.get(base);
        if found != Some(batch) {
            return Err(format!(
                "{found:?} is at {base} after a restart instead of {batch:?}; offsets below {} were acknowledged",
                before.acknowledged
            ));
        }
    }
    Ok(())
}
