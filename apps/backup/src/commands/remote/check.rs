//! `millrace remote check`: tests a store, and compares its objects with the manifests and the backups.
//!
//! The command writes only test objects, below `probes/`. It reads one byte of every object, so it finds archived ones.
//! The findings `orphan`, `pending`, `unexplained` and `unknown` are warnings, and all others give exit code 5. An
//! unreachable store gives 3. With `--no-probes` or `--checksums`, a store without any cluster gives 4. Only
//! `--checksums` finds changed records, and the finding `outcome`.
//!
//! The partitions are known from the store's folders and from the restore points. So the loss of a partition's whole
//! folder shows only if a point contains that partition, as the finding `point`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use clap::Args;
use indicatif::HumanBytes;
use millrace_backup::restore::{RESTORES, newest_backup};
use millrace_backup::{Backup, BackupFolder, taken_at};
use millrace_cli::connect::print;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_REFUSED;
use millrace_cli::suggested::about_operands;
use millrace_metadata::tiering::{is_cluster_folder, topic_of_folder};
use millrace_stores::contract;
use millrace_tier::restore::{Archive, Discrepancy, RestoreError};
use millrace_tier::{ListedObject, Name, PartitionPath, Request, Response};
use serde::Serialize;
use serde_json::json;

use super::store::StoreFlags;
use super::work::{bar, each};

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
            Discrepancy::Outcome(producer, first) => {
                let transaction = format!("the transaction of producer {producer} from offset {first}");
                ("outcome", format!("it aborts {transaction}, which earlier objects show as committed"))
            }
            Discrepancy::Orphan => ("orphan", "the leader's next sweep deletes it".to_owned()),
            Discrepancy::Unexplained => (
                "unexplained",
                about_operands("it may have records that the log lacks; `millrace remote clean URL` deletes it"),
            ),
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
    let store = args.store.open(&args.url)?;
    let mut report = Report::default();
    let archive = Archive(&|request| store.call(request));
    let Contents { partitions, points, .. } = contents(archive, &mut report)?;
    if report.clusters == 0 && (args.no_probes || args.checksums) {
        return Err(CliError::missing("the store has no folder of a cluster, so there is nothing to check"));
    }
    let probes = if args.no_probes { &[] } else { contract::PROBES };
    for probe in bar("probes", probes.len()).wrap_iter(probes.iter()) {
        if let Err(reason) = probe.run(&*store) {
            report.add("probe", probe.name.to_owned(), reason);
        }
    }
    let bar = bar("partitions", partitions.len());
    let read = AtomicU64::new(0);
    let counted = |request: &Request| {
        store.call(request).inspect(|response| {
            let len = if let Response::Bytes(bytes) = response { bytes.len() as u64 } else { 0 };
            bar.set_message(format!("({} read)", HumanBytes(read.fetch_add(len, Ordering::Relaxed) + len)));
        })
    };
    let audits = each(&bar, &partitions, |(partition_path, manifests)| {
        Archive(&counted).audit_with_points(partition_path, manifests, args.checksums)
    })?;
    let mut broken = BTreeMap::new();
    for ((partition_path, _), audit) in partitions.iter().zip(audits) {
        broken.extend(audit.broken.into_iter().map(|(name, error)| ((partition_path.clone(), name), error)));
        report.objects += audit.objects;
        report.bytes = report.bytes.saturating_add(audit.bytes);
        audit.flaws.into_iter().for_each(|(path, flaw)| report.flaw(path, flaw));
    }
    drop(bar);
    if !broken.is_empty() {
        // The points are read again, since a running cluster may have deleted some with their objects.
        for path in points {
            let Some(point) = read_backup(archive, &path, &mut report)? else { continue };
            let causes: Vec<_> = manifests_of(&point).iter().filter_map(|manifest| broken.get(manifest)).collect();
            if let Some(first) = causes.first() {
                report.add("point", path, format!("{} partition(s) cannot be restored: {first}", causes.len()));
            }
        }
    }
    report.probes = probes.len();
    report.partitions = partitions.len();
    let printed = print(args.json, &json!(report), || report.lines());
    if report.errors > 0 { Err(CliError::with_code(EXIT_REFUSED, "")) } else { printed }
}

/// The partitions and restore points of all clusters in a store.
#[derive(Default)]
pub(super) struct Contents {
    /// Each partition, with the manifests that points name. A folder that is being purged counts only if a point has it.
    pub(super) partitions: Vec<(PartitionPath, BTreeSet<Name>)>,
    /// The paths of the readable points.
    points: Vec<String>,
    /// The path of a point that cannot be decoded.
    pub(super) corrupt_point: Option<String>,
}

