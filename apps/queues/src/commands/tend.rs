//! `millrace queue purge` and `millrace queue retry`.

use millrace_cli::CliResult;
use millrace_cli::admin::AdminFlags;
use millrace_cli::connect::{print, quietly, run_to_end};
use millrace_cli::error::CliError;
use millrace_cli::password::confirm;
use serde_json::json;

use crate::service::{Purged, Queue, Retried};

pub(super) fn purge(flags: &AdminFlags, path: &str, is_confirmed: bool, dry_run: bool) -> CliResult {
    if !is_confirmed {
        let Queue { id, jobs, .. } = flags.ask("GET", path, None)?;
        let known = jobs.delayed + jobs.running + jobs.retrying + jobs.awaiting_dead_letter;
        let unfinished = jobs.waiting.map(|waiting| waiting + known);
        let count = unfinished.map_or_else(|| "all".to_owned(), |count| count.to_string());
        if dry_run {
            let document = json!({"dry_run": true, "unfinished": unfinished});
            return quietly(print(flags.json, &document, || format!("would purge {count} job(s)")));
        }
        let mut answer = Ok(());
        // A closed terminal must not pass for a yes, so the answer does not go through the runtime's result.
        run_to_end(async {
            answer = confirm(format!("Remove {count} unfinished job(s) of queue {id}?")).await;
            Ok(())
        })?;
        answer?;
    }
    let done: Purged = flags.ask("POST", &format!("{path}/purge"), None)?;
    quietly(print(flags.json, &json!(done), || match done.remaining {
        0 => format!("purged {} job(s)", done.purged),
        left => format!("purged {} job(s); {left} are newer, run, or wait for an open transaction", done.purged),
    }))
}

pub(super) fn retry(flags: &AdminFlags, path: &str) -> Result<(), CliError> {
    let done: Retried = flags.ask("POST", &format!("{path}/retry"), None)?;
    print(flags.json, &json!(done), || format!("ended the back-off of {} job(s)", done.retried))
}
