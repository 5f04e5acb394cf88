//! `millrace restore --from`: brings the topics, users and groups of a lost cluster back from its store (rule B18).
//!
//! All checks come before the first change. Each change is skipped if it is there, so the command keeps no state.

use std::time::Duration;

use clap::Args;
use millrace_backup::restore::{Plan, RESTORES, RestoreChoices, Source, Step, newest_backup};
use millrace_backup::{Backup, alive, taken_at};
use millrace_cli::connect::{ConnectFlags, Failures, key_value, print};
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_REFUSED;
use millrace_metadata::tiering::{cluster_folder, is_cluster_folder};
use millrace_stores::contract;
use millrace_tier::Request;
use millrace_tier::restore::Archive;
use serde_json::json;

use super::copy;
use super::report::{Report, Scope};
use super::target::Target;
use crate::commands::remote::{StoreFlags, bar, each, failure, time};

/// A cluster of an earlier release counts as gone after two restore points are missing.
const SILENCE_MS: i64 = 660_000;

/// Flags of `millrace restore --from`.
#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct FromStore {
    /// The store of the lost cluster, as `remote.store.url`. The command only reads it, and copies the records into the
    /// store of the new cluster.
    #[arg(long, value_name = "URL", required = true)]
    from: Option<String>,
    /// Restore only this topic and the offsets of groups in it. May be repeated.
    #[arg(long)]
    topic: Vec<String>,
    /// The id of the lost cluster, if the store has several.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster: Option<String>,
    /// The id, name or path of a restore point [default: the newest that can be verified].
    #[arg(long, value_name = "POINT", conflicts_with_all = ["latest", "backup"], allow_hyphen_values = true)]
    point: Option<String>,
    /// Restore all uploaded records, also those after the newest point. Transactions can then be partial, and groups
    /// process records again.
    #[arg(long)]
    latest: bool,
    /// Take the metadata and the offsets of this backup, and all uploaded records.
    #[arg(long, value_name = "PATH", conflicts_with = "cluster", allow_hyphen_values = true)]
    backup: Option<String>,
    /// Check everything and print the result, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Leave out the users, so that the old cluster's key is not needed.
    #[arg(long)]
    without_users: bool,
    /// Restore a partition that has objects but no manifest as empty. Its objects stay in the store.
    #[arg(long)]
    accept_empty: bool,
    /// Succeed although the point lacks a sick partition, or topics that groups may have filled. With --latest, let a
    /// partition begin after a lost object.
    #[arg(long)]
    accept_loss: bool,
    /// Take the old cluster's folders over instead of copying them. It must be gone, and have had the same store.
    #[arg(long)]
    take_over: bool,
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
    connect: ConnectFlags,
}

pub(super) fn run(args: &FromStore) -> Result<(), CliError> {
    let url = args.from.as_deref().unwrap_or_default();
    let store = args.store.open(url)?;
    let archive = Archive(&|request| store.call(request));
    // The first probe would create a mistyped directory. A bucket needs the probe, since its listing may lag.
    let is_directory = url.split_once("://").is_none_or(|(scheme, _)| scheme.eq_ignore_ascii_case("file"));
    if is_directory && archive.children("")?.is_empty() {
        return Err(CliError::missing(format!("the store has no backup: {url} is empty or does not exist")));
    }
    let target = Target::connect(&args.connect)?;
    let is_whole = args.topic.is_empty();
    let scope = Scope { dry_run: args.dry_run, is_whole, has_users: is_whole && !args.without_users };
    let mut plan = plan(args, archive, &target, scope)?;
    let mut report = Report::of(&plan, scope);
    if !args.connect.json {
        print(false, &json!(null), || report.preview())?;
    }
    if !args.dry_run {
        let has_begun = if plan.is_copy() {
            copy::run(&mut plan, archive, &target, &in_parallel).map(|()| true)
        } else {
            take_over(&mut plan, archive, &target)
        }?;
        report = Report::of(&plan, scope);
        report.groups = carry_out(args, &plan, &target, scope, has_begun)?;
    }
    args.connect.print(&json!(report), || report.summary())?;
    let losses = plan.losses().join("\n  ");
    if losses.is_empty() || args.accept_loss {
        return Ok(());
    }
    let text = format!(
        "the restore is incomplete: {losses}\n  Reset the groups whose output is missing, or choose another point. --accept-loss accepts this."
    );
    Err(CliError::with_code(EXIT_REFUSED, text))
}

