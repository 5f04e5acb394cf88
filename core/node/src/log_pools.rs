//! Charges this broker's replicas, their bytes and their small segments to the owners of their topics.
//!
//! The host measures the logs periodically. While room is scarce, each batch is charged in between too, since a fast
//! producer could otherwise take the reserve of a small disk. The planner of the metadata refuses new replicas.
//! An owner without room for small segments gets larger ones. Each measurement also yields the [`DiskOutlook`].
//!
//! An owner without room on the disk can still read, delete, and write tombstones. Only a partition's leader refuses.
//! If one of several users owns the topic, the broker stays its leader, even if the owner has room on another
//! replica's broker.
//!
//! A topic that belongs to no user counts as a separate owner in the pool `disk`. In the pools `replicas` and
//! `segments`, all such topics together count as the one owner `Topic:*`.
//!
//! A full `replicas` pool does not stop reassignments, the automatic replacement of a lost broker's replicas, or the
//! creation of copies of topics that exist elsewhere or have existed. An administrator, a user with ALTER on the
//! cluster, is not bound by the seven eighths, and can create topics until the whole pool is used.
//!
//! The pool `segments` counts the rolled segments of a topic with `segment.bytes` below 16 MiB, `segment.index.bytes`
//! below 32 KiB, or `segment.ms`, `remote.segment.ms` or `max.compaction.lag.ms` below 10 minutes. An owner without
//! room in it has no record refused. But retention, compaction and uploads happen later, because they wait for the
//! roll.
//!
//! If no user or the only user owns a topic that lacks room on the disk, the broker reacts as it does to a full disk:
//! it hands the leadership to another replica, and tries to free space.

mod forecast;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::Directory;
use millrace_metadata::config::MAX_LOG_BYTES;
use millrace_metadata::{CommandResult, Image, ItemError, Topic};
use millrace_pools::{Charge, Full, Kind, Owner, Pool, Pools};
use millrace_protocol::RecordIter;
use millrace_replica::PartitionView;
use millrace_types::{Instant, TopicId};
use parking_lot::Mutex;

use self::forecast::Forecast;
use crate::apps;

/// The pause between measurements grows with their cost. It is longer while no limit is near and the metadata stay.
const PAUSE_PER_REPLICA: Duration = Duration::from_micros(50);
const IDLE_PAUSE: Duration = Duration::from_secs(5);
/// No owner writes so many bytes between two measurements. Each replica adds those of its pause.
const AMPLE: usize = 2 << 30;
const AMPLE_PER_REPLICA: usize = 256 << 10;
/// With less free space, the replicas refuse records themselves, and then hand over their leaderships.
const FULL: u64 = 1 << 20;
/// A shorter refusal is no outage, since the logs free what their retention allows within this time.
const LASTING: Duration = Duration::from_secs(3);
/// The disk is nearly full if less than one of so many parts can still be written.
const NEARLY_FULL_PARTS: u64 = 12;
/// So little room is too little, even if the logs have taken none of the disk.
const LITTLE_ROOM: u64 = 64 << 20;
/// The blocks of a sealed segment's index file and producer snapshot.
const SEGMENT_OVERHEAD: usize = 8 << 10;
/// The memory of one place in the pool of replicas includes so many sealed segments.
const SEGMENTS_PER_REPLICA: usize = 2;
/// The most bytes that are decompressed to recognize tombstones.
const MAX_UNPACKED: usize = 1 << 20;

/// The user of the pools of replicas, disk space and segments.
#[derive(Debug)]
pub struct LogPools {
    pools: Pools,
    /// Whether an owner may lack disk space before the next measurement. Otherwise a batch only reads this flag.
    is_scarce: AtomicBool,
    ledger: Mutex<Ledger>,
}

/// How far the disk is from refusing records, as of the last measurement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskOutlook {
    /// The size of the logs.
    pub records: u64,
    /// The bytes that can still be written before the largest owner is refused.
    pub room: u64,
    /// The time until then, if the room has been shrinking steadily.
    pub full_in: Option<Duration>,
    /// Whether the room is small, and `retention.bytes` does not keep the logs within it.
    pub is_nearly_full: bool,
    /// Whether the room is small, and retention would free much. It must then not wait for its next check.
    pub awaits_retention: bool,
    /// The topics that have been refused for a while, unless that only protects other users.
    pub refused: BTreeSet<TopicId>,
}

