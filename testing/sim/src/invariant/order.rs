//! Real-time order: a record that is sent after another record was acknowledged gets a higher offset.

use super::violation;
use crate::observed::{Part, Partition, Violation};

/// Checks one partition: `acked(a) < invoked(b)` implies `offset(a) < offset(b)`.
///
/// # Errors
/// Two records in the wrong order.
pub fn check(partition: &Partition, part: &Part) -> Result<(), Violation> {
    // Scan from the highest offset down, tracking the earliest acknowledgement so far. A record that was sent after
    // that acknowledgement is out of order, because its offset is lower.
    let mut first_acked = None;
    for (offset, ack) in partition.acked.iter().rev() {
        if let Some((acked, later)) = first_acked
            && acked < ack.invoked
        {
            let text = format!("{part}: {offset} was sent after {later} was acknowledged");
            return violation("order", text);
        }
        if first_acked.is_none_or(|(acked, _)| ack.acked < acked) {
            first_acked = Some((ack.acked, *offset));
        }
    }
    Ok(())
}
