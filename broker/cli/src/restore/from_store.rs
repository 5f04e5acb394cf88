//! `millrace restore --from`: brings the topics, users and groups of a lost cluster back from its store (rule B18).
//!
//! All checks come before the first change. Each change is skipped if it is there, so the command keeps no state.

use std::time::Duration;

use clap::Args;
use millrace_metadata::SCHEMAS;
use millrace_metadata::tiering::{cluster_folder, is_cluster_folder};
use millrace_services::backup::{Backup, SavedTopic, Step, StepResult};
use millrace_stores::{Store, contract};
use millrace_tier::restore::{Archive, RestoreError, Survey};
use millrace_tier::{Place, Request};
use serde_json::json;

use super::plan::{Extent, Planned, Report, time};
use super::target::Target;
use crate::connect::{Connect, Failures, key_value};
use crate::error::CliError;
use crate::exit_code::EXIT_REFUSED;
use crate::remote::{StoreFlags, backups, bar, each, partition_of, read_backup};

/// Flags of `millrace restore --from`.
#[derive(Debug, Args)]
pub(super) struct FromStore {
    /// The store of the lost cluster, as `remote.store.url`. The new cluster takes its folders over, so the old one
    /// must be gone.
    #[arg(long, value_name = "URL", required = true)]
    from: Option<String>,
    /// Restore only this topic and the offsets of groups in it. May be repeated.
    #[arg(long)]
    topic: Vec<String>,
    /// The id of the lost cluster, if the store has several.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster: Option<String>,
    /// The path of a backup in the store [default: the newest].
    #[arg(long, value_name = "PATH", conflicts_with = "cluster", allow_hyphen_values = true)]
    backup: Option<String>,
    /// Check everything and print the result, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Leave out the users, so that the old cluster's key is not needed.
    #[arg(long)]
    without_users: bool,
    /// Restore a partition that has objects but no manifest as empty. Its objects are then deleted.
    #[arg(long)]
    accept_empty: bool,
    /// The number of replicas of each topic [default: as in the backup].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A setting for each topic, such as retention.ms=-1. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// How long to wait for the next partition to get a leader.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    wait: u64,
    #[command(flatten)]
    store: StoreFlags,
    #[command(flatten)]
    connect: Connect,
}

pub(super) fn run(args: &FromStore) -> Result<(), CliError> {
    let store = args.store.open(args.from.as_deref().unwrap_or_default())?;
    let (archive, target) = (Archive(&|request| store.call(request)), Target::connect(&args.connect)?);
    let path = args.backup.clone().map_or_else(|| newest_backup(args, archive, &target), Ok)?;
    let backup = read_backup(archive, &path).map_err(|error| {
        let advice =
            if matches!(error, RestoreError::Corrupt(..)) { "\n  Name an older one with --backup." } else { "" };
        let error = CliError::from(error);
        CliError::with_code(error.code, format!("{error}{advice}"))
    })?;
    let (is_whole, users) = (args.topic.is_empty(), args.topic.is_empty() && !args.without_users);
    check_store(archive, &target, &path, users)?;
    let topics = plan(args, archive, &target, &backup)?;
    let mut report = report(args, &backup, &topics);
    (report.backup, report.partitions) = (path.clone(), claim(archive, &topics, args.dry_run)?);
    let (groups, mut failures) = (report.cut_offsets(&backup), Failures::default());
    if !args.dry_run {
        if is_whole {
            failures.keep(target.take(&Step::Settings { backup: path.clone() }));
        }
        for topic in bar("creating topics", topics.len()).wrap_iter(topics.iter()) {
            target.take(&topic.step(false))?;
        }
        let names: Vec<&str> = topics.iter().map(|topic| topic.saved.name.as_str()).collect();
        target.await_leaders(&names, report.partitions.len(), Duration::from_secs(args.wait))?;
        let commit = |(id, offsets): &(String, _)| match target.commit(id, offsets) {
            Err(error) if error.code != EXIT_REFUSED => Err(error),
            result => Ok(result),
        };
        let committed = each(&bar("groups", groups.len()), &groups, commit)?;
        report.groups = committed.into_iter().filter_map(|result| failures.keep(result)).count();
        // This comes last, since the ACLs may lock the operator out.
        if is_whole {
            failures.keep(target.take(&Step::Security { backup: path, users }));
        }
    }
    failures.end().map_err(|error| {
        CliError::with_code(
            error.code,
            format!("{error}\n  The topics are restored. Run the command again for the rest."),
        )
    })?;
    args.connect.print(&json!(report), || report.lines())
}

fn newest_backup(args: &FromStore, archive: Archive<'_>, target: &Target) -> Result<String, CliError> {
    let clusters = args.cluster.as_ref().map_or_else(|| archive.children(""), |id| Ok(vec![cluster_folder(id)]))?;
    let mut found = Vec::new();
    for cluster in clusters.iter().filter(|name| is_cluster_folder(name)) {
        found.extend(backups(archive, cluster)?.pop());
    }
    // The new cluster has backups too, as soon as one topic is restored.
    if found.len() > 1 {
        let own = cluster_folder(&target.cluster_id()?);
        found.retain(|path| !path.starts_with(&own));
    }
    if found.len() > 1 {
        let line = |path: &String| match read_backup(archive, path) {
            Ok(one) => {
                format!("\n  {}: backup of {}, topics: {}", one.cluster_id, time(one.taken_at), one.topics.len())
            }
            Err(error) => format!("\n  {error}"),
        };
        let lines: String = found.iter().map(line).collect();
        let text = format!("the store has several clusters; choose one with --cluster{lines}");
        return Err(CliError::with_code(EXIT_REFUSED, text));
    }
    let of = args.cluster.as_ref().map(|id| format!(" of cluster {id}")).unwrap_or_default();
    found.pop().ok_or_else(|| CliError::missing(format!("the store has no backup{of}")))
}

