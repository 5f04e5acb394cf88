//! `millrace backup`: takes, shows and deletes the restore points of a running cluster.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use millrace_cli::CliResult;
use millrace_cli::admin::AdminFlags;
use millrace_cli::connect::{print, quietly, table};
use millrace_cli::error::CliError;
use millrace_cli::exit_code::{EXIT_REFUSED, EXIT_UNREACHABLE};
use millrace_cli::http::segment;
use millrace_cli::printer::complain;
use millrace_services::undo::RestorePoint;
use serde_json::{Value, json};

use super::remote::time;
use crate::service::{Erasure, PointContents, PointOrder, RestorePoints, Step, StepResult};

const PATH: &str = "restore-points";

/// The limits of the time between two looks at the points. Each lists a folder of the store.
const POLLS: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(5)];
/// The wait after which the command says what delays the point.
const SILENCE: Duration = Duration::from_secs(10);

/// Flags of `millrace backup`.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
    #[command(flatten)]
    admin: AdminFlags,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Take a restore point with all that is acknowledged by now, and wait until the store has it.
    Create {
        /// Name the point. It then stays until it is deleted.
        #[arg(long)]
        name: Option<String>,
        /// How long to wait for the point.
        #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = millrace_cli::values::seconds)]
        wait: u64,
        /// Give up a restore that has not ended. The point then has only what is restored so far.
        #[arg(long)]
        end_restore: bool,
        /// Succeed although the point lacks the newest records of some partitions.
        #[arg(long)]
        accept_loss: bool,
    },
    /// List the restore points.
    List,
    /// Show the topics and groups of a restore point.
    Show {
        /// Id, name or path of the point.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        point: String,
    },
    /// Delete a restore point.
    Delete {
        /// Id, name or path of the point.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        point: String,
    },
    /// Erase a topic from all restore points, so that its deleted records leave the store.
    Erase {
        /// Name of the topic. Each topic that has had this name is erased.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        topic: String,
        /// Confirm that this cannot be undone.
        #[arg(long, required = true)]
        yes: bool,
    },
}

/// Runs the command.
///
/// # Errors
/// The cluster cannot take a point, or has not done so in time.
pub(crate) fn run(args: &BackupArgs) -> CliResult {
    quietly(dispatch(&args.admin, &args.command))
}

fn dispatch(admin: &AdminFlags, command: &BackupCommand) -> Result<(), CliError> {
    match command {
        BackupCommand::Create { name, wait, end_restore, accept_loss } => {
            if *end_restore {
                admin.ask::<StepResult>("POST", "restore", Some(&json!(Step::End)))?;
            }
            let found =
                create_named(&|order| admin.ask("POST", PATH, Some(order)), name.clone(), Duration::from_secs(*wait))?;
            let printed = print(admin.json, &json!(found), || lines(&found));
            if found.left_out.is_empty() {
                return printed;
            }
            let text =
                format!("the point is published, but lacks the newest records of\n  {}", found.left_out.join("\n  "));
            if *accept_loss {
                millrace_cli::complain(&text);
                return printed;
            }
            Err(CliError::with_code(EXIT_REFUSED, text))
        }
        BackupCommand::List => {
            let found: RestorePoints = admin.ask("GET", PATH, None)?;
            print(admin.json, &json!(found), || lines(&found))
        }
        BackupCommand::Show { point } => {
            let found: PointContents = admin.ask("GET", &format!("{PATH}/{}", segment(point)), None)?;
            print(admin.json, &json!(found), || contents(&found))
        }
        BackupCommand::Delete { point } => {
            let gone: RestorePoint = admin.ask("DELETE", &format!("{PATH}/{}", segment(point)), None)?;
            print(admin.json, &json!(gone), || format!("deleted {}", gone.path))
        }
        // The broker waits for some seconds in each request.
        BackupCommand::Erase { topic, yes: _ } => loop {
            let erasure: Erasure = admin.ask("DELETE", &format!("topics/{}/{PATH}", segment(topic)), None)?;
            if erasure.points == Some(0) {
                return Err(CliError::missing(format!("no restore point has a topic {topic}")));
            }
            if let Some(count) = erasure.points {
                let note = if erasure.exists { "; the topic exists, so later points can have it again" } else { "" };
                return print(admin.json, &json!(erasure), || {
                    format!("erased {topic} from {count} restore point(s){note}")
                });
            }
        },
    }
}

/// Orders a point through `post`, and waits for it.
pub(crate) fn create(
    post: &dyn Fn(&Value) -> Result<RestorePoints, CliError>,
    wait: Duration,
) -> Result<RestorePoints, CliError> {
    create_named(post, None, wait)
}

