//! Reports and repairs the write-ahead log, the metadata journal and the shared journal, and opens them as a start does.

use std::path::Path;

use bytes::Bytes;
use millrace_metadata::{Image, LocalState, Replay, ReplayError};
use millrace_node::journals::judge;
use millrace_server::clock::Clock;
use millrace_server::config::Config;
use millrace_server::random;
use millrace_storage::restored::{self, Evidence};
use millrace_storage::wal::{SalvagedWal, Wal};
use millrace_storage::{DataDir, JOURNAL_DIR, Journal, JournalError, JournalOptions, METADATA_DIR, Severity};
use millrace_storage::{SharedJournalOptions, WAL_DIR, metadata_remains, move_aside};

use super::Failure;
use super::report::{REFUSES, Report};

/// The open journals of a data directory.
pub(super) struct Opened {
    pub(super) wal: Wal,
    pub(super) metadata: Journal,
    pub(super) image: Image,
    /// Whether no other broker can supply what the directory lacks.
    pub(super) is_alone: bool,
    /// Whether a journal of the only broker has lost records.
    pub(super) has_lost: bool,
    /// Whether all writes of the last process can still be read.
    pub(super) is_clean: bool,
}

pub(super) fn open(config: &Config, data_dir: &DataDir, report: &mut Report) -> Result<Opened, Failure> {
    set_unusable_aside(config, data_dir, report)?;
    let rescued = data_dir.rescue_journal(&mut report.originals)?;
    let has_lost = salvage(config, data_dir, report)?;
    set_foreign_aside(data_dir, report)?;
    let (metadata, records, found) = data_dir.open_metadata(JournalOptions::default())?;
    report.add_journal(METADATA_DIR, "metadata", &found);
    let image = replay(config, &records)?;
    let evidence = data_dir.restored()?;
    let is_alone = is_alone(config, data_dir, &image)?;
    for fault in rescued {
        report.add_bad_journal(JOURNAL_DIR, &fault, if is_alone { REFUSES } else { "replays its intact batches" });
        report.repair(Path::new(JOURNAL_DIR), "replays the intact batches of the file, and sets it aside");
    }
    let options = JournalOptions { create: data_dir.is_fresh(), ..JournalOptions::default() };
    let open_wal = if is_alone { DataDir::open_wal_alone } else { DataDir::open_wal };
    let wal = open_wal(data_dir, options, random::seed(), Clock::start().now().wall)?;
    report.add_journal(WAL_DIR, "qstate", wal.report());
    if let Some(evidence) = evidence.filter(|_| !is_alone) {
        // The start has yet to recover the replicated logs as those of a restored directory.
        restored::mark(&**data_dir.disk(), evidence)?;
    }
    shared_journal(data_dir, &wal, report)?;
    let is_clean = data_dir.was_clean() || (wal.starts().same_boot() && evidence.is_none());
    Ok(Opened { wal, metadata, image, is_alone, has_lost, is_clean })
}

fn replay(config: &Config, records: &[Bytes]) -> Result<Image, ReplayError> {
    let mut replay = Replay::new(LocalState { broker: None, config: config.broker.clone(), ..LocalState::default() });
    records.iter().try_for_each(|record| replay.feed(record))?;
    Ok(replay.restore()?.chosen())
}

fn lists_others(config: &Config) -> bool {
    config.members.as_ref().is_some_and(|members| members.brokers.len() > 1)
}

fn is_alone(config: &Config, data_dir: &DataDir, image: &Image) -> Result<bool, Failure> {
    let identity = data_dir.identity();
    let registered = image.brokers().values().map(|broker| broker.directory);
    let mut named = registered.chain(image.acceptors().iter().map(|acceptor| acceptor.directory));
    let peers = SalvagedWal::of(&data_dir.wal_remains()?)?.peers();
    let has_others = named.any(|other| other != identity.directory_id)
        || peers.into_iter().any(|peer| !image.membership().has_removed_id(peer))
        || (image.epoch() == 0 && (lists_others(config) || identity.joined.is_some()))
        || matches!(data_dir.restored()?, Some(Evidence::DamagedJournal | Evidence::Refused(_)));
    Ok(!has_others)
}

