//! `millrace remote check`: tests a store, and compares its objects with the manifests and the backups.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::Args;
use indicatif::HumanBytes;
use millrace_backup::restore::{RESTORES, newest_backup};
use millrace_backup::{Backup, BackupFolder, taken_at};
use millrace_metadata::tiering::{is_cluster_folder, topic_of_folder};
use millrace_stores::contract;
use millrace_tier::restore::{Archive, Discrepancy, RestoreError};
use millrace_tier::{ListedObject, PartitionPath, Request, Response};
use serde::Serialize;
use serde_json::json;

use super::store::StoreFlags;
use super::work::{bar, each};
use crate::connect::print;
use crate::error::CliError;
use crate::exit_code::EXIT_REFUSED;

/// The most errors, and the most warnings, that are listed. All are counted.
const MAX_LISTED: usize = 1_000;

/// Flags of `millrace remote check`.
#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// The store, as `remote.store.url`.
    url: String,
    /// Also download all objects, and verify their checksums.
    #[arg(long)]
    checksums: bool,
    /// Write nothing: leave out the probes of the store's behaviour.
    #[arg(long)]
    no_probes: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreFlags,
}

#[derive(Default, Serialize)]
pub(super) struct Report {
    probes: usize,
    clusters: usize,
    points: usize,
    partitions: usize,
    objects: u64,
    bytes: u64,
    errors: usize,
    warnings: usize,
    findings: Vec<Finding>,
}

#[derive(Serialize)]
struct Finding {
    kind: &'static str,
    path: String,
    detail: String,
}

impl Report {
    fn add(&mut self, kind: &'static str, path: String, detail: String) {
        let count = if matches!(kind, "orphan" | "pending" | "unexplained" | "unknown") {
            &mut self.warnings
        } else {
            &mut self.errors
        };
        *count += 1;
        self.findings.extend((*count <= MAX_LISTED).then_some(Finding { kind, path, detail }));
    }

    fn flaw(&mut self, path: String, flaw: Discrepancy) {
        let (kind, detail) = match flaw {
            Discrepancy::Missing => ("missing", "records cannot be read without it".to_owned()),
            Discrepancy::Size(size, stated) => ("size", format!("it has {size} bytes instead of {stated}")),
            Discrepancy::Corrupt(error) => ("corrupt", error.to_string()),
            Discrepancy::Orphan => ("orphan", "the leader's next sweep deletes it".to_owned()),
            Discrepancy::Unexplained => {
                ("unexplained", "it may have records that the log lacks; `millrace remote clean` deletes it".to_owned())
            }
            Discrepancy::Pending => ("pending", "its upload is under way, or was interrupted".to_owned()),
            Discrepancy::Unknown => ("unknown", "no broker writes such a name".to_owned()),
        };
        self.add(kind, path, detail);
    }

    fn lines(&self) -> Vec<String> {
        let Self { probes, clusters, points, partitions, objects, errors, warnings, .. } = self;
        let size = HumanBytes(self.bytes);
        let summary = format!(
            "probes: {probes}, clusters: {clusters}, restore points: {points}, partitions: {partitions}, objects: \
             {objects} ({size}), errors: {errors}, warnings: {warnings}"
        );
        self.findings.iter().map(|one| format!("{} {}: {}", one.kind, one.path, one.detail)).chain([summary]).collect()
    }
}

pub(super) fn run(args: &CheckArgs) -> Result<(), CliError> {
    let (store, mut report) = (args.store.open(&args.url)?, Report::default());
    let archive = Archive(&|request| store.call(request));
    let (clusters, partition_paths) = partition_paths(archive, &mut report)?;
    clusters.iter().try_for_each(|cluster| check_backups(archive, cluster, &mut report))?;
    if clusters.is_empty() && (args.no_probes || args.checksums) {
        return Err(CliError::missing("the store has no folder of a cluster, so there is nothing to check"));
    }
    let probes = if args.no_probes { &[] } else { contract::PROBES };
    for probe in bar("probes", probes.len()).wrap_iter(probes.iter()) {
        if let Err(reason) = probe.run(&*store) {
            report.add("probe", probe.name.to_owned(), reason);
        }
    }
    let (bar, read) = (bar("partitions", partition_paths.len()), AtomicU64::new(0));
    let counted = |request: &Request| {
        store.call(request).inspect(|response| {
            let len = if let Response::Bytes(bytes) = response { bytes.len() as u64 } else { 0 };
            bar.set_message(format!("({} read)", HumanBytes(read.fetch_add(len, Ordering::Relaxed) + len)));
        })
    };
    for audit in each(&bar, &partition_paths, |partition_path| Archive(&counted).audit(partition_path, args.checksums))?
    {
        (report.objects, report.bytes) = (report.objects + audit.objects, report.bytes.saturating_add(audit.bytes));
        audit.flaws.into_iter().for_each(|(path, flaw)| report.flaw(path, flaw));
    }
    drop(bar);
    (report.probes, report.clusters, report.partitions) = (probes.len(), clusters.len(), partition_paths.len());
    let printed = print(args.json, &json!(report), || report.lines());
    if report.errors > 0 { Err(CliError::with_code(EXIT_REFUSED, "")) } else { printed }
}

