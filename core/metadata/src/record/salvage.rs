//! Goes on behind a lost record of the journal, for a broker that has nobody to fetch that record from.
//!
//! A cluster's only broker cannot catch up from others, and does this instead:
//!
//! - It also applies the intact entries after the lost one, except those that contradict its state.
//! - It turns retention and compaction off in the users' topics, since a lost entry may have changed their settings.
//! - It raises its metadata epoch to a number that it derives from the time. Contents of the remote store are ordered
//!   by that epoch, so new ones must lie above the epochs of the lost entries.
//! - It avoids the start numbers that it may have used, since producer ids contain them and must not repeat. It
//!   continues after the last start that the WAL or `origin.json` records. If the WAL is rebuilt too, it skips at least
//!   2,048 further numbers for the starts that may be lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::shell::fill;
use millrace_types::{Incarnation, START_BITS, Timestamp, TopicId};

use super::Record;
use crate::apply::{ApplyError, apply, apply_change, apply_encoded};
use crate::config::{MAX_COMPACTION_LAG_MS, MIN_COMPACTION_LAG_MS, RETENTION_BYTES, RETENTION_MS};
use crate::entry::{Change, Entry};
use crate::force::{GENERATION_EPOCHS, SKIPPED_NUMBERS};
use crate::image::Image;
use crate::membership::Feature;
use crate::name::apps::STATE_TOPICS;
use crate::name::is_internal;
use crate::topic::Topic;

/// A century. Compaction has no value for "never".
const HELD_LAG_MS: i64 = 100 * 365 * 24 * 3_600_000;

/// Turns retention and compaction off in the topics that `is_meant` selects, since a lost record may have changed their
/// settings. Returns a sentence with the former values for each topic that has changed.
///
/// # Errors
/// An entry cannot be encoded.
pub fn hold_deletions(image: &mut Image, is_meant: impl Fn(TopicId) -> bool) -> Result<Vec<String>, ApplyError> {
    let topics: Vec<_> = image.topics().filter(|topic| is_meant(topic.id)).filter_map(|topic| held(topic)).collect();
    let hold = |(change, sentence)| apply(image, &Entry::new(vec![change])).map(|()| sentence);
    topics.into_iter().map(hold).collect()
}

fn held(topic: &Topic) -> Option<(Change, String)> {
    let settings = &topic.settings;
    let compacts = settings.compact && topic.needs_history();
    let mut values = vec![
        (settings.delete && settings.retention_ms >= 0, RETENTION_MS.name, settings.retention_ms, -1),
        (settings.delete && settings.retention_bytes >= 0, RETENTION_BYTES.name, settings.retention_bytes, -1),
        (compacts, MIN_COMPACTION_LAG_MS.name, settings.min_compaction_lag_ms, HELD_LAG_MS),
        (compacts, MAX_COMPACTION_LAG_MS.name, settings.max_compaction_lag_ms, i64::MAX),
    ];
    values.retain(|(deletes, _, former, held)| *deletes && former != held);
    if values.is_empty() || is_internal(&topic.name) || STATE_TOPICS.contains(&&*topic.name) {
        return None;
    }
    let mut overrides: BTreeMap<String, String> = topic.overrides.clone();
    overrides.extend(values.iter().map(|(_, key, _, held)| ((*key).to_owned(), held.to_string())));
    let former: Vec<String> = values.iter().map(|(_, key, former, _)| format!("{key}={former}")).collect();
    let sentence = format!(
        "{} keeps all its records. `millrace topic alter TOPIC --set {}` returns to its last known settings.",
        topic.name,
        former.join(" --set ")
    );
    let sentence = fill(&sentence, &[("TOPIC", &topic.name)]);
    Some((Change::SetTopicConfig { id: topic.id, overrides }, sentence))
}