/// A topic whose owner has had no room for a batch.
#[derive(Debug)]
struct Refusal {
    owner: Owner,
    bytes: usize,
    /// The first measurement after it.
    since: Option<Instant>,
}

#[derive(Debug, Default)]
struct Ledger {
    /// The time, the metadata epoch and the free space of the last measurement.
    measured: Option<(Instant, u64, u64)>,
    /// The last batch that each topic had no room for, until it has. One of several users is left out.
    refused: BTreeMap<TopicId, Refusal>,
    /// The owners whose refusal is logged, until they have a good deal of room again.
    logged: BTreeSet<Owner>,
    /// The last result of [`Image::has_several_writers`], and its metadata epoch.
    writers: Option<(u64, bool)>,
    forecast: Forecast,
    outlook: DiskOutlook,
    has_small_segments: bool,
    charges: BTreeMap<(Kind, Owner), Charge>,
    /// The owners of the topics that were written since the last measurement.
    owners: BTreeMap<TopicId, Owner>,
}

#[derive(Debug, Default)]
struct Measurement {
    amounts: BTreeMap<(Kind, Owner), usize>,
    /// The size of all logs.
    bytes: u64,
    /// The part of `bytes` in logs with a `retention.bytes`.
    bounded: u64,
    /// The bytes by which those logs can still grow.
    growth: u64,
    /// The bytes by which those logs exceed it. The tasks of a replica can hold retention back without an end.
    surplus: u64,
    /// The replicas whose settings make their segments small.
    small: BTreeMap<Owner, Vec<Arc<PartitionView>>>,
}

impl LogPools {
    pub(crate) fn new(pools: &Pools, max_replicas: Option<usize>) -> Self {
        if let Some(size) = max_replicas {
            pools.get(Kind::Replicas).sized(size);
            pools.get(Kind::Segments).sized(size.saturating_mul(SEGMENTS_PER_REPLICA));
        }
        Self { pools: pools.clone(), is_scarce: AtomicBool::new(false), ledger: Mutex::default() }
    }

    /// Measures the logs if that is due. The host calls this whenever it has read the free space.
    pub fn refresh(&self, directory: &Directory, now: Instant) {
        let image = directory.image();
        let Some(free) = directory.space().free() else { return };
        if !self.is_due(directory.len(), image.epoch(), free, now) {
            return;
        }
        let measured = measure(directory, &image);
        let space = free.saturating_add(measured.bytes);
        let size = image.local().config.get(MAX_LOG_BYTES).map_or(space, |most| space.min(most.unsigned_abs()));
        let disk = self.pools.get(Kind::Disk).sized(usize::try_from(size).unwrap_or(usize::MAX));
        let mut ledger = self.ledger.lock();
        disk.set_shared(ledger.has_several_writers(&image) || measured.has_several_parties());
        ledger.measured = Some((now, image.epoch(), free));
        ledger.has_small_segments = !measured.small.is_empty();
        ledger.owners.clear();
        ledger.charges.retain(|key, _| measured.amounts.contains_key(key));
        for (key, amount) in &measured.amounts {
            self.charge_of(&mut ledger, key.clone()).set(*amount);
        }
        let room = disk.largest().map_or_else(|| disk.size(), |account| account.room());
        let shared = (disk.size() / 16 * 15).saturating_sub(disk.used());
        let is_scarce = room.min(shared) < AMPLE + AMPLE_PER_REPLICA * directory.len();
        self.is_scarce.store(free >= FULL && is_scarce, Relaxed);
        ledger.review_refusals(&disk, &image, now);
        // A disk that only `max.log.bytes` limits has no need to free space.
        directory.space().set_used_up(if size == space { ledger.refused.keys().copied().collect() } else { [].into() });
        let total = if size == space { directory.space().total().unwrap_or(size) } else { size };
        ledger.look_ahead(&measured, (room as u64).min(free), size, total, now);
        drop(ledger);
        for (owner, views) in measured.small {
            let is_short = self.pools.get(Kind::Segments).account(&owner).room() == 0;
            for view in views {
                view.log.set_short_of_segments(is_short);
            }
        }
    }

    /// The outlook of the disk; `None` before the first measurement.
    pub fn outlook(&self) -> Option<DiskOutlook> {
        let ledger = self.ledger.lock();
        ledger.measured.is_some().then(|| ledger.outlook.clone())
    }

