//! A restarted replica still has all records that it acknowledged. Only records acknowledged from the page cache may be
//! lost, and only after a power loss or a failed flush.

use crate::ghost::Mirror;

/// Compares a reopened log with its state `before` the restart.
///
/// # Errors
/// An acknowledged batch is missing.
pub fn check(before: &Mirror, now: &Mirror) -> Result<(), String> {
    let owed = before.batches.range(now.start..).filter(|(_, batch)| batch.last < before.acknowledged);
    for (base, batch) in owed {
        let found = now.batches.get(base);
        if found != Some(batch) {
            return Err(format!(
                "{found:?} is at {base} after a start, where {batch:?} was acknowledged, as all below {}",
                before.acknowledged
            ));
        }
    }
    Ok(())
}
