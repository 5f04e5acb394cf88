//! `millrace adopt verify`, `return` and `jobs`. A broker runs the job, and the command only watches it.

use clap::Args;
use millrace_cli::admin::AdminFlags;
use millrace_cli::connect::{block_on, print, quietly};
use millrace_cli::counted::counted;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::{EXIT_REFUSED, EXIT_UNREACHABLE};
use millrace_cli::{CliResult, complain};
use millrace_server::clock::Clock;
use serde_json::json;

use super::lists::{WaiveFlags, finding, passed_over, section};
use super::status::{INTERVAL, LINE_INTERVAL, time};
use crate::service::{AdoptionJob, JobKind, JobState};

const JOBS: &str = "adoption/jobs";

/// Flags of `millrace adopt verify` and `return`.
#[derive(Debug, Args)]
pub(super) struct JobArgs {
    /// Names of the topics.
    topics: Vec<String>,
    /// Take all topics.
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// Only start the job. `millrace adopt jobs` shows its progress.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    waive: WaiveFlags,
}

pub(super) fn run(flags: &AdminFlags, kind: JobKind, args: &JobArgs) -> CliResult {
    let mut body = json!({"topics": args.topics, "all": args.all || args.topics.is_empty()});
    if !args.waive.waive.is_empty() {
        body["waive"] = json!(args.waive.waive);
    }
    let job: AdoptionJob = flags.ask("POST", &format!("adoption/{}", kind.name()), Some(&body))?;
    let show = |job: &AdoptionJob| print(flags.json, &json!(job), || text(job));
    if args.no_wait {
        return quietly(show(&job));
    }
    block_on(async {
        let job = wait(flags, job).await?;
        let shown = show(&job);
        let failure = match job.state {
            JobState::Running | JobState::Done => return shown,
            JobState::Differs => [&["the clusters differ".to_owned()], &job.errors[..]].concat().join("\n  "),
            JobState::Cancelled => format!("the {} was cancelled", kind.name()),
            JobState::Failed => format!("cannot {}:\n  {}", kind.name(), job.errors.join("\n  ")),
        };
        Err(CliError::with_code(EXIT_REFUSED, failure))
    })
}

async fn wait(flags: &AdminFlags, mut job: AdoptionJob) -> Result<AdoptionJob, CliError> {
    let clock = Clock::start();
    let mut seen = clock.instant();
    let mut line = clock.instant();
    while job.state == JobState::Running {
        if seen.since(line) >= LINE_INTERVAL {
            line = seen;
            complain(&summary(&job));
        }
        tokio::time::sleep(INTERVAL).await;
        match flags.get::<Vec<AdoptionJob>>(JOBS).await.map(|jobs| jobs.into_iter().find(|one| one.id == job.id)) {
            Ok(Some(newer)) => {
                job = newer;
                seen = clock.instant();
            }
            Err(error) if error.code != EXIT_UNREACHABLE => return Err(error),
            _ if clock.instant().since(seen) < flags.timeout() => {}
            _ => {
                let message = format!("broker {} ran the job, and is unreachable or has restarted", job.broker);
                return Err(CliError::with_code(EXIT_UNREACHABLE, format!("{message}: run the command again")));
            }
        }
    }
    Ok(job)
}

pub(super) fn list(flags: &AdminFlags, cancel: bool) -> Result<(), CliError> {
    let jobs: Vec<AdoptionJob> = flags.ask(if cancel { "DELETE" } else { "GET" }, JOBS, None)?;
    print(flags.json, &json!(jobs), || match jobs.split_first() {
        Some((last, earlier)) => {
            [text(last), section("Errors:", &last.errors), section("Earlier jobs:", earlier.iter().map(summary))]
                .concat()
        }
        None => vec!["No running broker knows a job.".to_owned()],
    })
}

fn summary(job: &AdoptionJob) -> String {
    let took = time(Some(job.seconds));
    let records = counted(job.records, "record");
    let state = match job.state {
        JobState::Running => {
            let percent = job.offsets_done.saturating_mul(100) / job.offsets.max(1);
            let left = job.seconds_left.map(|left| format!(", {} left", time(Some(left))));
            format!("running on broker {}, {percent} % done{}", job.broker, left.unwrap_or_default())
        }
        JobState::Done if job.kind == JobKind::Verify && job.warnings.len() + job.unmet.len() > 0 => {
            format!("equal as far as compared, after {took}")
        }
        JobState::Done if job.kind == JobKind::Verify => format!("equal, after {took}"),
        JobState::Done => format!("done after {took}"),
        JobState::Differs => format!("differences in {}, after {took}", counted(job.differing, "partition")),
        JobState::Failed => format!("failed after {took}"),
        JobState::Cancelled => format!("cancelled after {took}"),
    };
    let work = match job.kind {
        JobKind::Verify => format!("{records} compared"),
        JobKind::Return => {
            format!("{records} written and {} set at the source", counted(job.group_offsets, "group offset"))
        }
    };
    let topics = counted(job.topics, "topic");
    let partitions = counted(job.partitions, "partition");
    format!("{} of {topics} with {partitions}: {state}; {work}", job.kind.name())
}

fn text(job: &AdoptionJob) -> Vec<String> {
    let advice = "`millrace adopt recopy TOPIC` replaces a topic here by the source's.";
    let differences = finding("Differences:", job.differences.clone(), job.differing.try_into().unwrap_or(0), advice);
    [vec![summary(job)], differences, section("Notes:", &job.warnings), passed_over(&job.unmet)].concat()
}