    fn is_due(&self, replicas: usize, epoch: u64, free: u64, now: Instant) -> bool {
        let ledger = self.ledger.lock();
        let Some((last, known, was_free)) = ledger.measured else { return true };
        let pause = PAUSE_PER_REPLICA * u32::try_from(replicas).unwrap_or(u32::MAX);
        let is_ample = was_free >= FULL && free.abs_diff(was_free) < AMPLE as u64 / 4 && !self.is_scarce.load(Relaxed);
        let is_idle = is_ample && known == epoch && !ledger.has_small_segments;
        now >= last.after(if is_idle { pause + IDLE_PAUSE } else { pause })
    }

    fn charge_of<'a>(&self, ledger: &'a mut Ledger, key: (Kind, Owner)) -> &'a mut Charge {
        ledger.charges.entry(key).or_insert_with_key(|(kind, owner)| self.pools.get(*kind).account(owner).charge(0))
    }

    /// Charges a client's `batch`, or returns the reason for its refusal. Tombstones pass, since they make room.
    pub(crate) fn admit(&self, image: &Image, topic: &Topic, batch: &Bytes) -> Result<(), String> {
        if !self.is_scarce.load(Relaxed) || image.defaults().is_of_cluster(&topic.name) {
            return Ok(());
        }
        let Err(full) = self.charge(image, topic, batch.len()) else { return Ok(()) };
        if topic.settings.compact && has_only_tombstones(batch) {
            return Ok(());
        }
        if self.ledger.lock().logged.insert(full.owner.clone()) {
            tracing::warn!(
                topic = %topic.name, reason = %full,
                "records are refused for lack of disk space; lower the retention, delete topics or enlarge the disk"
            );
        }
        Err(format!("{full}: delete records or topics, or lower their retention"))
    }

    fn charge(&self, image: &Image, topic: &Topic, bytes: usize) -> Result<(), Full> {
        let mut ledger = self.ledger.lock();
        // A fast producer could fill a small pool between a new ACL and the next measurement.
        if ledger.has_several_writers(image) {
            self.pools.get(Kind::Disk).set_shared(true);
        }
        let owner = ledger.owners.entry(topic.id).or_insert_with(|| image.topic_owner(&topic.name)).clone();
        let grown = self.charge_of(&mut ledger, (Kind::Disk, owner)).grow(bytes);
        grown.inspect_err(|Full { owner, .. }| {
            if matches!(owner, Owner::Topic(_)) || !self.pools.get(Kind::Disk).is_shared() {
                let since = ledger.refused.get(&topic.id).and_then(|earlier| earlier.since);
                ledger.refused.insert(topic.id, Refusal { owner: owner.clone(), bytes, since });
            }
        })
    }

    /// The pool in which the owner of `topic` lacks the room for a usual write.
    pub(crate) fn refusing(&self, image: &Image, topic: &Topic) -> Option<Kind> {
        let is_short = |(kind, usual): &(Kind, usize)| {
            let pool = self.pools.get(*kind);
            let room = || pool.account(&image.topic_owner(&topic.name)).room();
            pool.used() > pool.size() / 2 && !topic.internal && room() < (pool.size() / 16).min(*usual)
        };
        let needs = [(Kind::Disk, 1 << 20), apps::need_of_usual_write(topic), (Kind::Producers, 1 << 10)];
        needs.into_iter().find(is_short).map(|(kind, _)| kind)
    }

    /// Counts the refusals of replicas in `result`, which another broker may have planned.
    pub(crate) fn count_refusals(&self, result: &CommandResult) {
        let errors: Vec<&ItemError> = match result {
            CommandResult::CreatedTopics(all) => all.iter().filter_map(|(_, one)| one.as_ref().err()).collect(),
            CommandResult::CreatedPartitions(all) => all.iter().filter_map(|(_, one)| one.as_ref().err()).collect(),
            _ => return,
        };
        for _ in errors.iter().filter(|error| error.is_lack_of_replica_room()) {
            let _counted = self.pools.get(Kind::Replicas).account(&Owner::Broker).refuse();
        }
    }
}

impl Ledger {
    fn has_several_writers(&mut self, image: &Image) -> bool {
        self.writers.take_if(|(epoch, _)| *epoch != image.epoch());
        self.writers.get_or_insert_with(|| (image.epoch(), image.has_several_writers())).1
    }

