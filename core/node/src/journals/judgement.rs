//! Compares the two journals with each other and with the logs, and decides what their damage costs.
//!
//! If `journal-ends` has no note, as in a directory of release 0.1.3, the start compares the journals with each other
//! and with the logs. A broker without peers always compares them, since an old journal may have been copied back
//! together with its note, and no peer would notice. A journal counts as stale in these cases:
//!
//! - The WAL, if the metadata have registered a start of the broker that the WAL lacks, or a log ends in a leader epoch
//!   that the WAL lacks.
//! - The metadata, if the WAL has the epochs of a log whose topic they neither list nor have deleted.
//! - The metadata of the only broker, if they lack the broker's last start, although the file `origin.json` says that
//!   it was registered; or the WAL is an old copy that was put back with its note, and the metadata know no later start
//!   than it.
//!
//! After a power loss, or after a run of an earlier release, the WAL's note may lag. The start then compares the WAL's
//! leader epochs with the logs of the partitions that have no other replica. Reading all logs would delay the start,
//! and for the other partitions the peers notice a loss.
//!
//! These losses go unnoticed, or need an operator:
//!
//! - A power loss can erase the last half minute of the WAL's note in `journal-ends`. If the WAL also loses votes of
//!   that time, only the broker's peers notice: its WAL heartbeat, a counter that it reports to them, has gone back.
//! - If a journal's note is missing or lags, the loss of its last records goes unnoticed if they hold only promises,
//!   votes or settings from the broker's last run.
//! - Without a note, logs without a topic count as a sign of stale metadata, even if they are leftovers and the
//!   metadata are current.
//! - A witness that has lost its metadata needs `broker.role` at its next start, or it registers as a data broker.
//! - A salvage needs space for the copies, and for a new journal if the spare file is lost.
//! - If the broker that founded the cluster has no cluster file and loses both journals, nothing tells it that other
//!   brokers exist. It refuses to start.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use bytes::Bytes;
use millrace_metadata::config::{BrokerConfig, Origin};
use millrace_metadata::{ApplyError, EntryError, Image, LocalState, Replay, ReplayError};
use millrace_metadata::{
    apply_remains, hold_deletions, recall_tiering, skip_epochs, skip_own_numbers, snapshot_records,
};
use millrace_mutation::mutation;
use millrace_storage::restored::{self, Evidence};
use millrace_storage::small_files::{noted_registration, noted_start_number};
use millrace_storage::wal::{SalvagedWal, TierState, WalError};
use millrace_storage::{
    DataDir, DiskError, JournalError, JournalOptions, JournalRemains, PartitionFacts, list_logs, metadata_remains,
};
use millrace_types::{BrokerId, Incarnation, Timestamp, TopicPartition, generation_of, restoration_of};
use thiserror::Error;

