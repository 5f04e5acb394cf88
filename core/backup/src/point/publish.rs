//! Takes one restore point, and publishes it when all that it names is in the store (rule B20).

use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Duration;

use millrace_metadata::Image;
use millrace_mutation::mutation;
use millrace_tier::Anchor;
use millrace_tier::point::{Extent, ManifestRequest, PointAnswer, PointCall};
use millrace_types::{BrokerId, Offset, Timestamp, TopicPartition};

use super::leaders::{Part, call_all};
use super::measure::{ClusterSnapshot, measure};
use crate::backup_folder::{self, BackupFolder, taken_at};
use crate::error::{Error, Result};
use crate::format::{Backup, SavedEnd};
use crate::host::Host;

/// The limits of the pause that a point asks of transactions. It doubles after an attempt that has outlasted it.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(16)];

/// The limits of the time between two questions about the uploads.
const POLLS: [Duration; 2] = [Duration::from_millis(25), Duration::from_secs(2)];

/// The partitions of a point, by folder and number.
type PointPartitions = BTreeMap<String, BTreeMap<i32, SavedEnd>>;

/// One broker's knowledge between its attempts.
#[derive(Debug, Default)]
pub(super) struct PointWriter {
    /// The published points, by path.
    published: BTreeMap<String, PointPartitions>,
    /// The log start offsets at the last attempt.
    starts: BTreeMap<TopicPartition, Offset>,
    pause: Duration,
    /// Whether the last listing of the points has succeeded.
    pub(super) has_listed: bool,
}

impl PointWriter {
    /// Reads the points that others have published. Returns the time of the newest.
    pub(super) async fn refresh(&mut self, host: &dyn Host) -> Result<Option<Timestamp>> {
        self.has_listed = false;
        let paths = BackupFolder::Points.list_surely(host, &host.directory().image()).await?;
        // A listing that lags may lack the newest.
        self.published.retain(|path, _| paths.contains(path) || Some(path) > paths.last());
        for path in paths {
            if let Entry::Vacant(unknown) = self.published.entry(path) {
                let ends = backup_folder::read(host, unknown.key()).await?.unwrap_or_default().ends;
                unknown.insert(ends);
            }
        }
        self.has_listed = true;
        Ok(self.published.keys().next_back().and_then(|path| taken_at(path)))
    }

