//! Sorts out the sick partitions before a point, and measures the ends of the others at one moment (rule B19).
//!
//! Busy partitions are held last and released first, which keeps the delay of their writes short. A leader answers when
//! its log end is committed, and a majority has confirmed that it still leads.
//!
//! A leader ends its hold of writes early rather than fail a write, and the attempt to take a restore point then fails.
//! The fourth such attempt in a row takes the point anyway, and names in it the topics whose holds ended early.
//!
//! A restore point can *leave out* a partition: it lists the partition as left out, and repeats its state from the
//! previous point. That happens in these cases:
//!
//! - The requests about the partition fail for 10 s.
//! - An upload or an open transaction outlasts both the interval between points and 30 s.
//! - The log is empty, although the previous point has records of it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_host::Host;
use millrace_metadata::membership::Feature;
use millrace_metadata::{Image, is_internal};
use millrace_mutation::mutation;
use millrace_tier::point::{Extent, PointAnswer, PointCall};
use millrace_types::{Instant, Offset, TopicId, TopicPartition};

use super::leaders::{self, Part, call_all};
use crate::error::Result;

/// A point waits this long for a sick partition, and then leaves it out.
pub(super) const PARTITION_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest time limit of a hold.
const MIN_HOLD: Duration = Duration::from_millis(250);
/// After so many attempts, a point takes a partition whose writes are too many to wait.
const MAX_OVERTAKEN: u32 = 3;

/// One broker's knowledge of the partitions between its attempts.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The partitions that do not answer, since when, and why.
    pub(super) sick: BTreeMap<TopicPartition, (Instant, Part, String)>,
    /// The end of each other log, and whether it has grown since the survey before.
    ends: BTreeMap<TopicPartition, (Offset, bool)>,
    /// The duration of the last survey.
    took: Duration,
    /// The number of attempts in a row in which a hold has ended early.
    overtaken: u32,
    /// The topics whose holds have ended early in the last attempt.
    pub(super) unheld: BTreeSet<String>,
    /// The topics without a folder that are known to have had records.
    filled: BTreeSet<TopicId>,
}

impl Survey {
    /// Asks all `parts`, so that no client waits for an attempt that cannot succeed.
    pub(super) async fn take(&mut self, host: &dyn Host, parts: Vec<Part>) -> Result<()> {
        let began = host.now().instant;
        let sick = std::mem::take(&mut self.sick);
        let ends = std::mem::take(&mut self.ends);
        for (part, found) in leaders::survey(host, parts).await {
            let id = part.id();
            match found {
                Ok(Extent { end, .. }) => _ = self.ends.insert(id, (end, ends.get(&id).map_or(0, |old| old.0) != end)),
                Err(cause) => _ = self.sick.insert(id, (sick.get(&id).map_or(began, |old| old.0), part, cause)),
            }
        }
        self.took = host.now().instant.since(began);
        // An earlier release would take an incomplete point for a whole one.
        let waits = |since: Instant| began < since.after(PARTITION_TIMEOUT) || !has_undo(host);
        self.sick
            .values()
            .find(|(since, ..)| waits(*since))
            .map_or(Ok(()), |(_, part, cause)| Err(part.interrupt(cause)))
    }

    pub(super) fn sound(&self, mut parts: Vec<Part>) -> Vec<Part> {
        parts.retain(|part| !self.sick.contains_key(&part.id()));
        parts
    }

    /// Returns the logs of `parts` at a moment in which no client appends. So no record lacks one that was acknowledged or
    /// read before it.
    pub(super) async fn cut(&mut self, host: &dyn Host, mut parts: Vec<Part>) -> Result<Vec<(Part, Extent)>> {
        self.unheld.clear();
        if parts.len() < 2 || !holds(host) {
            return Ok(parts.iter().cloned().zip(leaders::measure(host, &parts).await?).collect());
        }
        // The busy partitions are held last, and released first.
        parts.sort_by_key(|part| self.ends.get(&part.id()).is_none_or(|(_, is_busy)| *is_busy));
        let now = host.now();
        let stamp = now.instant.as_micros() ^ now.wall.cast_unsigned().rotate_left(32);
        let limit = u32::try_from((MIN_HOLD.max(4 * self.took) * (1 + self.overtaken)).as_millis()).unwrap_or(u32::MAX);
        let held = leaders::ask(host, &parts, PointCall::Hold((stamp, limit)), |answer| {
            (answer == PointAnswer::Held).then_some(())
        })
        .await;
        parts.reverse();
        let answers = call_all(host, parts.iter().map(|part| (part.id(), PointCall::Cut(stamp)))).await;
        held?;
        let mut logs = Vec::new();
        let mut overtaken = Vec::new();
        for (part, answer) in parts.into_iter().zip(answers) {
            match answer.map_err(|code| part.interrupt(format_args!("its leader does not answer ({code})")))? {
                PointAnswer::Measured(extent) => logs.push((part, extent)),
                _ => overtaken.push(part),
            }
        }
        if let Some(part) = overtaken.first().filter(|_| self.overtaken < MAX_OVERTAKEN) {
            self.overtaken += 1;
            return Err(part.interrupt("it has taken writes while the point was measured"));
        }
        self.overtaken = 0;
        self.unheld = overtaken.iter().map(|part| part.topic.name.to_string()).collect();
        logs.extend(overtaken.iter().cloned().zip(leaders::measure(host, &overtaken).await?));
        Ok(logs)
    }

    /// The topics without a folder that have had records, or may have.
    pub(super) async fn unsaved(&mut self, host: &dyn Host, image: &Image) -> Vec<String> {
        let topics =
            || image.topics().filter(|one| one.tiering.folder.is_none() && !is_internal(&one.name) && !one.is_mirror());
        self.filled.retain(|id| image.topic_by_id(*id).is_some());
        let parts = topics().filter(|one| !self.filled.contains(&one.id)).flat_map(Part::all_of).collect();
        let mut unknown = BTreeSet::new();
        for (part, found) in leaders::survey(host, parts).await {
            match found {
                Ok(extent) => self.filled.extend((extent.end > 0).then_some(part.topic.id)),
                Err(_) => _ = unknown.insert(part.topic.id),
            }
        }
        topics()
            .filter(|one| self.filled.contains(&one.id) || unknown.contains(&one.id))
            .map(|one| one.name.to_string())
            .collect()
    }
}

pub(super) fn has_undo(host: &dyn Host) -> bool {
    host.directory().image().membership().supports(Feature::Undo)
}

#[mutation(MeasureWithoutHold => false)]
fn holds(host: &dyn Host) -> bool {
    has_undo(host)
}
