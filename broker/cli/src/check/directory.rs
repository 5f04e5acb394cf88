//! Performs a dry run of broker startup on a data directory, including log recovery. Nothing is written to disk.

use std::collections::BTreeSet;
use std::path::Path;

use millrace_metadata::config::BrokerConfig;
use millrace_metadata::{Image, LocalState, Replay};
use millrace_replica::log_config;
use millrace_server::clock::Clock;
use millrace_storage::wal::{NewStart, Wal, WalError};
use millrace_storage::{
    DataDir, DiskError, JOURNAL_DIR, Journal, JournalOptions, LogConfig, METADATA_DIR, RecoveryInput, Severity,
    SharedJournalOptions, TOPICS_DIR, WAL_DIR, check_log, parse_partition_dir, partition_dir,
};
use millrace_types::TopicPartition;

use super::report::{REFUSES, Report};

/// Checks all files of `data_dir`, which must be opened with [`DataDir::inspect`].
pub(super) fn check(data_dir: &DataDir, config: &BrokerConfig, report: &mut Report) {
    if !data_dir.was_clean() && !data_dir.is_fresh() {
        let what = "the last process did not stop cleanly";
        report.add(Severity::Recovery, Path::new("clean"), what, "checks the records that may not have been flushed");
    }
    let examined = data_dir.examine_journal().inspect_err(|error| report.add_bad_journal(JOURNAL_DIR, error));
    let wal = write_ahead_log(data_dir, report);
    let image = metadata(data_dir, config, wal.as_ref(), report);
    // The logs cannot be judged without the records of the shared journal.
    let (Some(wal), Ok(())) = (wal, examined) else { return };
    shared_journal(data_dir, &wal, report);
    let partitions = match partitions(data_dir) {
        Ok(partitions) => partitions,
        Err(error) => return report.add(Severity::Corruption, Path::new(TOPICS_DIR), error.to_string(), REFUSES),
    };
    let in_wal: BTreeSet<_> = wal.partitions().map(|(partition, _)| partition).collect();
    for partition in partitions.union(&in_wal) {
        let topic = image.as_ref().and_then(|image| image.topic_by_id(partition.topic));
        match (&image, topic) {
            (Some(image), None) if !image.cluster_id().is_empty() => {
                let what = "the metadata does not know the topic: it was deleted";
                report.add(Severity::Recovery, &partition_dir(*partition), what, "forgets and removes the partition");
            }
            (Some(image), Some(topic)) => log(data_dir, &wal, *partition, &log_config(&topic.settings, image), report),
            _ => log(data_dir, &wal, *partition, &LogConfig::default(), report),
        }
    }
}

/// Opens the write-ahead log as broker startup would. On failure, adds the error to `report` and returns `None`.
fn write_ahead_log(data_dir: &DataDir, report: &mut Report) -> Option<Wal> {
    let directory = data_dir.identity().directory_id;
    let boot = NewStart { directory, boot_id: data_dir.boot_id().to_owned(), nonce: 0 };
    let options = JournalOptions { create: data_dir.is_fresh(), ..JournalOptions::default() };
    match Wal::open(data_dir.disk(), Path::new(WAL_DIR), options, boot) {
        Ok(wal) => {
            report.add_journal(WAL_DIR, "qstate", wal.report());
            Some(wal)
        }
        Err(WalError::Journal(error)) => {
            report.add_bad_journal(WAL_DIR, &error);
            None
        }
        Err(error) => {
            report.add(Severity::Corruption, Path::new(WAL_DIR), error.to_string(), REFUSES);
            None
        }
    }
}

/// Replays the shared journal as broker startup would, so that the logs are checked with its records.
fn shared_journal(data_dir: &DataDir, wal: &Wal, report: &mut Report) {
    let replayed = match data_dir.open_journal(SharedJournalOptions::default(), wal) {
        Ok((_, replayed)) => replayed,
        Err(error) => return report.add_bad_journal(JOURNAL_DIR, &error),
    };
    for (file, position) in replayed.corrupt {
        let what = format!("the record at byte {position} is corrupt");
        report.add(Severity::Corruption, &file, what, "replays its intact batches, and counts as restored");
    }
    for (file, position) in replayed.corrected {
        let what = format!("one bit of the record at byte {position} is corrupt");
        report.add(Severity::Recovery, &file, what, "corrects it, and replays the record");
    }
}

/// Replays the metadata journal as broker startup would. On failure, adds the error to `report` and returns `None`.
fn metadata(data_dir: &DataDir, config: &BrokerConfig, wal: Option<&Wal>, report: &mut Report) -> Option<Image> {
    let dir = Path::new(METADATA_DIR);
    let create = data_dir.is_fresh() || wal.is_some_and(|wal| wal.partitions().next().is_none());
    let options = JournalOptions { create, ..JournalOptions::default() };
    let disk = data_dir.disk();
    let opened = disk.create_dir(dir).map_err(Into::into).and_then(|()| Journal::open(disk, dir, "metadata", options));
    let (_, records, found) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            report.add_bad_journal(METADATA_DIR, &error);
            return None;
        }
    };
    report.add_journal(METADATA_DIR, "metadata", &found);
    let mut replay = Replay::new(LocalState { broker: None, config: config.clone(), ..LocalState::default() });
    let replayed = records.iter().try_for_each(|record| replay.feed(record)).and_then(|()| replay.finish());
    match replayed {
        Ok(image) => {
            let (journal, directory) = (image.cluster_id(), &data_dir.identity().cluster_id);
            if !journal.is_empty() && journal != directory {
                let what = format!("the metadata are of cluster {journal}, the directory is of cluster {directory}");
                report.add(Severity::Corruption, dir, what, REFUSES);
            }
            Some(image)
        }
        Err(error) => {
            report.add(Severity::Corruption, dir, error.to_string(), REFUSES);
            None
        }
    }
}

/// The partitions that have a directory.
fn partitions(data_dir: &DataDir) -> Result<BTreeSet<TopicPartition>, DiskError> {
    let entries = match data_dir.disk().list(Path::new(TOPICS_DIR)) {
        Err(error) if error.is_not_found() => Vec::new(),
        entries => entries?,
    };
    let dirs = entries.iter().filter(|entry| entry.is_dir);
    Ok(dirs.filter_map(|entry| parse_partition_dir(&entry.name)).collect())
}

fn log(data_dir: &DataDir, wal: &Wal, partition: TopicPartition, config: &LogConfig, report: &mut Report) {
    let clean = data_dir.was_clean() || wal.starts().same_boot();
    // A partition without an entry in the write-ahead log has no acknowledged records to lose. So treat the partition
    // as cleanly stopped, as broker startup does.
    let unknown = RecoveryInput { clean: true, ..RecoveryInput::default() };
    let known = wal.partition(partition).map_or(unknown, |state| RecoveryInput::from_state(state, clean));
    let dir = partition_dir(partition);
    match check_log(data_dir.disk(), &dir, partition, config, &known, Clock::start().now()) {
        Ok(found) => report.add_log(found),
        Err(error) => report.add(Severity::Corruption, &dir, error.to_string(), "leaves the partition offline"),
    }
}