/// Why the journals cannot be judged or salvaged: the disk fails or is full, or a later release has written them.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SalvageError {
    /// The write-ahead log cannot be read or replaced.
    #[error("the write-ahead log: {0}")]
    Wal(#[from] WalError),
    /// The metadata journal cannot be read or replaced.
    #[error("the metadata journal: {0}")]
    Journal(#[from] JournalError),
    /// Intact records of the metadata journal cannot be replayed.
    #[error("the metadata journal: {0}")]
    Replay(#[from] ReplayError),
    /// The salvaged metadata cannot be encoded.
    #[error("the metadata journal: {0}")]
    Entry(#[from] EntryError),
    /// The salvaged metadata cannot be changed.
    #[error("the metadata journal: {0}")]
    Apply(#[from] ApplyError),
    /// Another file cannot be read or written.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// A journal that cannot be opened as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalDamage {
    /// Its file, relative to the data directory.
    pub file: PathBuf,
    /// A description of the damage.
    pub what: String,
    /// Whether all its records can still be read, so that the salvage loses nothing.
    pub is_lossless: bool,
}

impl fmt::Display for JournalDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.file.display(), self.what)
    }
}

/// The state of the two journals of a stopped broker.
#[derive(Debug)]
pub struct Judgement {
    wal: JournalRemains,
    metadata: JournalRemains,
    /// `None` if the notes of their ends have shown both journals to be intact.
    left: Option<Left>,
}

/// The state that the intact records give.
#[derive(Debug)]
struct Left {
    wal: SalvagedWal,
    /// The metadata after the salvage.
    image: Image,
    /// Whether `image` differs from the replay of the records before the first lost one.
    is_merged: bool,
    /// A sentence for each topic whose settings the salvage changes.
    changed: Vec<String>,
    logs: BTreeSet<TopicPartition>,
    has_others: bool,
    /// The id with which the metadata have registered this directory.
    me: Option<BrokerId>,
}

/// Reads both journals of `dir`, and changes nothing. It must run before either is opened.
///
/// `config` gives the defaults of topics. `lists_others` tells whether a cluster file lists other brokers, and matters
/// only if no metadata are left.
///
/// # Errors
/// [`SalvageError`].
pub fn judge(dir: &DataDir, config: &BrokerConfig, lists_others: bool) -> Result<Judgement, SalvageError> {
    let mut wal = dir.wal_remains().map_err(WalError::from)?;
    let mut metadata = metadata_remains(&**dir.disk(), dir.identity().directory_id)?;
    let salvaged = SalvagedWal::of(&wal)?;
    // A note can be put back together with its journal. Only peers would notice that by themselves.
    let has_no_peer = !lists_others && salvaged.peers().is_empty();
    let is_note_exact = !salvaged.may_note_lag(dir.was_clean(), dir.boot_id());
    let may_lag = has_no_peer || !is_note_exact;
    if !may_lag && [&wal, &metadata].iter().all(|journal| journal.fault.is_none() && journal.is_noted) {
        return Ok(Judgement { wal, metadata, left: None });
    }
    let mut replay = Replay::new(LocalState { config: config.clone(), ..LocalState::default() });
    metadata.records.iter().try_for_each(|record| replay.feed(record))?;
    let image = replay.restore()?.chosen();
    let logs = list_logs(&**dir.disk())?;
    let me = image.broker_on(dir.identity().directory_id).map(|own| own.id);
    let mut left = Left { wal: salvaged, image, is_merged: false, changed: Vec::new(), logs, has_others: false, me };
    if (may_lag || !wal.is_noted)
        && let Some(why) = left.against_wal(dir, &wal)
    {
        // One file has the notes of both journals, so the other note is as old.
        let is_put_back = wal.is_noted && wal.fault.is_none() && is_note_exact;
        if has_no_peer && is_put_back && left.registered(dir) <= left.wal.incarnation() {
            metadata.condemn("the journal is as old as the write-ahead log, which is stale");
        }
        wal.condemn(why);
    }
    // A start alone proves nothing: a broker also serves if its disk refuses the registration.
    if has_no_peer
        && left.has_unregistered_start(dir)
        && noted_registration(&**dir.disk()) == Some(left.wal.incarnation())
    {
        metadata.condemn("the journal lacks the registration of the last start");
    }
    if (!metadata.is_noted || (has_no_peer && left.has_unregistered_start(dir)))
        && let Some(why) = left.against_metadata(metadata.exists)
    {
        metadata.condemn(why);
    }
    // An interrupted salvage may have replaced the metadata already.
    let has_all_metadata = metadata.is_whole && dir.restored()? != Some(Evidence::DamagedJournal);
    left.has_others = left.finds_others(dir, has_all_metadata, lists_others);
    if !left.has_others {
        left.is_merged = apply_remains(&mut left.image, metadata.later.iter().map(|record| &**record)) > 0;
        if !metadata.is_whole {
            left.changed = hold_deletions(&mut left.image, |_| true)?;
            skip_own_numbers(&mut left.image, noted_start_number(&**dir.disk()));
            for log in left.wal.partitions() {
                let tier = left.wal.partition(log).map(|state| state.tier).unwrap_or_default();
                if recall_tiering(&mut left.image, log.topic, tier.known_folder(), tier.local_start > 0)?
                    && let Some(topic) = left.image.topic_by_id(log.topic)
                {
                    let name = &topic.name;
                    left.changed
                        .push(format!("Tiering is turned on again for `{name}`, since the store has its records."));
                }
            }
            left.is_merged |= left.image.epoch() > 0;
        }
    }
    Ok(Judgement { wal, metadata, left: Some(left) })
}

impl Left {
    /// The incarnation with which the metadata have registered this directory; 0 for none.
    fn registered(&self, dir: &DataDir) -> Incarnation {
        self.image.broker_on(dir.identity().directory_id).map_or(0, |own| own.incarnation)
    }

    /// Whether the write-ahead log has a later start than the metadata, and no salvage or restore explains that.
    fn has_unregistered_start(&self, dir: &DataDir) -> bool {
        let registered = self.registered(dir);
        let last = self.wal.incarnation();
        (1..last).contains(&registered) && restoration_of(registered) == restoration_of(last)
    }

    /// Looks in the other files for a sign that a write-ahead log is stale, if its note is missing or may lag. Releases
    /// up to 0.1.3 keep no notes.
    fn against_wal(&self, dir: &DataDir, wal: &JournalRemains) -> Option<&'static str> {
        if !wal.exists {
            return (!dir.is_fresh()).then_some("the journal is missing");
        }
        if (!wal.is_noted || self.wal.peers().is_empty()) && self.registered(dir) > self.wal.incarnation() {
            return Some("the metadata have registered a start that the journal lacks");
        }
        // Reading all logs would delay each start after a power loss. Peers notice a loss by the WAL heartbeats.
        let has_no_copy = |log: &&TopicPartition| self.facts(**log).is_some_and(|facts| facts.is_alone);
        for partition in self.logs.iter().filter(|log| !wal.is_noted || has_no_copy(log)) {
            // A log that comes from the store is filled before it gets a state.
            let may_be_seeded = self
                .image
                .topic_by_id(partition.topic)
                .is_none_or(|topic| topic.first_generation > 0 || (wal.is_noted && topic.tiering.folder.is_some()));
            let state = self.wal.partition(*partition);
            let (known, flushed) = state.map_or((0, 0), |state| (state.epoch, state.flushed.unwrap_or(0)));
            // No checksum covers the epoch of a batch. It is corrupt if it is flushed, or of another generation.
            let is_later = |epoch| epoch > known && generation_of(epoch) == generation_of(known);
            // A log that cannot be read goes offline by itself, and must not stop the start.
            let last_epoch = || dir.last_epoch(*partition, flushed).ok().flatten();
            if (known > 0 || !may_be_seeded) && last_epoch().is_some_and(is_later) {
                return Some("a log has records of a leader epoch that the journal lacks");
            }
        }
        None
    }

    /// Like [`Left::against_wal`], for the metadata journal.
    fn against_metadata(&self, exists: bool) -> Option<&'static str> {
        let has_run = self.wal.partitions().next().is_some() || !self.logs.is_empty() || !self.wal.peers().is_empty();
        // A deletion drops the state before the files, so a log without one may be the rest of a deleted topic.
        let is_live = |log: &TopicPartition| self.wal.partition(*log).is_some_and(|state| !state.epochs.is_empty());
        if !exists {
            return has_run.then_some("the journal is missing");
        }
        self.unknown().any(|log| is_live(&log)).then_some("there are logs of topics that the journal lacks")
    }

    fn unknown(&self) -> impl Iterator<Item = TopicPartition> {
        self.logs.iter().copied().filter(|log| !self.image.lists(*log) && !self.image.has_deleted(log.topic))
    }

    /// Whether other brokers have what this one has lost.
    fn finds_others(&self, dir: &DataDir, has_all_metadata: bool, lists_others: bool) -> bool {
        let image = &self.image;
        let identity = dir.identity();
        let registered = image.brokers().values().map(|broker| broker.directory);
        let mut named = registered.chain(image.acceptors().iter().map(|acceptor| acceptor.directory));
        let has_met = self.wal.peers().into_iter().any(|peer| !image.membership().has_removed_id(peer));
        let has_joined = identity.joined.as_ref().is_some_and(|joined| joined.founders.is_empty());
        named.any(|other| other != identity.directory_id)
            || (!has_all_metadata && has_met)
            || (image.epoch() == 0 && (lists_others || has_joined))
    }

    /// The incarnation above which a rebuilt write-ahead log goes on. The only broker derives its producer ids from it,
    /// so it skips the starts that are lost. The time makes two salvages of one state differ.
    fn last_possible_start(&self, dir: &DataDir, now: Timestamp) -> Incarnation {
        const SKIPPED_STARTS: u64 = 2_048;
        let skipped = SKIPPED_STARTS + now.unsigned_abs() % SKIPPED_STARTS;
        self.last_known_start(dir) + if self.has_others { 0 } else { skipped }
    }

    fn last_known_start(&self, dir: &DataDir) -> Incarnation {
        self.registered(dir).max(self.wal.incarnation()).max(noted_registration(&**dir.disk()).unwrap_or(0))
    }

    /// The facts by which a partition's state is rebuilt. If the metadata may lack that its topic is tiered, its first
    /// segment must not become its log start: the leader would follow that deletion (R21), also in the store. They may
    /// also lack that it is compacted, and its followers must miss no tombstone.
    fn assumed_facts(&self, partition: TopicPartition, has_all_metadata: bool) -> PartitionFacts {
        let noted = self.wal.partition(partition).map(|state| state.tier.tiered.folder).filter(|folder| *folder > 0);
        let known = self.facts(partition);
        let facts = known.unwrap_or(PartitionFacts {
            is_compacted: false,
            folder: noted,
            is_alone: !self.has_others,
            only_voter: None,
        });
        match (has_all_metadata && known.is_some(), self.has_others) {
            (true, _) => facts,
            (false, true) => PartitionFacts {
                folder: Some(TierState::UNKNOWN_FOLDER),
                is_compacted: true,
                only_voter: None,
                ..facts
            },
            (false, false) => PartitionFacts { folder: facts.folder.max(noted), ..facts },
        }
    }

    fn facts(&self, partition: TopicPartition) -> Option<PartitionFacts> {
        let topic = self.image.topic_by_id(partition.topic)?;
        let brokers: Vec<_> = topic.assignment(partition.partition)?.involved().collect();
        Some(PartitionFacts {
            is_compacted: topic.settings.compact,
            folder: topic.tiering.folder.as_ref().map(|folder| folder.id),
            is_alone: brokers.len() == 1,
            only_voter: self.me.filter(|me| brokers == [*me] && topic.settings.origin == Origin::Own),
        })
    }
}