/// Claims the old folders. Returns whether the cluster knows of the restore.
fn take_over(plan: &mut Plan, archive: Archive<'_>, target: &Target) -> Result<bool, CliError> {
    // A bucket of an earlier release needs nothing that a cluster lacks before its upgrade is finalized.
    let has_begun = match target.take(&Step::Begin { generation: plan.generation }) {
        Err(error) if error.code != EXIT_REFUSED || plan.point.is_some() => return Err(error),
        Err(error) => {
            millrace_cli::complain(&format!("new stores and schemas may repeat tokens and ids: {error}"));
            false
        }
        Ok(_) => true,
    };
    plan.claim(archive, &in_parallel).map_err(failure)?;
    Ok(has_begun)
}

/// Refuses a takeover while a cluster that has the folders shows signs of life.
fn check_gone(source: &Source, archive: Archive<'_>) -> Result<(), CliError> {
    for cluster in source.owners() {
        millrace_cli::complain(&format!("watching {cluster} for signs of life, for a minute at most"));
        let sign = match alive::watch(archive, cluster, &std::thread::sleep).map_err(failure)? {
            Some(runs) => runs.then(|| "still runs. Stop it".to_owned()),
            None => {
                let newest = newest_backup(cluster, |folder| archive.list(folder))?.and_then(|path| taken_at(&path));
                let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
                let until = newest.map(|at| at + SILENCE_MS).filter(|until| now < until.unsigned_abs().into());
                until.map(|until| format!("has just written to the store. Wait until {}", time(until)))
            }
        };
        if let Some(sign) = sign {
            let text = format!(
                "the cluster in {cluster} {sign}, or copy its records: omit --take-over, in a finalized cluster"
            );
            return Err(CliError::with_code(EXIT_REFUSED, text));
        }
    }
    Ok(())
}

fn in_parallel(
    what: &'static str,
    count: usize,
    work: &(dyn Fn(usize) -> Result<(), millrace_backup::Error> + Sync),
) -> Result<(), millrace_backup::Error> {
    each(&bar(what, count), &Vec::from_iter(0..count), |at| work(*at)).map(drop)
}

/// Makes all checks.
fn plan(args: &FromStore, archive: Archive<'_>, target: &Target, scope: Scope) -> Result<Plan, CliError> {
    let own = target.cluster_id()?;
    let given = args.point.as_ref().or(args.backup.as_ref());
    let present = target.take(&Step::Survey)?.present;
    let seed = millrace_server::random::seed();
    let nonce = (args.take_over || !present.can_copy).then_some(seed);
    let cluster = match given.and_then(|path| path.split_once('/')) {
        Some((cluster, _)) => format!("{cluster}/"),
        None => lost_cluster(args, archive, &own, nonce)?,
    };
    let mut source = Source::read(archive, &cluster, &own, args.backup.as_deref(), nonce).map_err(failure)?;
    let has_claims = source.is_taken_over();
    if has_claims && nonce.is_none() {
        source = Source::read(archive, &cluster, &own, args.backup.as_deref(), Some(seed)).map_err(failure)?;
    }
    if has_claims || nonce.is_some() {
        check_store(archive, target, &source.path)?;
    }
    let choices = RestoreChoices {
        topics: args.topic.clone(),
        point: args.point.clone(),
        is_latest: args.latest || args.backup.is_some(),
        has_offsets_of_backup: args.backup.is_some(),
        accepts_empty: args.accept_empty,
        accepts_loss: args.accept_loss,
        replication_factor: args.replication_factor,
        configs: args.config.clone(),
    };
    let mut plan = Plan::new(source, choices, present);
    plan.choose(archive, &in_parallel).map_err(failure)?;
    target.take(&Step::Keys { sealed: plan.metadata().1.credentials.clone().filter(|_| scope.has_users) })?;
    for at in bar("checking topics", plan.topics.len()).wrap_iter(0..plan.topics.len()) {
        plan.topics[at].checked = target.take(&plan.step(at, true))?;
    }
    if !plan.is_copy() && plan.topics.iter().any(|topic| !topic.checked.exists) {
        check_gone(&plan.source, archive)?;
    }
    Ok(plan)
}

