//! The latest offset that a leader returns is above every offset acknowledged before the request.

use std::collections::BTreeMap;

use millrace_types::{LeaderEpoch, Offset};

use super::violation;
use crate::observed::{Part, Partition, Tick, Violation};

/// A request for the latest offset.
#[derive(Debug)]
pub struct LatestRequest {
    /// When the request was sent.
    pub invoked: Tick,
    /// The high watermark of each epoch, copied when the request was sent.
    ///
    /// Checking against later values would be too strict. An isolated leader can respond first, and then raise its high
    /// watermark on delayed acknowledgements.
    pub high_watermarks: BTreeMap<LeaderEpoch, Offset>,
}

impl LatestRequest {
    /// Creates a request for `partition`, with a copy of its current high watermarks.
    #[must_use]
    pub fn new(partition: &Partition, invoked: Tick) -> Self {
        Self { invoked, high_watermarks: partition.high_watermarks.clone() }
    }
}

/// Checks the offset `latest` that the leader of `epoch` returned. It must be above all records acknowledged before the
/// request, in `epoch` or earlier. Later epochs do not count, because the leader may not know yet that it was deposed.
///
/// # Errors
/// `latest` is too low.
pub fn check(
    partition: &Partition,
    part: &Part,
    request: &LatestRequest,
    latest: Offset,
    epoch: LeaderEpoch,
) -> Result<(), Violation> {
    // Skip the check if the log is corrupt. Also skip it if the topic acknowledges before it flushes, and the disk of
    // the only replica has failed. That replica serves only flushed records until it restarts, so its latest offset can
    // be below acknowledged records. (With several replicas, the failed one stops leading instead.)
    if partition.corrupt || (partition.limited && !partition.durable) {
        return Ok(());
    }
    let LatestRequest { invoked, high_watermarks } = request;
    let reached = high_watermarks.range(..=epoch).map(|(_, offset)| *offset).max().unwrap_or(0);
    let end = if high_watermarks.is_empty() { Offset::MAX } else { reached };
    let before = partition.acked.range(..end).rev().find(|(_, ack)| ack.acked < *invoked);
    match before {
        Some((offset, _)) if *offset >= latest => {
            violation("latest", format!("{part}: latest is {latest}, but {offset} was acknowledged before"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::Ack;

    /// The leader of epoch 1 is isolated, with high watermark 2. The leader of epoch 2 found offsets 2 and 3 in its log
    /// and has acknowledged them.
    fn with_isolated_leader() -> Partition {
        let ack = |offset: Offset| (offset, Ack { value: 7, invoked: 1, acked: 5 });
        Partition {
            acked: (0..4).map(ack).collect(),
            high_watermarks: BTreeMap::from([(1, 2), (2, 4)]),
            ..Partition::default()
        }
    }

    fn is_too_low(partition: &Partition, request: &LatestRequest, latest: Offset, epoch: LeaderEpoch) -> bool {
        check(partition, &Part::new("orders", 0), request, latest, epoch).is_err()
    }

    #[test]
    fn the_latest_offset_covers_the_leaders_epoch_and_earlier_ones() {
        let partition = with_isolated_leader();
        let request = LatestRequest::new(&partition, 9);
        assert!(is_too_low(&partition, &request, 1, 1) && !is_too_low(&partition, &request, 2, 1));
        assert!(is_too_low(&partition, &request, 3, 2) && !is_too_low(&partition, &request, 4, 2));
        let early = LatestRequest::new(&partition, 5);
        assert!(!is_too_low(&partition, &early, 0, 2), "nothing was acknowledged yet");
    }

    #[test]
    fn a_response_need_not_cover_a_later_high_watermark() {
        let mut partition = with_isolated_leader();
        let request = LatestRequest::new(&partition, 9);
        partition.high_watermarks.insert(1, 4);
        assert!(!is_too_low(&partition, &request, 2, 1));
        assert!(is_too_low(&partition, &LatestRequest::new(&partition, 10), 2, 1), "the request came after the rise");
    }
}
