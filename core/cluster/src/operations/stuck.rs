//! Finds the running moves that do not advance (membership P4). All moves of a heal need a place at the lost broker,
//! so four such moves would stop the rest.
//!
//! A move is *stuck* once it has come no closer to its end for 30 s, or for 5 s if the reason is known. It stays open
//! and keeps the records that it has copied, since the reason may pass.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_metadata::membership::StuckMove;
use millrace_types::{Instant, TopicPartition};

use super::blocker::MoveBlocker;
use super::context::OperationContext;
use super::estimate::WINDOW;
use super::survey::Survey;

/// The time after which a move with a known obstacle is stuck. It outlasts an election. The sizes of a new move's
/// replicas also arrive within it.
const GRACE: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
struct Watched {
    epoch: u64,
    begun: Instant,
    /// The fewest bytes that the new replicas have lacked.
    lacking: u64,
    advanced: Instant,
    is_stuck: bool,
}

/// The progress of each running reassignment.
#[derive(Debug, Default)]
pub(super) struct StuckMoves(BTreeMap<TopicPartition, Watched>);

impl StuckMoves {
    /// Judges each running reassignment again.
    pub(super) fn follow(&mut self, context: OperationContext<'_>, survey: &Survey) {
        let before = std::mem::take(&mut self.0);
        let space = survey.space(context);
        let now = context.now;
        for (partition, _, known) in context.moving() {
            let Some(target) = &known.reassignment else { continue };
            let lacking = survey.lacking(partition, known);
            let new = Watched { epoch: target.epoch, begun: now, lacking, advanced: now, is_stuck: false };
            let mut watched = before.get(&partition).copied().filter(|one| one.epoch == target.epoch).unwrap_or(new);
            if lacking < watched.lacking {
                watched.advanced = now;
            }
            if lacking < watched.lacking || now < watched.begun.after(GRACE) {
                watched.lacking = lacking;
            }
            let still = now.since(watched.advanced);
            let has_reason = || {
                let certain = MoveBlocker::of_running(context, &space, partition, known);
                certain.or_else(|| MoveBlocker::suspected(context, partition, known)).is_some()
            };
            watched.is_stuck = still >= WINDOW || (still >= GRACE && has_reason());
            self.0.insert(partition, watched);
        }
    }

    pub(super) fn contains(&self, partition: TopicPartition) -> bool {
        self.0.get(&partition).is_some_and(|one| one.is_stuck)
    }

    /// The stuck moves of operations. Reassignments that clients have requested take no place.
    pub(super) fn of_operations(&self, context: OperationContext<'_>) -> Vec<StuckMove> {
        let stuck = context.moving().filter(|(partition, ..)| self.contains(*partition));
        let listed = stuck.filter_map(|(TopicPartition { topic, partition }, _, known)| {
            let target = known.reassignment.as_ref().filter(|target| target.operation.is_some())?;
            Some(StuckMove { topic, partition, epoch: target.epoch })
        });
        listed.collect()
    }
}