    /// Forgets the refusals that have ended, and dates the new ones.
    fn review_refusals(&mut self, disk: &Pool, image: &Image, now: Instant) {
        self.refused.retain(|topic, refusal| {
            refusal.since.get_or_insert(now);
            image.topic_by_id(*topic).is_some() && disk.account(&refusal.owner).room() < refusal.bytes
        });
        self.logged.retain(|owner| {
            let is_short = disk.account(owner).room() <= disk.size() / 64
                || self.refused.values().any(|refusal| refusal.owner == *owner);
            if !is_short {
                tracing::info!(%owner, "the pool `disk` has room for records again");
            }
            is_short
        });
    }

    /// Updates the outlook. The pool has `size` bytes of a disk of `total` bytes.
    fn look_ahead(&mut self, measured: &Measurement, room: u64, size: u64, total: u64, now: Instant) {
        let retention_fits = measured.growth < room;
        self.forecast.note(now, room, measured.bounded.saturating_sub(measured.surplus), retention_fits);
        let full_in = self.forecast.time_for(room);
        let is_bounded = measured.bounded > 0 && measured.bytes - measured.bounded <= size / 64;
        let is_level = is_bounded && retention_fits && full_in.is_none();
        // A broker that begins on a nearly full filesystem may still have all the room that it needs.
        let little = (total / NEARLY_FULL_PARTS).min((size / 2).max(LITTLE_ROOM));
        // One huge batch that does not fit is no outage.
        let is_spent = room <= (size / 64).max(FULL);
        let lasts = |refusal: &Refusal| is_spent && refusal.since.is_some_and(|since| now >= since.after(LASTING));
        self.outlook = DiskOutlook {
            records: measured.bytes,
            room,
            full_in,
            is_nearly_full: room < if is_level { little / 8 } else { little },
            awaits_retention: room < little && measured.surplus >= little,
            refused: self.refused.iter().filter(|(_, refusal)| lasts(refusal)).map(|(topic, _)| *topic).collect(),
        };
    }
}

impl Measurement {
    /// Whether several parties have records here. All topics without a user are the operator's.
    fn has_several_parties(&self) -> bool {
        let owners = self.amounts.keys().filter(|(kind, owner)| *kind == Kind::Disk && *owner != Owner::Broker);
        let mut parties = owners.map(|(_, owner)| matches!(owner, Owner::User(_)).then_some(owner));
        parties.next().is_some_and(|first| parties.any(|other| other != first))
    }
}

fn measure(directory: &Directory, image: &Image) -> Measurement {
    let mut all = Measurement::default();
    let views = directory.partitions_where(|_| true);
    for views in views.chunk_by(|one, next| one.partition.topic == next.partition.topic) {
        let Some(topic) = views.first().and_then(|view| image.topic_by_id(view.partition.topic)) else { continue };
        let sealed: usize = views.iter().map(|view| view.log.sealed_segments()).sum();
        let bytes = views.iter().map(|view| view.log.size_bytes() as usize).sum::<usize>() + sealed * SEGMENT_OVERHEAD;
        all.bytes += bytes as u64;
        if let (true, Ok(most)) = (topic.settings.delete, u64::try_from(topic.settings.retention_bytes)) {
            all.bounded += bytes as u64;
            for size in views.iter().map(|view| view.log.size_bytes()) {
                all.growth = all.growth.saturating_add(most.saturating_sub(size));
                all.surplus += size.saturating_sub(most);
            }
        }
        let mut add = |kind: Kind, owner: Owner, amount: usize| {
            if amount > 0 {
                *all.amounts.entry((kind, owner)).or_default() += amount;
            }
        };
        let owner = image.log_owner(&topic.name);
        if owner == Owner::Broker {
            add(Kind::Disk, owner, bytes);
            continue;
        }
        add(Kind::Disk, image.topic_owner(&topic.name), bytes);
        add(Kind::Replicas, owner.clone(), views.len());
        if topic.settings.has_small_segments(&image.defaults().topic) {
            add(Kind::Segments, owner.clone(), sealed);
            all.small.entry(owner).or_default().extend_from_slice(views);
        } else {
            for view in views {
                view.log.set_short_of_segments(false);
            }
        }
    }
    all
}

fn has_only_tombstones(batch: &Bytes) -> bool {
    RecordIter::with_limit(batch, MAX_UNPACKED)
        .is_ok_and(|mut records| records.all(|record| record.is_ok_and(|record| record.value.is_none())))
}