/// The new point is the first of the result, even if the schedule has taken a later one.
fn create_named(
    post: &dyn Fn(&Value) -> Result<RestorePoints, CliError>,
    name: Option<String>,
    wait: Duration,
) -> Result<RestorePoints, CliError> {
    let mut waited = Duration::ZERO;
    let mut order = PointOrder { since: None, name };
    let RestorePoints { now, points: earlier, .. } = post(&json!(order))?;
    // A point that was there before is from a clock that is ahead.
    order.since = Some(earlier.first().map_or(now, |old| now.max(old.taken_at + 1)));
    let mut has_told = false;
    loop {
        let pause = (waited / 4).clamp(POLLS[0], POLLS[1]);
        std::thread::sleep(pause);
        waited += pause;
        let mut found = post(&json!(order))?;
        let is_new = |one: &RestorePoint| order.is_met_by(one) && earlier.iter().all(|old| old.path != one.path);
        if let Some(at) = found.points.iter().position(is_new) {
            found.points[..=at].rotate_right(1);
            return Ok(found);
        }
        if let Some(cause) = found.problem.as_ref().filter(|_| waited >= SILENCE && !has_told) {
            complain(&format!("waiting up to {} s for the restore point: {cause}", wait.as_secs()));
            has_told = true;
        }
        if waited >= wait {
            let cause = found.problem.map(|cause| format!(": {cause}")).unwrap_or_default();
            let text = format!("the restore point is not published yet{cause}\n  The broker goes on trying.");
            return Err(CliError::with_code(EXIT_UNREACHABLE, text));
        }
    }
}

fn contents(point: &PointContents) -> Vec<String> {
    let mut rows = vec![["TOPIC", "PARTITION", "START", "END", "NOTE"].map(str::to_owned).to_vec()];
    for topic in &point.topics {
        let note = if topic.deleted { "deleted since" } else { "" };
        if topic.partitions.is_empty() {
            rows.push([topic.name.as_str(), "-", "-", "-", "only its settings"].map(str::to_owned).to_vec());
        }
        rows.extend(topic.partitions.iter().enumerate().map(|(number, one)| {
            vec![topic.name.clone(), number.to_string(), one.start.to_string(), one.end.to_string(), note.to_owned()]
        }));
    }
    let mut lines = vec![format!("{}, taken at {}", point.path, time(point.taken_at))];
    lines.extend(table(&rows));
    lines.extend(point.groups.iter().map(|group| {
        format!("{}group {}: {}", if group.share { "share " } else { "" }, group.id, group.topics.join(", "))
    }));
    lines.extend(point.left_out.iter().map(|one| format!("left out: {one}")));
    lines.extend(without_deliveries(&point.without_deliveries));
    lines
}

/// The line about the share groups of which a point has only start offsets.
pub(super) fn without_deliveries(groups: &[String]) -> Option<String> {
    let text = "only start offsets are saved, so finished jobs of these share groups may run again";
    (!groups.is_empty()).then(|| format!("{text}: {}", groups.join(", ")))
}

fn lines(found: &RestorePoints) -> Vec<String> {
    let mut rows = vec![["TAKEN AT", "AGE", "POINT", "KIND", "EXPIRES BY", "PATH"].map(str::to_owned).to_vec()];
    rows.extend(found.points.iter().map(|point| {
        let age = format!("{} s", (found.now - point.taken_at).max(0) / 1_000);
        let kind = point.name.as_ref().map(|name| format!("named {name}")).or_else(|| point.kind.clone());
        let [kind, expiry] = [kind, point.expires_at.map(time)].map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        let id = point.id.clone().unwrap_or_else(|| "-".to_owned());
        vec![time(point.taken_at), age, id, kind, expiry, point.path.clone()]
    }));
    let mut lines =
        if found.points.is_empty() { vec!["the cluster has no restore point".to_owned()] } else { table(&rows) };
    let untiered = (!found.untiered.is_empty()).then(|| found.untiered.join(", "));
    lines.extend(untiered.map(|names| format!("not tiered, so empty after a restore: {names}")));
    let hint = "  remote.backup.all.enable=true on the cluster backs up every topic";
    lines.extend((!found.untiered.is_empty()).then(|| hint.to_owned()));
    let stopped = (!found.without_uploads.is_empty()).then(|| found.without_uploads.join(", "));
    lines.extend(stopped.map(|names| format!("uploads are disabled, so a restore lacks their newer records: {names}")));
    lines.extend(without_deliveries(&found.without_deliveries));
    let local = "the store is in the broker's data directory, and is lost with it: set remote.store.url";
    lines.extend(found.is_store_local.then(|| local.to_owned()));
    lines.extend(found.early_end.clone());
    lines
}