/// The listings of a cluster's backups and of its restore points.
type Backups = [Vec<ListedObject>; 2];

/// Returns the backups of each cluster, and the partitions of all folders that are not being purged.
pub(super) fn partition_paths(
    archive: Archive<'_>,
    report: &mut Report,
) -> Result<(Vec<Backups>, Vec<PartitionPath>), RestoreError> {
    let (mut clusters, mut folders, mut used, mut purged) = (Vec::new(), Vec::new(), BTreeSet::new(), BTreeSet::new());
    for cluster in archive.children("")?.into_iter().filter(|name| name != contract::FOLDER && name != RESTORES) {
        let names = if is_cluster_folder(&cluster) { archive.children(&cluster)? } else { Vec::new() };
        let is_own = |name: &String| matches!(name.as_str(), "backups/" | "points/" | "ids/");
        if !names.iter().any(|name| is_own(name) || topic_of_folder(&format!("{cluster}{name}")).is_some()) {
            report.flaw(cluster, Discrepancy::Unknown);
            continue;
        }
        folders.extend(names.iter().filter(|name| !is_own(name)).map(|name| format!("{cluster}{name}")));
        let points = BackupFolder::Points.of(&cluster);
        let listed = [archive.list(&BackupFolder::Backups.of(&cluster))?, archive.list(&points)?];
        let newest = newest_backup(&cluster, |folder| Ok(listed[usize::from(folder == points)].clone()))?;
        clusters.push(listed);
        match newest.map(|path| archive.decode(path, None, Backup::decode)).transpose() {
            // `check_backups` reports it.
            Err(RestoreError::Corrupt(..)) => {}
            backup => {
                let backup = backup?.unwrap_or_default();
                used.extend(backup.topics.into_iter().filter_map(|topic| topic.folder));
                purged.extend(backup.purges);
            }
        }
    }
    folders.retain(|folder| !purged.contains(folder));
    let (folders, foreign): (Vec<_>, Vec<_>) = folders.into_iter().partition(|path| topic_of_folder(path).is_some());
    foreign.into_iter().for_each(|path| report.flaw(path, Discrepancy::Unknown));
    let mut partition_paths = Vec::new();
    let children = each(&bar("topics", folders.len()), &folders, |folder| archive.children(folder))?;
    for (folder, names) in folders.iter().zip(children) {
        if !used.contains(folder) {
            report.add("unknown", folder.clone(), "no cluster has this folder in its newest backup".to_owned());
        }
        for name in names {
            match PartitionPath::partition_of(&name) {
                Some(partition) => partition_paths.push(PartitionPath::new(folder, partition)),
                None => report.flaw(format!("{folder}{name}"), Discrepancy::Unknown),
            }
        }
    }
    Ok((clusters, partition_paths))
}

/// Counts the restore points of a cluster, and decodes them and its backups.
fn check_backups(archive: Archive<'_>, [backups, points]: &Backups, report: &mut Report) -> Result<(), RestoreError> {
    let is_backup = |object: &&ListedObject| taken_at(&object.path).is_some();
    report.points += points.iter().filter(is_backup).count();
    for object in backups.iter().chain(points).filter(is_backup) {
        match archive.decode(object.path.clone(), None, Backup::decode) {
            Err(RestoreError::Corrupt(path, error)) => report.flaw(path, Discrepancy::Corrupt(error)),
            // A running cluster deletes its oldest ones.
            Ok(_) | Err(RestoreError::Missing(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backups_are_listed_once() {
        let (path, listings) = ("c/backups/1-2-3.json", AtomicU64::new(0));
        let store = |request: &Request| match request {
            Request::List { folder, .. } => {
                listings.fetch_add(u64::from(folder == "c/backups/"), Ordering::Relaxed);
                let object = path.starts_with(folder).then(|| ListedObject { path: path.to_owned(), size: 1 });
                Ok(Response::Page { objects: object.into_iter().collect(), has_more: false })
            }
            _ => Ok(Response::Bytes("x".into())),
        };
        let mut report = Report::default();
        let (clusters, _) = partition_paths(Archive(&store), &mut report).unwrap();
        check_backups(Archive(&store), &clusters[0], &mut report).unwrap();
        assert_eq!((listings.load(Ordering::Relaxed), report.errors), (1, 1));
    }
}