impl Judgement {
    /// The journals that need [`Judgement::salvage`] before they can be opened; none if both are intact.
    #[must_use]
    pub fn damages(&self) -> Vec<JournalDamage> {
        let damage = |journal: &JournalRemains| {
            let file = journal.file.clone();
            let what = journal.fault.clone()?;
            Some(JournalDamage { file, what, is_lossless: journal.is_whole })
        };
        [&self.wal, &self.metadata].into_iter().filter_map(damage).collect()
    }

    /// Whether a salvage would give up something that no other broker has. A start refuses that.
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        !self.is_lossless() && !self.has_others()
    }

    const fn is_lossless(&self) -> bool {
        self.wal.is_whole && self.metadata.is_whole
    }

    fn has_others(&self) -> bool {
        self.left.as_ref().is_some_and(|left| left.has_others)
    }

    /// Describes what a salvage would lose, in sentences for an operator. There are none if other brokers have it all.
    #[must_use]
    pub fn losses(&self) -> Vec<String> {
        let Some(left) = &self.left else { return Vec::new() };
        let mut losses = Vec::new();
        let is_alone = |log: &TopicPartition| left.facts(*log).is_some_and(|facts| facts.is_alone);
        if !self.wal.is_whole && (!left.has_others || left.logs.iter().any(is_alone)) {
            losses.push(
                "The write-ahead log is rebuilt from the segments, which keep all their intact records. Records that \
                 were deleted last may return, and a missing first or last segment may go unnoticed. A partition \
                 without any file may begin at an earlier offset, or skip offsets if it is tiered."
                    .to_owned(),
            );
        }
        if !self.metadata.is_whole && !left.has_others {
            losses.push(format!(
                "The metadata keep {} topics, at epoch {}. The changes in the lost records are undone: topics, settings, \
                 users and ACLs.",
                left.image.topic_count(),
                left.image.epoch()
            ));
            losses.extend(left.changed.iter().cloned());
        }
        losses
    }

    /// Replaces the damaged journals of `dir` by what is left of them, and returns the copies of the originals in
    /// `set-aside/`. No segment is removed or truncated. After a loss, the next start counts as restored.
    ///
    /// # Errors
    /// The disk fails or is full. After that or after a crash, [`judge`] finds what is still to do.
    pub fn salvage(
        &self,
        dir: &DataDir,
        options: &JournalOptions,
        now: Timestamp,
    ) -> Result<Vec<PathBuf>, SalvageError> {
        let Some(left) = &self.left else { return Ok(Vec::new()) };
        let was_marked = dir.restored()?.is_some();
        if !self.is_lossless() {
            mark(dir, if left.has_others { Evidence::DamagedJournal } else { Evidence::Declared })?;
        }
        let mut copies = Vec::new();
        // The metadata go first, since a rebuilt write-ahead log would count as evidence against them.
        if self.metadata.fault.is_some() {
            let records = if left.is_merged {
                let mut image = left.image.clone();
                skip_epochs(&mut image, now, left.last_known_start(dir));
                snapshot_records(&image)?.into_iter().map(Bytes::from).collect()
            } else {
                self.metadata.records.clone()
            };
            copies.extend(dir.replace_journal(&self.metadata, &records, options)?);
        }
        if self.wal.fault.is_some() {
            let records = if self.wal.is_whole {
                self.wal.records.clone()
            } else {
                let facts = |partition| Some(left.assumed_facts(partition, self.metadata.is_whole && !was_marked));
                dir.rebuild_wal(&left.wal, left.last_possible_start(dir, now), &facts)?
            };
            copies.extend(dir.replace_journal(&self.wal, &records, options).map_err(WalError::from)?);
        }
        Ok(copies)
    }
}

/// Marks the directory as restored. That must be durable before a journal looks intact again.
#[mutation(SalvageAsIntact => Ok(()))]
fn mark(dir: &DataDir, evidence: Evidence) -> Result<(), DiskError> {
    restored::mark(&**dir.disk(), evidence)
}