/// Lets a broker look for a new object. A copy of the bucket would have the backup too, but not the claims.
fn check_store(archive: Archive<'_>, target: &Target, backup: &str, users: bool) -> Result<(), CliError> {
    let probe = format!("{}{:016x}/restore", contract::FOLDER, millrace_server::random::seed());
    archive.call(&Request::Put(probe.clone(), vec!["probe".into()]))?;
    let checked = target.take(&Step::Check { probe: probe.clone(), backup: backup.to_owned(), users });
    let deleted = archive.call(&Request::Delete(probe));
    checked.and_then(|_| Ok(deleted.map(drop)?))
}

/// Finds the partitions and epochs of the chosen topics, and lets the cluster check each topic.
fn plan(args: &FromStore, archive: Archive<'_>, target: &Target, backup: &Backup) -> Result<Vec<Planned>, CliError> {
    if let Some(name) = args.topic.iter().find(|name| backup.topics.iter().all(|topic| topic.name != **name)) {
        return Err(CliError::missing(format!("the backup has no topic {name}")));
    }
    // A restored mirror would take writes beside its source, and a new link would leave its name out.
    let is_chosen = |topic: &&SavedTopic| (args.topic.is_empty() && !topic.mirror) || args.topic.contains(&topic.name);
    let chosen: Vec<_> = backup.topics.iter().filter(is_chosen).filter(|topic| !is_lost_registry(topic)).collect();
    let mut topics = each(&bar("reading topics", chosen.len()), &chosen, |saved| {
        let mut topic = Planned { saved: (*saved).clone(), claimed: 0, checked: StepResult::default() };
        topic.saved.replication_factor = args.replication_factor.unwrap_or(saved.replication_factor);
        topic.saved.overrides.extend(args.config.clone());
        let Some(folder) = &saved.folder else { return Ok(topic) };
        for partition in archive.children(folder)?.iter().filter_map(|name| partition_of(name)) {
            // Partitions may have been added after the backup.
            topic.saved.partitions = topic.saved.partitions.max(partition.saturating_add(1));
            let survey = archive.survey(&Place::new(folder, partition))?;
            if survey.lacks_manifest && !args.accept_empty {
                let text = format!(
                    "topic {}: {folder}{partition}/ has objects, but no manifest\n  If the store is a copy, complete \
                     it. If the partition's first upload was interrupted, give its objects up with --accept-empty.",
                    saved.name
                );
                return Err(CliError::with_code(EXIT_REFUSED, text));
            }
            topic.claimed = topic.claimed.max(survey.claimed);
        }
        Ok(topic)
    })?;
    // The epochs are read first. If they are those of this cluster's leaders, the topic exists and gets no claim.
    for topic in bar("checking topics", topics.len()).wrap_iter(topics.iter_mut()) {
        topic.checked = target.take(&topic.step(true))?;
    }
    Ok(topics)
}

/// The registry creates its own topic if there are no records to restore.
fn is_lost_registry(topic: &SavedTopic) -> bool {
    topic.name == SCHEMAS && topic.folder.is_none()
}

/// Claims the partitions of the topics that do not exist yet, and returns the extents of all.
fn claim(archive: Archive<'_>, topics: &[Planned], dry_run: bool) -> Result<Vec<Extent>, RestoreError> {
    let partitions: Vec<_> = topics.iter().flat_map(|one| (0..one.saved.partitions).map(move |at| (one, at))).collect();
    each(&bar("partitions", partitions.len()), &partitions, |&(topic, partition)| {
        let survey = match topic.saved.folder.as_ref().map(|folder| Place::new(folder, partition)) {
            None => Survey::default(),
            Some(place) if dry_run || topic.checked.exists => archive.survey_end(&place, topic.checked.epoch)?,
            Some(place) => archive.pin(&place, topic.checked.epoch)?,
        };
        Ok(Extent::of(topic, partition, &survey))
    })
}

fn report(args: &FromStore, backup: &Backup, topics: &[Planned]) -> Report {
    let (cluster_id, taken_at) = (backup.cluster_id.clone(), backup.taken_at);
    let mut report = Report { dry_run: args.dry_run, cluster_id, taken_at, ..Report::default() };
    let names = |is_meant: fn(&Planned) -> bool| -> Vec<&str> {
        topics.iter().filter(|topic| is_meant(topic)).map(|topic| topic.saved.name.as_str()).collect()
    };
    report.note("already there, and left as they are", &names(|topic| topic.checked.exists));
    report.note("not tiered, so empty", &names(|topic| !topic.checked.exists && topic.saved.folder.is_none()));
    report.note("were mirrors, and take writes now", &names(|topic| !topic.checked.exists && topic.saved.mirror));
    if backup.topics.iter().any(|topic| is_lost_registry(topic) && !topic.mirror) {
        report.note("not tiered, so the schemas of the registry are lost", &[SCHEMAS]);
    }
    if args.topic.is_empty() {
        let mirrors: Vec<&str> = backup.topics.iter().filter(|topic| topic.mirror).map(|topic| &*topic.name).collect();
        report.note("mirrors are left out; adopt their source again, or restore them with --topic", &mirrors);
        (report.acls, report.quotas) = (backup.acls.len(), backup.quotas.len());
        report.settings = backup.settings.iter().map(|(_, values)| values.len()).sum();
        let users: Vec<&str> = backup.users.iter().map(String::as_str).collect();
        match backup.credentials {
            None => report.note("the old cluster had no cluster key, so add these users again", &users),
            Some(_) if args.without_users => report.note("users that are left out", &users),
            Some(_) => report.users = users.len(),
        }
    }
    report
}
