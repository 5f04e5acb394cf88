//! Takes one restore point, and publishes it when all that it names is in the store (rule B20).
//!
//! The attempt fails if a log has lost the measured end, or if compaction has removed records from its copy in the
//! store because of newer ones beyond that end. The point would have neither value of such a key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_host::Host;
use millrace_metadata::config::REMOTE_SWEEP_INTERVAL_MS;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_mutation::mutation;
use millrace_tier::point::{Extent, ManifestRequest, OPEN_TRANSACTION, PointAnswer, PointCall, UPLOADING};
use millrace_tier::{Anchor, EMPTY_LOG};
use millrace_types::{BrokerId, Instant, Offset, Timestamp, TopicPartition};

use super::catalog::Catalog;
use super::leaders::{Part, call_all};
use super::measure::{ClusterSnapshot, measure};
use super::survey::{PARTITION_TIMEOUT, Survey, has_undo};
use crate::backup_folder::{self, BackupFolder, PointKind, taken_at};
use crate::error::{Error, Result};
use crate::format::{Backup, LeftOut, SavedEnd};
use crate::host::HostExt;
use crate::writer::interval;

/// The longest time in milliseconds between two searches for lost objects (rule B28).
const CHECK_INTERVAL: i64 = 3_600_000;
/// A point waits for an upload or an open transaction for its interval, but at least this long.
const MIN_WAIT: Duration = Duration::from_secs(30);
/// The limits of the pause that a point asks of transactions. It doubles after an attempt that has outlasted it.
const PAUSES: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(16)];

/// The limits of the time between two questions about the uploads.
const POLLS: [Duration; 2] = [Duration::from_millis(25), Duration::from_secs(2)];

/// The partitions of a point, by folder and number.
type PointPartitions = BTreeMap<String, BTreeMap<i32, SavedEnd>>;

