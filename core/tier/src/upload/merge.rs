//! Merges the last objects of a round with the small ones at the manifest's end (rule B24).
//!
//! - The merge goes back from the newest object. It includes an object that is at most twice as large as all later ones
//!   together, or at most a 256th of the result's size limit (32 KiB of 8 MiB). So a record is uploaded only a few
//!   times.
//! - The result is no larger than 8 MiB or a segment. Retention deletes whole objects, so the result also has at most
//!   an eighth of `retention.bytes`, and joins only objects whose newest records fall into the same eighth of
//!   `retention.ms`.
//! - An object that carries a producer snapshot is merged only if the newest object carries one too, since a restore
//!   needs the last snapshot.
//! - A broker holds at most 32 MiB in memory for merges. A round that finds no room uploads without merging.
//! - The daily sweep of unlisted objects deletes the originals once no point from before the merge is left.
//!
//! The small objects stay for as long as a restore point refers to them: up to 16 MiB for each point and partition.

use bytes::Bytes;
use millrace_storage::LogConfig;

use super::line::CallSequence;
use crate::join::{self, Joined, Object};
use crate::manifest::Entry;

/// The largest merged object.
const MERGED_BYTES: u32 = 8 << 20;
/// Retention deletes whole objects, so a merged one has at most this fraction of its limits.
const RETENTION_PARTS: i64 = 8;

/// The objects of a round, and the earlier ones that join its last.
#[derive(Debug)]
pub(super) struct Merge {
    /// The objects so far, in the order of their offsets.
    objects: Vec<Object>,
    /// The number of those that the round has packed, and of those that become one.
    packed: usize,
    merged: usize,
    /// The entries that are yet to be downloaded.
    wanted: Vec<Entry>,
}

/// Returns the last of `entries` that become one object. Each is at most twice as large as all later ones, so a record
/// is uploaded only a few times.
pub(super) fn tail<'a>(entries: &'a [Entry], config: &LogConfig) -> &'a [Entry] {
    let Some(last) = entries.last() else { return entries };
    let part = |limit: i64| if limit < 0 { i64::MAX } else { (limit / RETENTION_PARTS).max(1) };
    let limit = MERGED_BYTES.min(config.tier_sizes.object).min(u32::try_from(config.segment_bytes).unwrap_or(u32::MAX));
    let limit = i64::from(limit).min(part(config.retention_bytes));
    let period = |entry: &Entry| entry.newest() / part(config.retention_ms);
    let mut total = 0;
    let joining = entries.iter().rev().take_while(|entry| {
        let is_small = total == 0 || i64::from(entry.bytes) <= (2 * total).max(limit / 256);
        total += i64::from(entry.bytes);
        // A restored replica downloads all that follows the last producer snapshot.
        let keeps_snapshot = entry.snapshot_len == 0 || last.snapshot_len > 0;
        is_small && total <= limit && keeps_snapshot && period(entry) == period(last)
    });
    &entries[entries.len() - joining.count()..]
}

impl Merge {
    /// `tail` ends with the entry of the last of `objects`.
    pub(super) fn new(objects: Vec<Object>, tail: &[Entry]) -> Self {
        let wanted = tail[..tail.len().saturating_sub(objects.len())].to_vec();
        Self { packed: objects.len(), merged: tail.len(), objects, wanted }
    }

    /// Downloads the earlier objects, the newest first. The first one that fails ends that, since a merge can wait.
    pub(super) fn download(&mut self, line: &mut CallSequence) -> Option<()> {
        while let Some(&entry) = self.wanted.last() {
            let Some(bytes) = line.try_get(&line.partition_path.data(entry.name), None)?.ok() else { break };
            self.objects.insert(0, (entry, vec![bytes]));
            self.wanted.pop();
        }
        Some(())
    }

    /// Returns the objects to put. A corrupt object stays as it is, and so do those before it.
    pub(super) fn run(mut self, block_size: u32) -> Vec<Object> {
        let open = |(entry, parts): &Object| {
            let bytes = parts.concat();
            join::open(entry, &bytes).ok().map(|(footer, snapshot)| (*entry, bytes, footer, snapshot))
        };
        let sound: Vec<_> = self.objects.iter().rev().take(self.merged).map_while(open).collect();
        let mut objects = self.objects.split_off(self.objects.len() - self.packed);
        let mut joined = Joined::default();
        let mut last_snapshot = Bytes::new();
        objects.truncate(self.packed.saturating_sub(sound.len()));
        for (entry, bytes, footer, snapshot) in sound.into_iter().rev() {
            for block in &footer.blocks {
                joined.push(
                    (&entry, &footer),
                    block,
                    &bytes[block.position as usize..][..block.len as usize],
                    block_size,
                );
            }
            last_snapshot = snapshot;
        }
        objects.extend(joined.finish(last_snapshot));
        objects
    }
}
