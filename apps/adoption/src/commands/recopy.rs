//! `millrace adopt recopy`: replaces a topic by a new mirror.

use millrace_cli::admin::AdminFlags;
use millrace_cli::connect::print;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_REFUSED;
use serde_json::json;

use super::lists::{range, section};
use crate::service::{Recopied, RecopyRequest};

pub(super) fn run(flags: &AdminFlags, topic: &str, confirm: bool, dry_run: bool) -> Result<(), CliError> {
    let request = RecopyRequest { topic: topic.to_owned(), confirm };
    let recopied: Recopied = flags.ask("POST", "adoption/recopy", Some(&json!(request)))?;
    print(flags.json, &json!(recopied), || {
        let (deletes, lost) = if recopied.done { ("Deleted", "are lost") } else { ("This deletes", "would be lost") };
        let head = format!("{deletes} {topic} and the offsets of its groups here, to copy them anew from the source.");
        let title = format!("These records {lost}, since the source lacks them:");
        [vec![head], section(&title, recopied.dropped.iter().map(range))].concat()
    })?;
    if recopied.done || dry_run {
        Ok(())
    } else {
        Err(CliError::with_code(EXIT_REFUSED, "nothing was changed; --yes confirms it"))
    }
}