/// Sets a journal aside whose intact records do not fit the directory or each other. It then counts as lost.
fn set_unusable_aside(config: &Config, data_dir: &DataDir, report: &mut Report) -> Result<(), Failure> {
    let disk = &**data_dir.disk();
    let identity = data_dir.identity();
    let mut unusable = Vec::new();
    let owner = Wal::inspect(disk, Path::new(WAL_DIR)).ok().and_then(|wal| Some(wal.starts.last()?.directory));
    if let Some(owner) = owner.filter(|owner| *owner != identity.directory_id) {
        unusable.push((WAL_DIR, "foreign", format!("the write-ahead log belongs to directory {owner}")));
    }
    match replay(config, &metadata_remains(disk, identity.directory_id)?.records) {
        Ok(image) if image.cluster_id().is_empty() || image.cluster_id() == identity.cluster_id => {}
        Ok(image) => {
            let journal = image.cluster_id();
            let directory = &identity.cluster_id;
            let what = format!("the metadata are of cluster {journal}, the directory is of cluster {directory}");
            unusable.push((METADATA_DIR, "foreign", what));
        }
        Err(error @ (ReplayError::Entry { .. } | ReplayError::Format { .. })) => return Err(error.into()),
        Err(error) => unusable.push((METADATA_DIR, METADATA_DIR, error.to_string())),
    }
    for (dir, folder, what) in unusable {
        let dir = Path::new(dir);
        report.add(Severity::Corruption, dir, what, REFUSES);
        report.repair(dir, "sets its files aside");
        // The spare file goes first, since it would stand in for a missing journal.
        for entry in disk.list(dir)?.iter().rev().filter(|entry| !entry.is_dir) {
            report.originals.extend(move_aside(disk, &dir.join(&entry.name), folder)?);
        }
    }
    Ok(())
}

/// Salvages the write-ahead log and the metadata. Returns whether that gives up something which no other broker has.
fn salvage(config: &Config, data_dir: &DataDir, report: &mut Report) -> Result<bool, Failure> {
    let judgement = judge(data_dir, &config.broker, lists_others(config))?;
    for damage in judgement.damages() {
        let step = if damage.is_lossless { "corrects it, which loses nothing" } else { "salvages its intact records" };
        report.repair(&damage.file, step);
        report.add(
            Severity::Corruption,
            &damage.file,
            damage.what,
            if judgement.needs_operator() { REFUSES } else { step },
        );
    }
    judgement.losses().into_iter().for_each(|loss| report.lose(loss));
    report.originals.extend(judgement.salvage(data_dir, &JournalOptions::default(), Clock::start().now().wall)?);
    Ok(judgement.needs_operator())
}

/// Sets the files of the shared journal aside that no start of this directory has written.
fn set_foreign_aside(data_dir: &DataDir, report: &mut Report) -> Result<(), Failure> {
    loop {
        let Err(error) = data_dir.examine_journal() else { return Ok(()) };
        let JournalError::Foreign { path } = &error else { return Err(error.into()) };
        report.add_bad_journal(JOURNAL_DIR, &error, REFUSES);
        report.repair(path, "sets it aside");
        report.lose(format!("The records in {} are of a later state of the directory.", path.display()));
        if data_dir.restored()?.is_none() {
            restored::mark(&**data_dir.disk(), Evidence::Declared)?;
        }
        report.originals.extend(move_aside(&**data_dir.disk(), path, JOURNAL_DIR)?);
    }
}

/// Replays the shared journal, so that the logs are checked with its records.
fn shared_journal(data_dir: &DataDir, wal: &Wal, report: &mut Report) -> Result<(), Failure> {
    let (journal, replayed) = data_dir.open_journal(SharedJournalOptions::default(), wal)?;
    for (file, position) in replayed.corrupt {
        let what = format!("the record at byte {position} is corrupt");
        report.add(Severity::Corruption, &file, what, "replays its intact batches, and counts as restored");
        report.repair(&file, "replays its intact batches");
    }
    for (file, position) in replayed.corrected {
        let what = format!("one bit of the record at byte {position} is corrupt");
        report.add(Severity::Recovery, &file, what, "corrects it, and replays the record");
        report.repair(&file, "corrects it, and replays the record");
    }
    Ok(journal.close()?)
}