/// Skips the ids of applications, and the numbers from which brokers derive producer ids, as far as lost entries may
/// have given them out.
#[mutation(ForceRepeatsNumbers)]
pub(crate) fn skip_numbers(image: &mut Image) {
    crate::apply::apps::note_lost_entries(image);
    for start in Arc::make_mut(&mut image.starts).values_mut() {
        *start += SKIPPED_NUMBERS;
    }
    // Release 0.1.0 reserves no ranges, and cannot read their count.
    if image.membership().supports(Feature::DynamicMembership) {
        Arc::make_mut(&mut image.membership).producer_id_ranges += SKIPPED_NUMBERS;
    }
}

/// Skips those numbers for the only broker, whose last start is `noted` to have had this number.
///
/// A fixed skip would repeat itself after a second loss. So the number of the start goes on from the note or the
/// incarnation, and the skip of the reserved ranges grows with the lost starts.
pub fn skip_own_numbers(image: &mut Image, noted: u64) {
    /// One start would have to give out 134 million ids to exceed this.
    const RANGES_PER_START: u64 = 8;
    let Some(own) = image.brokers().values().next() else { return };
    let id = own.id;
    let start = image.start_of(own.id).unwrap_or(0);
    let is_told = noted > start || start <= (own.incarnation % (1 << START_BITS)).max(1);
    skip_numbers(image);
    if is_told {
        Arc::make_mut(&mut image.starts).insert(id, start.max(noted));
    }
    if image.membership().supports(Feature::DynamicMembership) {
        Arc::make_mut(&mut image.membership).producer_id_ranges += noted.saturating_sub(start) * RANGES_PER_START;
    }
}

/// Raises the epoch above those of the lost entries, since contents of the remote store are ordered by it. The time and
/// the broker's `incarnation` keep that order even if the last leap is lost too.
pub fn skip_epochs(image: &mut Image, now: Timestamp, incarnation: Incarnation) {
    const YEAR_2026: Timestamp = 1_767_225_600_000;
    /// This leaves a tenth of the generation's epochs.
    const MAX_LEAP: u64 = GENERATION_EPOCHS / 10 * 9;
    let seconds = u64::try_from((now - YEAR_2026) / 1_000).unwrap_or(0);
    let leap = (seconds + incarnation % (1 << START_BITS) * 64).min(MAX_LEAP);
    image.epoch = image.epoch.max(image.generation() * GENERATION_EPOCHS + leap);
}

/// Applies those entries among `records` that follow `image` and still fit to it. Returns how many did.
///
/// The result is a state that the cluster never had, with another hash. So only its only broker may go on from it.
pub fn apply_remains<'a>(image: &mut Image, records: impl IntoIterator<Item = &'a [u8]>) -> usize {
    let mut applied = 0;
    for record in records {
        let Ok(Record::Entry(body)) = serde_json::from_slice(record) else { continue };
        let mut after = image.clone();
        let follows = image.epoch > 0 && body.epoch > image.epoch;
        let encoded = body.changes.get().as_bytes();
        if follows
            && free_names(&mut after, encoded)
            && apply_encoded(&mut after, encoded).is_ok()
            && after.check().is_ok()
        {
            // Folders in the store and the state of share groups name epochs, so none may be used again.
            after.epoch = body.epoch;
            *image = after;
            applied += 1;
        }
    }
    applied
}

/// Deletes the topics whose names the `encoded` entry gives to new ones, which proves that a lost entry has deleted them.
/// Returns `false` if the entry cannot be read.
fn free_names(image: &mut Image, encoded: &[u8]) -> bool {
    let Ok(entry) = Entry::decode(encoded) else { return false };
    let replaced = |change: &Change| match change {
        Change::CreateTopic(new) => image.topic(&new.name).map(|old| old.id).filter(|old| *old != new.id),
        _ => None,
    };
    let mut ids: Vec<_> = entry.changes.iter().filter_map(replaced).collect();
    ids.retain(|old| !entry.changes.iter().any(|change| matches!(change, Change::DeleteTopic { id } if id == old)));
    ids.into_iter().all(|id| apply_change(image, &Change::DeleteTopic { id }).is_ok())
}
