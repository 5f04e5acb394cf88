//! Decides which records a round uploads, and which have expired (rules B3, B14, B17).
//!
//! The active segment is sealed after `remote.segment.ms`, even without further appends, so that the records of an idle
//! partition are uploaded too.
//!
//! As the partition's size for retention, the leader counts the bytes in the manifest, including batches that a
//! recovery has given up (B7), and the local segments above the manifest's end. For local retention, a segment's age
//! counts at the latest from the time when it was sealed, even if its records have later timestamps.
//!
//! Uploaded objects are not compacted, so the copy of a compacted topic outgrows the log. The leader uploads the whole
//! log again, and replaces all objects of the copy in one manifest, when the copy is twice as large as the log. It also
//! does so when the copy is a day old, and has keys that compaction has removed from the log.
//!
//! A copy that was uploaded from an already compacted log lacks old values because of later records. If the log loses
//! those later records, the copy cannot simply be truncated, since the old values would not return (K13). So the leader
//! replaces such a copy as a whole if it diverges from the log (B7), or dates from before a forced recovery. The old
//! copy's manifest remains the greatest until the leader can upload records, and its objects are then kept as
//! unexplained (B7). No replica may rely on the old copy, so the tiered offset is 0 from when the leader reads the old
//! manifest until it confirms the next one.

use millrace_mutation::mutation;
use millrace_storage::Log;
use millrace_types::Offset;

use super::event::UploadContext;
use super::line::CallSequence;
use super::pack::Pack;
use crate::manifest::{Entry, Manifest};

/// A round takes segments until it has this many objects.
const ROUND: u64 = 4;

/// How long the copy of a compacted log keeps the keys that the log has deleted for good.
const DAY_MS: i64 = 24 * 3_600_000;

/// Returns the job for the next objects, and whether they replace all earlier ones, which have `bytes` in all.
///
/// A round ends with a sealed segment, or at `wanted` if a restore point needs the records up to there.
pub(super) fn round(
    manifest: &Manifest,
    bytes: u64,
    wanted: Offset,
    context: &UploadContext<'_>,
) -> Option<(Pack, bool)> {
    let UploadContext { log, settings, now, .. } = context;
    let from = manifest.end().max(log.log_start());
    let sizes = log.config().tier_sizes;
    let compared = log.compaction_state().compared;
    if !settings.copies {
        return None;
    }
    let stable = stable_end(log);
    let to = [wanted, from].into_iter().filter(|end| *end <= stable).fold(log.segment_start(stable), Offset::max);
    if settings.keeps_all_local {
        // Appending compacted records would mix two passes in one copy, and a deleted key could return.
        let may_append = from >= compared;
        let least = from.max(compared);
        let is_due = !context.is_compacting && (!may_append || is_outgrown(manifest, bytes, context));
        if is_due && to >= least.max(log.log_start() + 1) {
            return Some((Pack::new(log.exports(log.log_start()..to).collect(), sizes, now.wall)?, true));
        }
        if !may_append {
            return None;
        }
    }
    if from >= to {
        return None;
    }
    let mut objects = 0;
    let exports = log.exports(from..to).take_while(|export| {
        let has_capacity = objects < ROUND;
        objects += export.size().div_ceil(sizes.object.into());
        has_capacity
    });
    Some((Pack::new(exports.collect(), sizes, now.wall)?, false))
}

/// Returns the job that uploads the records from `lost` on again, and whether they replace all objects. It is one round,
/// since replicas rely on the manifest's end (rule B28).
pub(super) fn repair(manifest: &Manifest, lost: Offset, context: &UploadContext<'_>) -> Option<(Pack, bool)> {
    let UploadContext { log, settings, now, .. } = context;
    let compared = log.compaction_state().compared;
    let from = if lost < compared { log.log_start() } else { lost.max(log.log_start()) };
    let to = manifest.end().max(compared);
    if !settings.copies || context.is_compacting || from < log.local_start() || to > stable_end(log) {
        return None;
    }
    Some((Pack::new(log.exports(from..to).collect(), log.config().tier_sizes, now.wall)?, from == log.log_start()))
}

/// A footer lists the aborted transactions, so their outcome must be final.
#[mutation(UploadUnstable => log.log_end())]
fn stable_end(log: &Log) -> Offset {
    log.final_end()
}

/// Whether the copy of a compacted log is twice the log, or has kept deleted keys for a day.
pub(super) fn is_outgrown(manifest: &Manifest, bytes: u64, context: &UploadContext<'_>) -> bool {
    let compacted = context.log.compaction_state();
    let keeps_deleted = manifest.purged < compacted.purged;
    (keeps_deleted && context.certain().saturating_sub(manifest.copied_at) >= DAY_MS)
        || (compacted.compared > 0 && bytes / 2 > context.log.size_bytes())
}

/// Returns the oldest objects that retention deletes, of one page at most.
pub(super) fn expired(manifest: &Manifest, context: &UploadContext<'_>, line: &mut CallSequence) -> Option<Vec<Entry>> {
    let config = context.log.config();
    if context.settings.keeps_all_local || (config.retention_ms < 0 && config.retention_bytes < 0) {
        return Some(Vec::new());
    }
    let oldest = manifest.pages.first().map_or_else(|| Some(manifest.entries.clone()), |page| line.page(page))?;
    let size = manifest.bytes().saturating_add(only_local(context.log, manifest.end()));
    let mut surplus = size.saturating_sub(u64::try_from(config.retention_bytes).unwrap_or(u64::MAX));
    let expired = oldest.into_iter().take_while(|entry| {
        let is_surplus = u64::from(entry.bytes) <= surplus;
        surplus = surplus.saturating_sub(entry.bytes.into());
        is_surplus || (0..context.certain().saturating_sub(entry.newest())).contains(&config.retention_ms)
    });
    Some(expired.collect())
}

#[mutation(CountTwice => log.size_bytes())]
fn only_local(log: &Log, tiered: Offset) -> u64 {
    log.bytes_from(tiered)
}
