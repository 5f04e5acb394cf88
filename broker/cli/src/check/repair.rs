//! `millrace repair`: repairs what `millrace check` finds in the data directory of a stopped broker.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Args;
use millrace_metadata::RecreatedTopic;
use millrace_server::error::chain;
use millrace_storage::LockedDir;
use millrace_types::shell::fill;
use serde_json::{Value, json};

use super::report::Report;
use super::{directory, load, unchecked};
use crate::CliResult;
use crate::connect::print;
use crate::error::CliError;
use crate::exit_code::EXIT_REFUSED;

/// Flags of `millrace repair`.
#[derive(Debug, Args)]
#[command(
    after_help = "Exit code 0: repaired, or nothing to repair. 1: the repair has failed. 3: it could not begin, as \
                        when a broker uses the directory. 5: nothing has changed, since --accept-loss is missing."
)]
pub struct RepairArgs {
    /// The data directory [default: as for `millrace serve`].
    directory: Option<PathBuf>,
    /// Repair the directory, and give up what is lost. Without this flag nothing changes.
    #[arg(long)]
    accept_loss: bool,
    /// Only say what would be lost, and exit with 0 if a repair is possible.
    #[arg(long, conflicts_with = "accept_loss")]
    dry_run: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Prints what a repair does and loses, and with `--accept-loss` carries it out.
///
/// # Errors
/// The flag is missing, or the directory cannot be repaired.
pub(crate) fn run(args: &RepairArgs) -> CliResult {
    let config = load(args.directory.as_deref())?;
    let root = &config.data_dir;
    // This refuses any other directory before the exclusive lock creates its file.
    let mut locked = LockedDir::inspect(root).map_err(unchecked)?;
    if args.accept_loss {
        refuse_other_owner(root)?;
        drop(locked);
        locked = LockedDir::lock(root).map_err(unchecked)?;
    }
    let (plan, is_possible) = directory::check(&config, &locked);
    let is_due = args.accept_loss && !plan.repairs.is_empty();
    if !(is_due && args.json) {
        print(args.json, &document(&plan, false), || preview(&plan))?;
    }
    if !is_possible {
        return Err(CliError::new("the directory cannot be repaired, and nothing has changed").into());
    }
    if !is_due {
        let text = fill(
            "nothing has changed; confirm with `millrace repair DIR --accept-loss`",
            &[("DIR", &root.to_string_lossy())],
        );
        let is_done = args.dry_run || plan.repairs.is_empty();
        return if is_done { Ok(()) } else { Err(CliError::with_code(EXIT_REFUSED, text).into()) };
    }
    let done = directory::repair(&config, &locked).map_err(|error| {
        let advice = "No record was removed without a copy. Free space or replace the disk, and run the command again.";
        CliError::new(format!("the repair has stopped: {}\n  {advice}", chain(&*error)))
    })?;
    let kept = done.originals.iter().map(|copy| format!("original: {}", root.join(copy).display()));
    let extent = if done.left.is_empty() { "" } else { " as far as this command can" };
    let summary = format!("{} is repaired{extent}; start its broker", root.display());
    Ok(print(args.json, &document(&done, true), || kept.chain([summary]).collect::<Vec<_>>())?)
}

/// The broker could not open the files that the superuser would create.
fn refuse_other_owner(root: &Path) -> Result<(), CliError> {
    let owner = std::fs::metadata(root.join("LOCK")).or_else(|_| std::fs::metadata(root))?.uid();
    if owner != 0 && rustix::process::geteuid().is_root() {
        return Err(CliError::new(format!(
            "{} belongs to the user {owner}; run the repair as that user",
            root.display()
        )));
    }
    Ok(())
}

fn preview(plan: &Report) -> Vec<String> {
    let topic = |RecreatedTopic { id, name, partitions, has_settings }: &RecreatedTopic| {
        let settings = if *has_settings {
            ""
        } else {
            "; its settings are lost: until you set them, it keeps all records and checks no condition or lock"
        };
        format!("topic: {id} returns as {name}, with {partitions} partitions{settings}")
    };
    let mut lines: Vec<String> =
        plan.findings.iter().map(|it| format!("found: {}: {}", it.file.display(), it.what)).collect();
    lines.extend(plan.repairs.iter().map(|(file, step)| format!("repair: {}: {step}", file.display())));
    lines.extend(plan.topics.iter().map(topic));
    lines.extend(plan.losses.iter().map(|loss| format!("loss: {}", loss.what)));
    lines.extend(plan.left.iter().map(|way| format!("not repaired: {way}")));
    if plan.repairs.is_empty() {
        lines.push(format!("{}: there is nothing that this command repairs", plan.root.display()));
    } else if plan.losses.is_empty() {
        lines.push("The repair loses nothing.".to_owned());
    }
    lines
}

fn document(report: &Report, is_repaired: bool) -> Value {
    let topic = |RecreatedTopic { id, name, partitions, has_settings }: &RecreatedTopic| json!({"id": id, "name": name, "partitions": partitions, "has_settings": has_settings});
    let step = |(file, step): &(PathBuf, String)| json!({"file": file.display().to_string(), "what": step});
    let originals = report.originals.iter().filter(|_| is_repaired).map(|copy| copy.display().to_string());
    json!({
        "data_dir": report.root.display().to_string(),
        "repaired": is_repaired,
        "findings": report.json()["findings"],
        "repairs": report.repairs.iter().map(step).collect::<Vec<_>>(),
        "topics": report.topics.iter().map(topic).collect::<Vec<_>>(),
        "losses": report.losses,
        "originals": originals.collect::<Vec<_>>(),
        "left": report.left,
    })
}
