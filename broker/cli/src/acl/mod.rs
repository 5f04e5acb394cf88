//! `millrace acl`: add, list and delete the rules that say who may do what.

mod rules;
#[cfg(test)]
mod tests;
mod warnings;

use clap::{Args, Subcommand};
use millrace_client::Admin;
use millrace_types::acl::{Acl, AclFilter};
use serde_json::json;

use self::rules::Rules;
use self::warnings::{to_json, warn};
use super::CliResult;
use super::connect::{ConnectFlags, Failures, block_on, table};
use super::error::CliError;
use super::password::confirm;

/// Flags of `millrace acl`.
#[derive(Debug, Args)]
pub struct AclArgs {
    #[command(flatten)]
    connect: ConnectFlags,
    #[command(subcommand)]
    command: AclCommand,
}

#[derive(Debug, Subcommand)]
enum AclCommand {
    /// Allow or deny operations. An ACL that denies wins over all that allow.
    #[command(after_help = "Examples:\n  millrace acl add --principal shop --producer --topic orders\n  \
                            millrace acl add --principal billing --consumer --topic orders --group billing\n  \
                            millrace acl add --principal team --operation all --prefix --topic team. --group team.\n  \
                            millrace acl add --principal alice --role viewer\n  \
                            millrace acl add --principal '*' --deny --operation delete --topic orders")]
    #[command(visible_alias = "create")]
    Add(Rules),
    /// List all ACLs, or those that apply to a user or resource, including wildcards and prefixes.
    #[command(after_help = "Examples:\n  millrace acl list\n  millrace acl list --topic orders --json")]
    List(Rules),
    /// Delete the ACLs that name exactly these users and resources. The flags of `acl add` delete the ACLs that it added.
    #[command(after_help = "Examples:\n  millrace acl delete --principal shop --producer --topic orders\n  \
                            millrace acl delete --principal alice --yes")]
    Delete {
        #[command(flatten)]
        rules: Rules,
        /// Select every ACL.
        #[arg(long, conflicts_with = "Rules")]
        all: bool,
        /// Delete several ACLs without asking.
        #[arg(short, long)]
        yes: bool,
        /// Only list the ACLs that would be deleted.
        #[arg(long, conflicts_with = "yes")]
        dry_run: bool,
    },
}

/// Runs the command.
///
/// # Errors
/// The flags contradict each other, or the cluster refused the request or cannot be reached.
pub(super) fn run(AclArgs { connect, command }: &AclArgs) -> CliResult {
    block_on(async {
        match command {
            AclCommand::Add(rules) => add(connect, &rules.to_add()?).await,
            AclCommand::List(rules) => {
                let (admin, acls) = select(connect, rules.selection(true)?).await?;
                warn(&admin, &acls).await;
                print(connect, &acls, None)
            }
            AclCommand::Delete { rules, all: false, .. } if *rules == Rules::default() => {
                Err(CliError::new("name the ACLs to delete, for example with --principal or --topic, or use --all"))
            }
            AclCommand::Delete { rules, yes, dry_run, .. } => delete(connect, rules, *yes, *dry_run).await,
        }
    })
}

async fn add(connect: &ConnectFlags, acls: &[Acl]) -> Result<(), CliError> {
    let admin = connect.admin().await?;
    let outcomes = admin.create_acls(acls).await?;
    warn(&admin, acls).await;
    report(connect, "added", outcomes.into_iter().map(|(acl, outcome)| outcome.map(|()| vec![acl])))
}

async fn select(connect: &ConnectFlags, is_wanted: impl Fn(&Acl) -> bool) -> Result<(Admin, Vec<Acl>), CliError> {
    let admin = connect.admin().await?;
    let mut acls = admin.describe_acls(&AclFilter::default()).await?;
    acls.retain(is_wanted);
    Ok((admin, acls))
}

async fn delete(connect: &ConnectFlags, rules: &Rules, is_confirmed: bool, dry_run: bool) -> Result<(), CliError> {
    let (admin, acls) = select(connect, rules.selection(false)?).await?;
    if acls.is_empty() {
        return Err(CliError::missing(
            "there is no such ACL\n  `millrace acl list` lists them; a prefix needs --prefix.",
        ));
    }
    if dry_run {
        return print(connect, &acls, Some("would delete"));
    }
    if acls.len() > 1 && !is_confirmed {
        super::complain(&format!("these ACLs match:\n  {}", text(&acls).join("\n  ")));
        confirm(format!("Delete {} ACLs?", acls.len())).await?;
    }
    // Each filter names one listed ACL. A wider filter could delete an ACL that was added after the confirmation.
    let filters: Vec<AclFilter> = acls.into_iter().map(AclFilter::from).collect();
    report(connect, "deleted", admin.delete_acls(&filters).await?.into_iter().map(|(_, outcome)| outcome))
}

/// Prints the ACLs that were changed, and each distinct error once.
fn report(
    connect: &ConnectFlags,
    done: &str,
    outcomes: impl Iterator<Item = millrace_client::Result<Vec<Acl>>>,
) -> Result<(), CliError> {
    let mut outcomes = outcomes.collect::<Vec<_>>();
    let mut failures = Failures::default();
    outcomes.dedup();
    let changed = outcomes.into_iter().filter_map(|outcome| failures.keep(outcome.map_err(CliError::from)));
    let changed: Vec<Acl> = changed.flatten().collect();
    if !changed.is_empty() {
        print(connect, &changed, Some(done))?;
    }
    failures.end()
}

fn print(connect: &ConnectFlags, acls: &[Acl], done: Option<&str>) -> Result<(), CliError> {
    if !connect.json {
        let title = done.map(|done| format!("{done}:"));
        return connect.print(&json!(null), || title.into_iter().chain(text(acls)).collect::<Vec<_>>());
    }
    acls.iter().try_for_each(|acl| {
        let mut document = to_json(acl);
        if let Some(done) = done {
            document["result"] = done.into();
        }
        connect.print(&document, String::new)
    })
}

fn text(acls: &[Acl]) -> Vec<String> {
    let heads = ["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"];
    let row = |acl: &Acl| {
        let permission = acl.permission.name();
        let operation = acl.operation.name();
        let kind = acl.resource_type.name();
        [&acl.principal, permission, operation, kind, &acl.resource_name, acl.pattern_type.name(), &acl.host]
            .map(str::to_owned)
    };
    table(&std::iter::once(heads.map(str::to_owned)).chain(acls.iter().map(row)).map(Vec::from).collect::<Vec<_>>())
}