/// Creates the topics, the groups and the rest. Returns the number of groups.
fn carry_out(args: &FromStore, plan: &Plan, target: &Target, scope: Scope, has_begun: bool) -> Result<usize, CliError> {
    let mut failures = Failures::default();
    let backup = plan.metadata().0.to_owned();
    let backup = if scope.is_whole && plan.is_copy() { copy::hand_over(plan.metadata().1, target)? } else { backup };
    plan.schema_ids_step().map(|step| target.take(&step)).transpose()?;
    if scope.is_whole {
        failures.keep(target.take(&Step::Settings { backup: backup.clone() }));
    }
    for at in bar("creating topics", plan.topics.len()).wrap_iter(0..plan.topics.len()) {
        target.take(&plan.step(at, false))?;
    }
    let names: Vec<&str> = plan.topics.iter().map(|topic| topic.saved.name.as_str()).collect();
    let partitions = plan.topics.iter().map(|topic| topic.origins.len()).sum();
    target.await_leaders(&names, partitions, Duration::from_secs(args.wait))?;

    let groups: Vec<_> =
        plan.offsets().0.into_iter().filter(|(_, group)| !group.is_share || plan.present.can_copy).collect();
    let commit = |(id, group): &(String, _)| match target.commit(id, group) {
        Err(error) if error.code != EXIT_REFUSED => Err(error),
        result => Ok(result),
    };
    let committed = each(&bar("groups", groups.len()), &groups, commit)?;
    let count = committed.into_iter().filter_map(|result| failures.keep(result)).count();
    let has_ended = has_begun && count == groups.len() && failures.keep(target.take(&Step::End)).is_some();
    if has_ended && plan.topics.iter().any(|topic| topic.saved.folder.is_some()) {
        failures.keep(target.back_up(Duration::from_secs(args.wait)));
    }
    // This comes last, since the ACLs may lock the operator out.
    if scope.is_whole {
        failures.keep(target.take(&Step::Security { backup, users: scope.has_users }));
    }
    let advice = "The topics are restored. Run the command again for the rest.";
    failures.end().map(|()| count).map_err(|error| CliError::with_code(error.code, format!("{error}\n  {advice}")))
}

/// The folder of the cluster to restore.
fn lost_cluster(args: &FromStore, archive: Archive<'_>, own: &str, nonce: Option<u64>) -> Result<String, CliError> {
    // A listing that lags or lies must not leave an older cluster as the only choice.
    let clusters =
        args.cluster.as_ref().map_or_else(|| archive.root_probed(nonce), |id| Ok(vec![cluster_folder(id)]))?;
    let mut found = Vec::new();
    for cluster in clusters.into_iter().filter(|name| is_cluster_folder(name) && name != RESTORES) {
        found.extend(newest_backup(&cluster, |folder| archive.list_probed(folder, nonce))?.map(|path| (cluster, path)));
    }
    // The new cluster has backups too, as soon as one topic is restored.
    if found.len() > 1 {
        found.retain(|(cluster, _)| *cluster != cluster_folder(own));
    }
    if found.len() > 1 {
        let line = |(_, path): &(String, String)| match archive.decode(path.clone(), None, Backup::decode) {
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
    found.pop().map(|(cluster, _)| cluster).ok_or_else(|| CliError::missing(format!("the store has no backup{of}")))
}

/// Lets a broker look for a new object. A copy of the bucket would have the backup too, but not the claims.
fn check_store(archive: Archive<'_>, target: &Target, backup: &str) -> Result<(), CliError> {
    let probe = format!("{}{:016x}/restore", contract::FOLDER, millrace_server::random::seed());
    archive.call(&Request::Put(probe.clone(), vec!["probe".into()]))?;
    let checked = target.take(&Step::Check { probe: probe.clone(), backup: backup.to_owned(), users: false });
    // A bucket may forbid deletions.
    let _left = archive.call(&Request::Delete(probe));
    checked.map(drop)
}
