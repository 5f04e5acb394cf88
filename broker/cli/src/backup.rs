//! `millrace backup`: takes and lists the restore points of a running cluster.

use std::time::Duration;

use clap::{Args, Subcommand};
use millrace_services::backup::{PointOrder, RestorePoints, Step, StepResult};
use serde_json::{Value, json};

use crate::CliResult;
use crate::admin::AdminFlags;
use crate::connect::{print, quietly, table};
use crate::error::CliError;
use crate::exit_code::EXIT_UNREACHABLE;
use crate::remote::time;

const PATH: &str = "restore-points";

/// The limits of the time between two looks at the points. Each lists a folder of the store.
const POLLS: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(5)];

/// Flags of `millrace backup`.
#[derive(Debug, Args)]
pub struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
    #[command(flatten)]
    admin: AdminFlags,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Take a restore point with all that is acknowledged by now, and wait until the store has it.
    Create {
        /// How long to wait for the point.
        #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = crate::values::seconds)]
        wait: u64,
        /// Give up a restore that has not ended. The point then has only what is restored so far.
        #[arg(long)]
        end_restore: bool,
    },
    /// List the restore points.
    List,
}

/// Runs the command.
///
/// # Errors
/// The cluster cannot take a point, or has not done so in time.
pub(super) fn run(args: &BackupArgs) -> CliResult {
    let found = match args.command {
        BackupCommand::Create { wait, end_restore } => {
            if end_restore {
                args.admin.ask::<StepResult>("POST", "restore", Some(&json!(Step::End)))?;
            }
            create(&|order| args.admin.ask("POST", PATH, Some(order)), Duration::from_secs(wait))
        }
        BackupCommand::List => args.admin.ask("GET", PATH, None),
    };
    quietly(found.and_then(|found| print(args.admin.json, &json!(found), || lines(&found))))
}

/// Orders a point through `post`, and waits for it.
pub(crate) fn create(
    post: &dyn Fn(&Value) -> Result<RestorePoints, CliError>,
    wait: Duration,
) -> Result<RestorePoints, CliError> {
    let (mut waited, ask) = (Duration::ZERO, |since| post(&json!(PointOrder { since })));
    let RestorePoints { now: since, points: earlier, .. } = ask(None)?;
    loop {
        let pause = (waited / 4).clamp(POLLS[0], POLLS[1]);
        std::thread::sleep(pause);
        waited += pause;
        // A point that was there before is from a clock that is ahead.
        let found: RestorePoints = ask(Some(earlier.first().map_or(since, |old| since.max(old.taken_at + 1))))?;
        if found.points.iter().any(|one| one.taken_at >= since && earlier.iter().all(|old| old.path != one.path)) {
            return Ok(found);
        }
        if waited >= wait {
            let cause = found.problem.map(|cause| format!(": {cause}")).unwrap_or_default();
            let text = format!("the restore point is not published yet{cause}\n  The broker goes on trying.");
            return Err(CliError::with_code(EXIT_UNREACHABLE, text));
        }
    }
}

fn lines(found: &RestorePoints) -> Vec<String> {
    let mut rows = vec![["TAKEN AT", "AGE", "POINT"].map(str::to_owned).to_vec()];
    rows.extend(found.points.iter().map(|point| {
        vec![time(point.taken_at), format!("{} s", (found.now - point.taken_at).max(0) / 1_000), point.path.clone()]
    }));
    let mut lines =
        if found.points.is_empty() { vec!["the cluster has no restore point".to_owned()] } else { table(&rows) };
    let untiered = (!found.untiered.is_empty()).then(|| found.untiered.join(", "));
    lines.extend(untiered.map(|names| format!("not tiered, so empty after a restore: {names}")));
    let stopped = (!found.without_uploads.is_empty()).then(|| found.without_uploads.join(", "));
    lines.extend(stopped.map(|names| format!("uploads are disabled, so a restore lacks their newer records: {names}")));
    let local = "the store is in the broker's data directory, and is lost with it: set remote.store.url";
    lines.extend(found.is_store_local.then(|| local.to_owned()));
    lines
}
