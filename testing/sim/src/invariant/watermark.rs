//! Within one broker process, a partition's high watermark never decreases. On a single broker, a record is
//! acknowledged only after the high watermark has passed it.

use std::collections::BTreeMap;

use millrace_types::{Offset, TopicPartition};

use super::violation;
use crate::observed::Violation;

/// The high watermarks that one process has published.
#[derive(Debug, Default)]
pub struct Watermarks(BTreeMap<TopicPartition, Offset>);

impl Watermarks {
    /// Records the high watermark after a step.
    ///
    /// # Errors
    /// The high watermark fell.
    pub fn check(&mut self, partition: TopicPartition, high_watermark: Offset) -> Result<(), Violation> {
        let before = self.0.insert(partition, high_watermark).unwrap_or(0);
        if high_watermark < before {
            return violation(
                "watermark",
                format!("{partition}: the high watermark fell from {before} to {high_watermark}"),
            );
        }
        Ok(())
    }

    /// Lowers the known high watermark to the `end` of a follower's log.
    pub fn truncated(&mut self, partition: TopicPartition, end: Offset) {
        self.0.entry(partition).and_modify(|known| *known = end.min(*known));
    }

    /// Forgets a partition whose replica was removed.
    pub fn forget(&mut self, partition: TopicPartition) {
        self.0.remove(&partition);
    }
}

/// Checks the high watermark at the moment when the record at `offset` was acknowledged.
///
/// # Errors
/// The high watermark is not above the record.
pub fn covers(partition: TopicPartition, offset: Offset, high_watermark: Offset) -> Result<(), Violation> {
    if high_watermark <= offset {
        let text = format!("{partition}: {offset} is acknowledged, the high watermark is {high_watermark}");
        return violation("watermark", text);
    }
    Ok(())
}