/// Lists the folders, and decodes all backups and points.
pub(super) fn contents(archive: Archive<'_>, report: &mut Report) -> Result<Contents, RestoreError> {
    let mut found = Contents::default();
    let mut partitions = BTreeMap::<_, BTreeSet<_>>::new();
    let mut folders = Vec::new();
    let mut used = BTreeSet::new();
    let mut purged = BTreeSet::new();
    let mut pinned = BTreeSet::new();
    for cluster in archive.children("")?.into_iter().filter(|name| name != contract::FOLDER && name != RESTORES) {
        let names = if is_cluster_folder(&cluster) { archive.children(&cluster)? } else { Vec::new() };
        let is_own = |name: &String| matches!(name.as_str(), "backups/" | "points/" | "ids/" | "restoring/" | "alive");
        if !names.iter().any(|name| is_own(name) || topic_of_folder(&format!("{cluster}{name}")).is_some()) {
            report.flaw(cluster, Discrepancy::Unknown);
            continue;
        }
        folders.extend(names.iter().filter(|name| !is_own(name)).map(|name| format!("{cluster}{name}")));
        let points = BackupFolder::Points.of(&cluster);
        let listed = [archive.list(&BackupFolder::Backups.of(&cluster))?, archive.list(&points)?];
        let newest = newest_backup(&cluster, |folder| Ok(listed[usize::from(folder == points)].clone()))?;
        match newest.map(|path| archive.decode(path, None, Backup::decode)).transpose() {
            // `read_backup` reports it.
            Err(RestoreError::Corrupt(..)) => {}
            backup => {
                let backup = backup?.unwrap_or_default();
                used.extend(backup.topics.into_iter().filter_map(|topic| topic.folder));
                purged.extend(backup.purges);
            }
        }
        report.clusters += 1;
        for ListedObject { path, .. } in listed.into_iter().flatten().filter(|one| taken_at(&one.path).is_some()) {
            let is_point = path.starts_with(&points);
            let errors = report.errors;
            report.points += usize::from(is_point);
            match read_backup(archive, &path, report)? {
                Some(point) if is_point => {
                    for (partition_path, name) in manifests_of(&point) {
                        partitions.entry(partition_path).or_default().insert(name);
                    }
                    pinned.extend(point.topics.into_iter().filter_map(|topic| topic.folder));
                    found.points.push(path);
                }
                None if is_point && report.errors > errors => found.corrupt_point = Some(path),
                _ => {}
            }
        }
    }
    folders.retain(|folder| !purged.contains(folder) || pinned.contains(folder));
    let (folders, foreign): (Vec<_>, Vec<_>) = folders.into_iter().partition(|path| topic_of_folder(path).is_some());
    foreign.into_iter().for_each(|path| report.flaw(path, Discrepancy::Unknown));
    let children = each(&bar("topics", folders.len()), &folders, |folder| archive.children(folder))?;
    for (folder, names) in folders.iter().zip(children) {
        if !used.contains(folder) && !pinned.contains(folder) {
            report.add(
                "unknown",
                folder.clone(),
                "no cluster has this folder in its newest backup or a point".to_owned(),
            );
        }
        for name in names {
            match PartitionPath::partition_of(&name) {
                Some(partition) => _ = partitions.entry(PartitionPath::new(folder, partition)).or_default(),
                None => report.flaw(format!("{folder}{name}"), Discrepancy::Unknown),
            }
        }
    }
    Ok(Contents { partitions: partitions.into_iter().collect(), ..found })
}

/// Decodes a backup or a point, and reports it if it is corrupt.
fn read_backup(archive: Archive<'_>, path: &str, report: &mut Report) -> Result<Option<Backup>, RestoreError> {
    match archive.decode(path.to_owned(), None, Backup::decode) {
        Err(RestoreError::Corrupt(path, error)) => report.flaw(path, Discrepancy::Corrupt(error)),
        // A running cluster deletes its oldest ones.
        Err(RestoreError::Missing(_)) => {}
        other => return other.map(Some),
    }
    Ok(None)
}

fn manifests_of(point: &Backup) -> Vec<(PartitionPath, Name)> {
    let mut all = Vec::new();
    for (folder, ends) in &point.ends {
        for (partition, saved) in ends {
            let (epoch, counter) = saved.manifest;
            all.push((PartitionPath::new(folder, *partition), Name { epoch, counter }));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backups_are_listed_once() {
        let path = "c/backups/1-2-3.json";
        let listings = AtomicU64::new(0);
        let store = |request: &Request| match request {
            Request::List { folder, .. } => {
                listings.fetch_add(u64::from(folder == "c/backups/"), Ordering::Relaxed);
                let object = path.starts_with(folder).then(|| ListedObject { path: path.to_owned(), size: 1 });
                Ok(Response::Page { objects: object.into_iter().collect(), has_more: false })
            }
            _ => Ok(Response::Bytes("x".into())),
        };
        let mut report = Report::default();
        contents(Archive(&store), &mut report).unwrap();
        assert_eq!((listings.load(Ordering::Relaxed), report.errors), (1, 1));
    }
}
