//! `millrace group delete --idle`: lists or deletes the groups that have not been used for some time.

use std::time::Duration;

use clap::Args;
use millrace_client::Admin;
use serde::Deserialize;
use serde_json::{Value, json};

use super::admin::through;
use super::complain;
use super::connect::{ConnectFlags, settle};
use super::error::CliError;
use super::lag::age;
use super::missing::{Kind, explain};

/// The most groups in one request, so that it does not occupy a coordinator's thread for long.
const GROUPS_PER_REQUEST: usize = 500;

/// The flags that select unused groups.
#[derive(Debug, Args)]
pub(super) struct IdleFlags {
    /// The consumer groups that have had no member and no commit for this time, such as 1d. They are only listed,
    /// unless --yes is given.
    #[arg(long, value_name = "TIME", value_parser = crate::values::delay)]
    idle: Option<Duration>,
    /// Only the idle groups whose ids begin with this.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    prefix: Option<String>,
    /// Delete the idle groups and their offsets.
    #[arg(long)]
    yes: bool,
    /// Only list the idle groups, which is the default.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

#[derive(Deserialize)]
struct Listing {
    groups: Vec<Row>,
    unknown: Vec<Value>,
}

#[derive(Deserialize)]
struct Row {
    id: String,
    protocol_type: String,
    idle_seconds: Option<u64>,
}

pub(super) async fn delete_idle(connect: &ConnectFlags, admin: &Admin, flags: &IdleFlags) -> Result<(), CliError> {
    let Listing { mut groups, unknown } = through(admin, "GET", "groups?state=Empty").await?;
    groups.retain(|row| row.protocol_type != "share" && row.id.starts_with(flags.prefix.as_deref().unwrap_or("")));
    if !unknown.is_empty() {
        complain("some coordinators cannot be asked, so their groups are left out");
    }
    let undated = groups.iter().filter(|row| row.idle_seconds.is_none()).count();
    if undated > 0 {
        complain(&format!(
            "{undated} group(s) without members are left out: a transaction or an adoption uses them, or a broker has \
             an older release"
        ));
    }
    groups.retain(|row| row.idle_seconds.is_some_and(|seconds| Some(Duration::from_secs(seconds)) >= flags.idle));
    if groups.is_empty() {
        complain("no group has been idle for so long");
        return Ok(());
    }
    if flags.yes {
        let mut outcomes = Vec::new();
        for rows in groups.chunks(GROUPS_PER_REQUEST) {
            let names: Vec<&str> = rows.iter().map(|row| row.id.as_str()).collect();
            outcomes.extend(explain(admin, Kind::Group, admin.delete_groups(&names).await?).await);
        }
        return settle(connect, "deleted", outcomes);
    }
    for Row { id, idle_seconds, .. } in &groups {
        let time = age(idle_seconds.map(|seconds| seconds as f64));
        connect.print(&json!({"name": id, "idle_seconds": idle_seconds}), || format!("{id}: idle for {time}"))?;
    }
    complain(&format!("nothing is deleted; --yes deletes these {} group(s) and their offsets", groups.len()));
    Ok(())
}