    /// Takes a point, and returns its metadata. `is_wanted` can end the wait for its uploads. The point lacks a store of
    /// keys or the schemas only if their tiering `is_refused`.
    pub(super) async fn take(
        &mut self,
        host: &dyn Host,
        is_refused: bool,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<std::sync::Arc<Image>> {
        let newest = self.refresh(host).await?;
        let (began, pause) = (host.now(), self.pause.clamp(PAUSES[0], PAUSES[1]));
        let measured = measure(host, pause).await;
        let taken = host.now().instant.since(began.instant);
        self.pause = if measured.is_ok() {
            2 * taken
        } else if taken > pause {
            2 * pause
        } else {
            pause
        };
        let measured = measured?;
        if let Some(name) = measured.untiered.as_ref().filter(|_| !is_refused) {
            return Err(Error::Interrupted(format!("{name} is new, and not tiered yet")));
        }
        let ends = self.anchor(host, &measured, is_wanted).await?;
        let ClusterSnapshot { image, groups, .. } = measured;
        let point = Backup { taken_at: began.wall, ends: ends.clone(), ..Backup::of(&image, groups) };
        // The clock of the broker before may have been ahead.
        let named_at = newest.map_or(began.wall, |newest| began.wall.max(newest + 1));
        self.published.insert(BackupFolder::Points.put(host, &image, point, named_at).await?, ends);
        let mut paths = self.published.keys().cloned().collect();
        // The point counts, even if the store deletes nothing. The next point tries again.
        let _undeleted = backup_folder::prune(host, &mut paths).await;
        self.published.retain(|path, _| paths.contains(path));
        Ok(image)
    }

    fn want(&self, taker: BrokerId, part: &Part, mut extent: Extent, offsets: &[Offset]) -> ManifestRequest {
        if !is_cut(part) {
            extent = Extent { end: extent.tiered, stable: Offset::MAX, last_epoch: None, ..extent };
        }
        let ends = self.published.values().filter_map(|ends| ends.get(part.folder())?.get(&part.number));
        ManifestRequest {
            extent,
            needed: first_unread(offsets, extent.end),
            published: ends.map(SavedEnd::name).collect(),
            taker,
        }
    }

    /// Waits until each partition has a manifest with its records.
    async fn anchor(
        &mut self,
        host: &dyn Host,
        measured: &ClusterSnapshot,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<PointPartitions> {
        let mut offsets = BTreeMap::<&str, BTreeMap<i32, Vec<Offset>>>::new();
        for (topic, number, offset, _) in measured.groups.values().flat_map(|group| &group.offsets) {
            offsets.entry(topic).or_default().entry(*number).or_default().push(*offset);
        }
        let offsets_in = |part: &Part| {
            offsets.get(&*part.topic.name).and_then(|all| all.get(&part.number)).map_or(&[][..], Vec::as_slice)
        };
        let taker =
            measured.image.local().broker.ok_or_else(|| Error::Interrupted("this broker has no id yet".into()))?;
        let wants =
            measured.logs.iter().map(|(part, extent)| (part, self.want(taker, part, *extent, offsets_in(part))));
        let mut open: Vec<_> = wants.filter(|(_, want)| want.extent.end > 0).collect();
        let (began, mut ends, mut deleted) = (host.now().instant, PointPartitions::new(), None);
        let before = std::mem::take(&mut self.starts);
        self.starts = open.iter().map(|(part, _)| (part.id(), before.get(&part.id()).copied().unwrap_or(0))).collect();
        while !open.is_empty() {
            let calls = open.iter().map(|(part, want)| (part.id(), PointCall::Anchor(Box::new(want.clone()))));
            let (answers, image, mut cause) = (call_all(host, calls).await, host.directory().image(), None);
            for ((part, want), answer) in std::mem::take(&mut open).into_iter().zip(answers) {
                let now = image.topic_by_id(part.topic.id).and_then(|topic| topic.tiering.folder.as_ref());
                let waits = match answer {
                    _ if now.is_none_or(|folder| folder.path != part.folder()) => {
                        return Err(part.interrupt("its folder is gone"));
                    }
                    Ok(PointAnswer::Anchored(anchor)) => {
                        let start = self.starts.insert(part.id(), anchor.log_start).unwrap_or(0);
                        let lost = start..anchor.log_start.min(want.extent.end);
                        deleted = deleted
                            .or_else(|| offsets_in(part).iter().any(|offset| lost.contains(offset)).then_some(part));
                        ends.entry(part.folder().to_owned())
                            .or_default()
                            .insert(part.number, saved(part, &want, anchor));
                        continue;
                    }
                    Ok(PointAnswer::Waiting(cause)) => cause,
                    Ok(_) => return Err(part.interrupt("its records have changed before their upload")),
                    Err(code) => format!("its leader does not answer ({code})"),
                };
                cause = cause.or_else(|| Some(part.explain(waits)));
                open.push((part, want));
            }
            if let Some(cause) = cause {
                if !is_wanted() {
                    return Err(Error::Interrupted(cause));
                }
                host.directory().store().note_points(|status| status.problem = Some(cause));
                host.sleep((host.now().instant.since(began) / 4).clamp(POLLS[0], POLLS[1])).await;
            }
        }
        // The group may have read these records after the point, and deleted them. The next attempt has its new offset.
        deleted.map_or(Ok(ends), |part| Err(part.interrupt("records that a group had yet to read were just deleted")))
    }
}

/// Whether the point has the partition up to its measured end. A mirror's transactions are the source's.
fn is_cut(part: &Part) -> bool {
    !part.topic.is_mirror() && part.topic.settings.tier.as_ref().is_some_and(|tier| tier.copies)
}

#[mutation(DeleteUnreadInput => Offset::MAX)]
fn first_unread(offsets: &[Offset], end: Offset) -> Offset {
    offsets.iter().copied().filter(|offset| *offset < end).min().unwrap_or(Offset::MAX)
}

fn saved(part: &Part, want: &ManifestRequest, anchor: Anchor) -> SavedEnd {
    let (end, undecided) = if is_cut(part) { (want.extent.end, Some(want.extent.stable)) } else { (anchor.end, None) };
    let needed = Some(want.needed).filter(|needed| *needed < end);
    SavedEnd { manifest: (anchor.name.epoch, anchor.name.counter), start: anchor.log_start, end, undecided, needed }
}
