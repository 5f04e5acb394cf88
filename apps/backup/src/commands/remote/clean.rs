//! `millrace remote clean`: deletes the objects that may have records which their log lacks (rule B7).

use clap::Args;
use millrace_cli::connect::print;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_REFUSED;
use millrace_tier::Request;
use millrace_tier::restore::{Archive, Discrepancy};
use serde_json::json;

use super::check::{Contents, Report, contents};
use super::store::StoreFlags;
use super::work::{bar, each};

/// Flags of `millrace remote clean`.
#[derive(Debug, Args)]
pub(super) struct CleanArgs {
    /// The store, as `remote.store.url`.
    url: String,
    /// Only the objects whose paths begin with this, such as the folder of one topic.
    #[arg(long, value_name = "PATH", default_value = "", hide_default_value = true, allow_hyphen_values = true)]
    below: String,
    /// Delete them. Without this flag they are only listed.
    #[arg(long)]
    yes: bool,
    /// Only list them, which is the default.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreFlags,
}

pub(super) fn run(args: &CleanArgs) -> Result<(), CliError> {
    let store = args.store.open(&args.url)?;
    let archive = Archive(&|request| store.call(request));
    let Contents { mut partitions, corrupt_point, .. } = contents(archive, &mut Report::default())?;
    if let Some(path) = corrupt_point {
        let text = format!(
            "{path} cannot be read and may need any object, so nothing is deleted\n  Put it back, or delete it."
        );
        return Err(CliError::with_code(EXIT_REFUSED, text));
    }
    partitions.retain(|(partition_path, _)| {
        partition_path.folder().starts_with(&args.below) || args.below.starts_with(partition_path.folder())
    });
    let mut paths = Vec::new();
    for audit in each(&bar("partitions", partitions.len()), &partitions, |(partition_path, manifests)| {
        archive.audit_with_points(partition_path, manifests, false)
    })? {
        // The unexplained objects of a damaged partition may be its only whole copy.
        let is_damaged =
            |flaw: &Discrepancy| matches!(flaw, Discrepancy::Missing | Discrepancy::Size(..) | Discrepancy::Corrupt(_));
        if let Some((path, _)) = audit.flaws.iter().find(|(_, flaw)| is_damaged(flaw)) {
            let hint = millrace_cli::suggested::about_operands("Run `millrace remote check URL`.");
            let text = format!("{path} is missing or corrupt, so nothing is deleted\n  {hint}");
            return Err(CliError::with_code(EXIT_REFUSED, text));
        }
        let unexplained =
            audit.flaws.into_iter().filter(|(_, flaw)| *flaw == Discrepancy::Unexplained).map(|(path, _)| path);
        paths.extend(unexplained.filter(|path| path.starts_with(&args.below)));
    }
    if args.yes {
        each(&bar("deleting", paths.len()), &paths, |path| archive.call(&Request::Delete(path.clone())))?;
    }
    let done = if args.yes { "deleted" } else { "nothing has changed; --yes deletes them" };
    let summary = format!("unexplained objects: {}, {done}", paths.len());
    print(args.json, &json!({"objects": paths, "deleted": args.yes}), || [&paths[..], &[summary]].concat())
}