/// One broker's knowledge between its attempts.
#[derive(Debug, Default)]
pub(super) struct PointWriter {
    pub(super) catalog: Catalog,
    survey: Survey,
    /// See [`ManifestRequest::check`].
    check: u64,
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
        self.catalog.refresh(host).await?;
        self.has_listed = true;
        Ok(self.catalog.newest().and_then(|path| taken_at(path)))
    }

    /// Takes a point, and returns its metadata. `is_wanted` can end the wait for its uploads. The point lacks a store of
    /// keys or the schemas only if their tiering `is_refused`.
    pub(super) async fn take(
        &mut self,
        host: &dyn Host,
        is_refused: bool,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<std::sync::Arc<Image>> {
        let order = host.directory().store().points();
        self.refresh(host).await?;
        let began = host.now();
        let pause = self.pause.clamp(PAUSES[0], PAUSES[1]);
        let measured = measure(host, &mut self.survey, pause).await;
        let taken = host.now().instant.since(began.instant);
        self.pause = if measured.is_ok() {
            2 * taken
        } else if taken > pause {
            2 * pause
        } else {
            pause
        };
        let measured = measured?;
        if let Some(name) = measured.untiered.as_ref().filter(|_| !is_refused && !measured.image.tiering().backs_up_all)
        {
            return Err(Error::Interrupted(format!("{name} is new, and not tiered yet")));
        }
        let period = measured.image.layers().get(REMOTE_SWEEP_INTERVAL_MS).min(CHECK_INTERVAL);
        let check = if order.wanted.is_some() { began.wall } else { began.wall - began.wall % period };
        self.check = self.check.max(check.unsigned_abs());
        let mut unsaved = self.survey.unsaved(host, &measured.image).await;
        let behind =
            measured.logs.iter().filter(|(part, extent)| !is_cut(part) && extent.tiered.max(extent.start) < extent.end);
        unsaved.extend(behind.map(|(part, _)| part.topic.name.to_string()).collect::<BTreeSet<_>>());
        let (ends, mut left_out) = self.anchor(host, &measured, is_wanted).await?;
        // A command goes on waiting for a partition that is only slow.
        let wanted = order.wanted.filter(|_| !left_out.iter().any(|one| is_usual(&one.cause)));
        left_out.extend(self.survey.sick.values().map(|(_, part, cause)| part.left_out(cause.clone())));
        left_out.extend(self.emptied(&measured).into_iter().filter(|_| has_undo(host)));
        let ClusterSnapshot { image, groups, .. } = measured;
        let is_pinned = has_undo(host);
        let unheld = self.survey.unheld.iter().cloned().collect();
        let point =
            Backup { taken_at: began.wall, ends, is_pinned, left_out, unsaved, unheld, ..Backup::of(&image, groups) };
        let name = order.orders.name.as_deref().filter(|name| !self.catalog.has_name(name));
        let kind = wanted.map_or(PointKind::Scheduled, |_| name.map_or(PointKind::Manual, PointKind::Named));
        self.publish(host, &image, point, kind).await?;
        host.directory().store().note_points(|status| {
            status.orders.name.take_if(|name| wanted.is_some() && Some(&*name) == order.orders.name.as_ref());
            status.wanted = status.wanted.filter(|since| Some(*since) != wanted || status.orders.name.is_some());
        });
        if host.is_executor() {
            // The point counts, even if the store deletes nothing. The next point tries again.
            let _undeleted = (self.catalog.prune(host).await, self.catalog.release_purges(host).await);
        }
        Ok(image)
    }

    /// Puts `point`, without that which may have lost its objects since it was measured.
    async fn publish(&mut self, host: &dyn Host, image: &Image, mut point: Backup, kind: PointKind<'_>) -> Result<()> {
        self.refresh(host).await?;
        if self.catalog.has_passed(&point) {
            return Err(Error::Interrupted("another broker has taken points meanwhile".to_owned()));
        }
        if let Some(path) = self.catalog.newest().filter(|_| !point.left_out.is_empty()) {
            carry_over(&mut point, backup_folder::read(host, path).await?.unwrap_or_default());
        }
        let latest = host.latest_image().await?;
        let is_kept = |name: &str, folder: &str| latest.topic(name).is_some_and(|topic| topic.tiering.has(folder));
        for topic in
            image.topics().filter(|one| one.tiering.folder.as_ref().is_some_and(|own| !is_kept(&one.name, &own.path)))
        {
            if latest.topic_by_id(topic.id).is_some() {
                return Err(Error::Interrupted(format!("the folder of {} is gone", topic.name)));
            }
            point.remove(&topic.name);
        }
        let newest = self.catalog.newest().map(String::as_str);
        let (path, size) = BackupFolder::Points.put(host, image, point.clone(), newest, kind).await?;
        let more =
            point.left_out.len().checked_sub(2).map_or_else(String::new, |rest| format!(" (and {} more)", rest + 1));
        let incomplete = point.left_out.first().map(|first| format!("{first}{more}"));
        host.directory().store().note_points(|status| status.incomplete = incomplete);
        self.catalog.add(path, size, point);
        Ok(())
    }

    /// The partitions that have lost their whole log. A point with them would let those with their records expire.
    fn emptied(&self, measured: &ClusterSnapshot) -> Vec<LeftOut> {
        let empty = measured.logs.iter().filter(|(part, extent)| extent.end == 0 && !part.topic.is_mirror());
        let lost = empty.filter(|(part, _)| self.catalog.has_records(part.folder(), part.number));
        lost.map(|(part, _)| part.left_out(EMPTY_LOG.to_owned())).collect()
    }

    fn want(&self, taker: BrokerId, part: &Part, mut extent: Extent) -> ManifestRequest {
        if !is_cut(part) {
            extent = Extent { end: extent.tiered, stable: Offset::MAX, last_epoch: None, ..extent };
        }
        let (published, floor) = self.catalog.manifests(part.folder(), part.number);
        ManifestRequest { extent, needed: first_pinned(), published, taker, floor, check: self.check }
    }

    /// Waits until each partition has a manifest with its records, or is left out.
    async fn anchor(
        &mut self,
        host: &dyn Host,
        measured: &ClusterSnapshot,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(PointPartitions, Vec<LeftOut>)> {
        let mut offsets = BTreeMap::<&str, BTreeMap<i32, Vec<Offset>>>::new();
        for (topic, number, offset, _) in measured.groups.values().flat_map(|group| &group.offsets) {
            offsets.entry(topic).or_default().entry(*number).or_default().push(*offset);
        }
        let offsets_in = |part: &Part| {
            offsets.get(&*part.topic.name).and_then(|all| all.get(&part.number)).map_or(&[][..], Vec::as_slice)
        };
        let taker =
            measured.image.local().broker.ok_or_else(|| Error::Interrupted("this broker has no id yet".into()))?;
        let wants = measured.logs.iter().map(|(part, extent)| (part, self.want(taker, part, *extent)));
        let mut open: Vec<_> = wants.filter(|(_, want)| want.extent.end > 0).collect();
        let began = host.now().instant;
        let mut ends = PointPartitions::new();
        let mut deleted = None;
        let before = std::mem::take(&mut self.starts);
        self.starts = open.iter().map(|(part, _)| (part.id(), before.get(&part.id()).copied().unwrap_or(0))).collect();
        let mut left_out = Vec::new();
        let mut failing = BTreeMap::<TopicPartition, Instant>::new();
        while !open.is_empty() {
            let calls = open.iter().map(|(part, want)| (part.id(), PointCall::Anchor(Box::new(want.clone()))));
            let answers = call_all(host, calls).await;
            let image = host.directory().image();
            let mut cause = None;
            for ((part, want), answer) in std::mem::take(&mut open).into_iter().zip(answers) {
                let now = image.topic_by_id(part.topic.id).and_then(|topic| topic.tiering.folder.as_ref());
                let waits = match answer {
                    _ if now.is_none_or(|folder| folder.path != part.folder()) => continue,
                    Ok(PointAnswer::Anchored(anchor)) => {
                        let start = self.starts.insert(part.id(), anchor.log_start).unwrap_or(0);
                        let lost = start..anchor.log_start.min(want.extent.end);
                        deleted = deleted
                            .or_else(|| offsets_in(part).iter().any(|offset| lost.contains(offset)).then_some(part));
                        ends.entry(part.folder().to_owned())
                            .or_default()
                            .insert(part.number, saved(part, &want, anchor, offsets_in(part)));
                        continue;
                    }
                    Ok(PointAnswer::Waiting(cause)) => cause,
                    Ok(_) => return Err(part.interrupt("its records have changed before their upload")),
                    Err(code) => format!("its leader does not answer ({code})"),
                };
                let now = host.now().instant;
                let until = if is_usual(&waits) {
                    began.after(MIN_WAIT.max(interval(&image)))
                } else {
                    failing.entry(part.id()).or_insert(now).after(PARTITION_TIMEOUT)
                };
                if until <= now && has_undo(host) {
                    left_out.push(part.left_out(waits));
                    continue;
                }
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
        deleted.map_or(Ok((ends, left_out)), |part| {
            Err(part.interrupt("records that a group had yet to read were just deleted"))
        })
    }
}

/// Whether the point has the partition up to its measured end. A mirror's transactions are the source's.
fn is_cut(part: &Part) -> bool {
    !part.topic.is_mirror() && part.topic.settings.tier.as_ref().is_some_and(|tier| tier.copies)
}

#[mutation(DeleteUnreadInput => Offset::MAX)]
fn first_pinned() -> Offset {
    0
}

fn is_usual(cause: &str) -> bool {
    [OPEN_TRANSACTION, UPLOADING].contains(&cause)
}

/// Gives the partitions that `point` leaves out their state in the `earlier` point.
fn carry_over(point: &mut Backup, earlier: Backup) {
    for one in &point.left_out {
        let folder = point.saved(&one.topic).map_or_else(String::new, |(_, folder)| folder.to_owned());
        if let Some(end) =
            earlier.ends.get(&folder).and_then(|ends| ends.get(&one.partition)).filter(|_| earlier.is_pinned)
        {
            point.ends.entry(folder).or_default().insert(one.partition, *end);
        }
    }
    if point.left_out.iter().any(|one| one.topic == CONSUMER_OFFSETS) {
        let folders: BTreeMap<_, _> = earlier.topics.into_iter().map(|topic| (topic.name, topic.folder)).collect();
        let is_same: BTreeMap<_, _> =
            point.topics.iter().map(|one| (&one.name, folders.get(&one.name) == Some(&one.folder))).collect();
        for (id, mut group) in earlier.groups {
            group.offsets.retain(|(name, ..)| is_same.get(name) == Some(&true));
            point.groups.entry(id).or_insert(group);
        }
    }
}

fn saved(part: &Part, want: &ManifestRequest, anchor: Anchor, offsets: &[Offset]) -> SavedEnd {
    let (end, undecided) = if is_cut(part) { (want.extent.end, Some(want.extent.stable)) } else { (anchor.end, None) };
    let needed = offsets.iter().copied().filter(|offset| *offset < end).min();
    SavedEnd { manifest: (anchor.name.epoch, anchor.name.counter), start: anchor.log_start, end, undecided, needed }
}
