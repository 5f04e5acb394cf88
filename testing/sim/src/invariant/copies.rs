//! Invariants of the records below the high watermark.
//!
//! I10: a majority of the voters has every record below the high watermark.
//!
//! I11: `min.insync.replicas` data voters have acknowledged every such record. If the topic flushes before it
//! acknowledges, the record is on their disks when the high watermark passes it, even on a powered-off machine.
//!
//! I5: records below the high watermark never change.

use millrace_raft::{ReplicaKey, RoleKind, Status};
use millrace_types::{LeaderEpoch, Offset};

use crate::ghost::{Ghost, Mirror, Rec};

/// The replicas of a partition that may count as copies.
#[derive(Debug)]
pub struct Copies<'a> {
    /// One entry per data voter, including powered-off voters: its key, its log as last seen (`None` if not seen), and
    /// whether it may have lost acknowledged records through disk replacement or corruption.
    pub logs: &'a [(ReplicaKey, Option<&'a Mirror>, bool)],
    /// Whether records are flushed before they are acknowledged.
    pub durable: bool,
    /// The required number of copies.
    pub needed: usize,
}

impl Copies<'_> {
    /// Counts the copies of the batch at `base` for the leader of `epoch`.
    ///
    /// A voter that has acknowledged the batch counts as a copy, even if it has lost the batch since. That can happen
    /// if its disk was replaced or corrupted, or if the batch was only in its page cache. In the page cache case, the
    /// voter must have acknowledged the batch in `epoch`, because a leader ignores acknowledgements from earlier epochs
    /// (rules R1 and R4).
    fn of(&self, ghost: &Ghost, epoch: LeaderEpoch, base: Offset, batch: &Rec) -> usize {
        let holds = |mirror: &Mirror| {
            base < mirror.start || (mirror.batches.get(&base) == Some(batch) && batch.last < mirror.acknowledged)
        };
        let acked_in = |epoch, key: &ReplicaKey| ghost.acks.get(&(epoch, *key)).is_some_and(|upto| batch.last < *upto);
        // For a voter whose disk has lost data, accept an acknowledgement from any epoch since the batch was appended.
        // The high watermark may have passed the batch under an earlier leader, without the checkers seeing it.
        let ever_acked = |key: &ReplicaKey| (batch.epoch..=epoch).any(|epoch| acked_in(epoch, key));
        // An isolated leader can receive late acknowledgements from replicas that have since been removed.
        let acked_before_removal =
            |key: &ReplicaKey| ghost.former_acks.get(&(epoch, *key)).is_some_and(|upto| batch.last < *upto);
        let counts = |(key, mirror, has_forgotten): &&(ReplicaKey, Option<&Mirror>, bool)| {
            (mirror.is_none() && acked_before_removal(key))
                || mirror.is_some_and(holds)
                || (*has_forgotten && ever_acked(key))
                || (!self.durable && acked_in(epoch, key))
        };
        self.logs.iter().filter(counts).count()
    }
}

/// Checks the high watermark of a leader, or of a replica that has just resigned.
///
/// # Errors
/// The high watermark is too high.
pub fn check(ghost: &mut Ghost, mirror: &Mirror, status: &Status, copies: &Copies<'_>) -> Result<(), String> {
    let high_watermark = status.high_watermark;
    let start = status.epoch_start.unwrap_or(0);
    // The high watermark is at most the committed offset or the epoch's start offset, whichever is higher. A resigned
    // leader is exempt, because it no longer tracks the committed offset.
    if status.role != RoleKind::Resigned && status.commit.unwrap_or(0).max(start) < high_watermark {
        return Err(format!("the high watermark is {high_watermark}, but the committed offset is {:?}", status.commit));
    }
    let known = *ghost.high_watermarks.entry(status.epoch).or_insert(0);
    if high_watermark <= known {
        return Ok(());
    }
    ghost.high_watermarks.insert(status.epoch, high_watermark);
    let new = mirror.batches.range(..high_watermark).rev().take_while(|(_, batch)| batch.last >= known);
    for (base, batch) in new.filter(|(_, batch)| batch.last < high_watermark) {
        if let Some((before, epoch)) = ghost.passed.get(base) {
            if before != batch {
                return Err(format!("offset {base}: {before:?} was acknowledged in epoch {epoch}, now {batch:?}"));
            }
            continue;
        }
        ghost.passed.insert(*base, (*batch, status.epoch));
        let holders = copies.of(ghost, status.epoch, *base, batch);
        let needed = copies.needed;
        if holders < needed {
            let log = |log: &Mirror| {
                format!("{}..{}, acknowledged to {}, {:?}", log.start, log.end, log.acknowledged, log.batches.get(base))
            };
            let known = |(key, mirror, _): &(ReplicaKey, Option<&Mirror>, bool)| {
                let reported = ghost.acks.get(&(status.epoch, *key));
                format!("{key} {}, reported {reported:?}", mirror.map_or_else(|| "not seen".to_owned(), log))
            };
            let known: Vec<String> = copies.logs.iter().map(known).collect();
            let text = format!("{batch:?} at {base} is acknowledged with {holders} of {needed} copies");
            return Err(format!("{text}: {}", known.join("; ")));
        }
    }
    Ok(())
}
