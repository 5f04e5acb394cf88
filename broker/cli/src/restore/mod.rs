//! `millrace restore`: declares a data directory as restored, and gets back committed records that were set aside.
//!
//! The application of backups adds the restore of a cluster from its remote store.

mod records;

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand};
use millrace_metadata::config::LOG_DIR;
use millrace_node::journals::preview;
use millrace_server::config::{self, Config, Flags};
use millrace_storage::restored::{self, Evidence};
use millrace_storage::{DataDir, Disk, RealDisk, SET_ASIDE_DIR, SetAside};
use serde_json::json;

use super::CliResult;
use super::connect::{print, table};

/// Flags of `millrace restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    #[command(subcommand)]
    pub(crate) command: RestoreCommand,
}

/// The commands for a data directory.
#[derive(Debug, Subcommand)]
pub enum RestoreCommand {
    /// Mark a data directory as restored from a snapshot, before its broker starts. The broker then counts for no
    /// majority until it has caught up.
    Declare {
        /// The data directory [default: as for `millrace serve`].
        directory: Option<PathBuf>,
    },
    /// List the files with committed records that a broker has set aside. The broker may run.
    List {
        /// The data directory [default: as for `millrace serve`].
        directory: Option<PathBuf>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Print the records of such a file, or of a segment of an unknown log. `millrace produce TOPIC --json-input` reads
    /// them, and appends them to their partition.
    Print {
        /// The file.
        file: PathBuf,
        /// Also print the records of transactions that neither commit nor abort in the file.
        #[arg(long)]
        undecided: bool,
        /// Also print records with keys if the topic is compacted or unknown. Producing them replaces newer values.
        #[arg(long)]
        accept_overwrite: bool,
    },
}

/// Runs the command.
///
/// # Errors
/// The directory or file cannot be used.
pub fn run(command: &RestoreCommand) -> CliResult {
    match command {
        RestoreCommand::Declare { directory } => declare(data_dir(directory.as_ref())?),
        RestoreCommand::List { directory, json } => list(data_dir(directory.as_ref())?, *json),
        RestoreCommand::Print { file, undecided, accept_overwrite } => {
            Ok(records::print(file, *undecided, *accept_overwrite)?)
        }
    }
}

fn data_dir(given: Option<&PathBuf>) -> Result<PathBuf, millrace_server::error::StartError> {
    let root = given.map(|dir| ("DIRECTORY", LOG_DIR.name.to_owned(), dir.display().to_string()));
    Ok(Config::load(&Flags { config: None, values: root.into_iter().collect() }, config::variables())?.data_dir)
}

fn declare(root: PathBuf) -> CliResult {
    // The inspection refuses other directories, and keeps brokers out meanwhile.
    let _inspected = DataDir::inspect(&root)?;
    restored::mark(&RealDisk::open(&root)?, Evidence::Declared)?;
    Ok(print(false, &json!(null), || format!("{} is marked as restored; start its broker", root.display()))?)
}

fn list(root: PathBuf, as_json: bool) -> CliResult {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open_read_only(&root)?);
    let files = SetAside::list(&*disk)?;
    let image = if files.is_empty() { None } else { preview(&disk) };
    let mut rows = vec![["TOPIC", "PARTITION", "FROM", "TO", "FILE"].map(str::to_owned).to_vec()];
    let mut documents = Vec::new();
    for file in &files {
        let SetAside { partition, from, to, .. } = *file;
        let topic = image.as_ref().and_then(|image| image.topic_by_id(partition.topic));
        let topic = topic.map_or_else(|| partition.topic.to_string(), |topic| topic.name.to_string());
        let number = partition.partition;
        let path = root.join(SET_ASIDE_DIR).join(file.file_name()).display().to_string();
        documents.push(json!({"topic": topic, "partition": number, "from": from, "to": to, "file": path}));
        rows.push(vec![topic, number.to_string(), from.to_string(), to.to_string(), path]);
    }
    Ok(print(as_json, &json!(documents), || table(&rows))?)
}
