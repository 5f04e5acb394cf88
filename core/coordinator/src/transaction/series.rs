//! Ids of the form `JOB-SUBTASK-NUMBER`, of which Flink takes a new one for each checkpoint, and their folds.

use std::sync::Arc;

use millrace_types::TransactionOutcome::Commit;
use millrace_types::{Producer, ProducerId};

use super::state::TransactionState::{Complete, Empty};
use super::stored::TransactionMetadata;

/// The longest id of a series, in bytes.
const MAX_ID_BYTES: usize = 512;

/// The most ranges of producer ids in a fold.
const MAX_RANGES: usize = 32;

/// The producer ids of one start of a broker differ only in so many bits, and rise.
const COUNTER_BITS: u32 = 24;

/// An id of a series.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Numbered {
    /// `JOB-SUBTASK`.
    pub(super) series: Arc<str>,
    pub(super) number: i64,
}

impl Numbered {
    pub(super) fn of(id: &str) -> Option<Self> {
        series_of(id).map(|(series, number)| Self { series: series.into(), number })
    }

    /// The id with `number` in the same series.
    pub(super) fn name(&self, number: i64) -> Arc<str> {
        format!("{}-{number}", self.series).into()
    }
}

/// Divides an id of the form `JOB-SUBTASK-NUMBER` before its last number.
#[must_use]
pub fn series_of(id: &str) -> Option<(&str, i64)> {
    job_of(id).and_then(|_| split(id))
}

/// Returns `JOB-` if the id belongs to a series.
pub(super) fn job_of(id: &str) -> Option<&str> {
    let (job, _) = split(split(id)?.0)?;
    if id.len() > MAX_ID_BYTES {
        return None;
    }
    id.get(..=job.len())
}

/// A number has only one spelling, so that two ids never have the same one.
fn split(name: &str) -> Option<(&str, i64)> {
    let (rest, digits) =
        name.rsplit_once('-').filter(|(_, digits)| *digits == "0" || !digits.starts_with(['0', '+']))?;
    Some((rest, digits.parse().ok()?))
}

/// Lets the state of an id stand for the shard's earlier ids of its series too.
///
/// Invariant: each of these ids was initialized and has no entry. It has this state or is empty, and its last
/// transaction had or will have the same epoch. Only their producer ids differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fold {
    /// The lowest number.
    pub(super) first: i64,
    /// Whether some of the ids may be empty.
    pub(super) has_empty: bool,
    /// Inclusive ranges that have all the producer ids.
    pub(super) producers: Vec<(ProducerId, ProducerId)>,
}

impl TransactionMetadata {
    /// The epoch of the committed or the first transaction; `None` if this state cannot be folded.
    fn folding_epoch(&self) -> Option<i16> {
        match (self.state, self.previous) {
            (Empty | Complete(Commit), None) => Some(self.producer.epoch),
            (Complete(Commit), Some(previous)) if previous.id == self.producer.id => Some(previous.epoch),
            _ => None,
        }
    }

    /// The fold of the id with `number`, or one of that id alone.
    pub(super) fn as_fold(&self, number: i64) -> Fold {
        let id = self.producer.id;
        let has_empty = self.state == Empty;
        self.fold.as_deref().cloned().unwrap_or_else(|| Fold { first: number, has_empty, producers: vec![(id, id)] })
    }

    /// Returns one state for this id, which has `number`, and the `next` one, if they are alike.
    pub(super) fn folded_with(&self, number: i64, next: &Self) -> Option<Self> {
        let (model, other) = if self.state == Empty { (next, self) } else { (self, next) };
        let are_alike = self.folding_epoch()? == next.folding_epoch()?
            && self.timeout_ms == next.timeout_ms
            && self.cluster == next.cluster
            && self.read.or(next.read).is_none()
            && (other.state == Empty || other.producer.epoch == model.producer.epoch);
        let (mut fold, more) = are_alike.then(|| (self.as_fold(number), next.as_fold(number)))?;
        fold.has_empty |= more.has_empty;
        for (low, high) in more.producers {
            match fold.producers.iter_mut().find(|range| range.0 >> COUNTER_BITS == low >> COUNTER_BITS) {
                Some(range) => *range = (range.0.min(low), range.1.max(high)),
                None => fold.producers.push((low, high)),
            }
        }
        fold.producers.shrink_to_fit();
        let fits = fold.producers.len() <= MAX_RANGES;
        let updated = self.updated.max(next.updated);
        fits.then(|| Self { fold: Some(Box::new(fold)), is_unproven: true, updated, ..model.clone() })
    }

    /// Returns the state of one id of this fold, for a request of `client`.
    pub(super) fn unfolded(&self, fold: &Fold, client: Option<Producer>, is_commit: bool) -> Self {
        let model = Self { fold: None, ..self.clone() };
        let is_known = |client: &Producer| fold.producers.iter().any(|(low, high)| (*low..=*high).contains(&client.id));
        let Some(client) = client.filter(is_known) else { return model };
        // An empty id has no records, so its commit may succeed like a repeated one.
        if fold.has_empty && !is_commit && self.folding_epoch() == Some(client.epoch) {
            return Self { producer: client, previous: None, state: Empty, ..model };
        }
        let own = |producer: Producer| Producer { id: client.id, ..producer };
        Self { producer: own(self.producer), previous: self.previous.map(own), ..model }
    }
}
