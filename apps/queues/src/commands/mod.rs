//! `millrace queue`: sets up job queues, shows their jobs, and sends dead ones again.

mod work;

mod tend;

use clap::{Args, Subcommand};
use millrace_cli::CliResult;
use millrace_cli::admin::AdminFlags;
use millrace_cli::connect::{key_value, print, quietly, table};
use millrace_cli::error::CliError;
use millrace_cli::http::segment;
use millrace_cli::lag::age;
use serde_json::{Value, json};

use crate::service::{Jobs, NewQueue, Queue, Redrive, Redriven};

/// Flags of `millrace queue`.
#[derive(Debug, Args)]
pub(crate) struct QueueArgs {
    #[command(flatten)]
    flags: AdminFlags,
    #[command(subcommand)]
    command: QueueCommand,
}

#[derive(Debug, Args)]
struct SetUp {
    /// Id of the share group.
    group: String,
    /// Topic of the jobs [default: the one that the group reads, or else its id].
    #[arg(long)]
    topic: Option<String>,
    /// Number of partitions of a new topic [default: num.partitions].
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Run the jobs of one key one after the other.
    #[arg(long)]
    ordered: bool,
    /// Deliver no job before the time of its timestamp.
    #[arg(long)]
    delayed: bool,
    /// A setting of the group, or of the topic of the jobs; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
    /// Make the change although it drops jobs or breaks their order.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Subcommand)]
enum QueueCommand {
    /// Set up a share group with back-off and dead letters, and create its topics. Run it again to change settings.
    #[command(after_help = "Examples:\n  millrace queue create emails --delayed\n  \
                            millrace queue create billing --topic orders --ordered --set share.retry.backoff.ms=5s")]
    Create(SetUp),
    /// Change the settings of a queue that exists.
    #[command(after_help = "Example:\n  millrace queue alter emails --set queue.max.bytes=10GiB")]
    Alter(SetUp),
    /// Run a command for each job.
    Work(work::WorkArgs),
    /// List the queues with the numbers of their jobs.
    #[command(after_help = "Example:\n  millrace queue list --json")]
    List,
    /// Show the jobs of a share group by partition, its settings, and the reasons why jobs do not move.
    #[command(after_help = "Example:\n  millrace queue describe emails")]
    Describe {
        /// Id of the share group.
        group: String,
    },
    /// Delete the share group and its settings. It must have no workers. The topics stay.
    #[command(after_help = "Example:\n  millrace queue delete emails")]
    Delete {
        /// Id of the share group.
        group: String,
        /// Delete it although it has unfinished jobs.
        #[arg(long)]
        force: bool,
    },
    /// Remove all unfinished jobs. Their records and the dead letters stay.
    #[command(after_help = "Example:\n  millrace queue purge emails --yes")]
    Purge {
        /// Id of the share group.
        group: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
        /// Only count the jobs that would be removed.
        #[arg(long, conflicts_with = "yes")]
        dry_run: bool,
    },
    /// Retry the failed jobs now, without the rest of their back-off.
    #[command(after_help = "Example:\n  millrace queue retry emails")]
    Retry {
        /// Id of the share group.
        group: String,
    },
    /// Append the dead jobs to their topics again.
    #[command(after_help = "Example:\n  millrace queue redrive emails")]
    Redrive {
        /// Id of the share group.
        group: String,
        /// Send nothing, and no longer count the present dead letters as dead jobs.
        #[arg(long)]
        discard: bool,
        /// Send jobs to a compacted or conditional topic too, where they replace newer values of their keys.
        #[arg(long, conflicts_with = "discard")]
        force: bool,
    },
}

fn set_up(flags: &AdminFlags, path: &str, args: &SetUp) -> Result<Queue, CliError> {
    let SetUp { partitions, ordered, delayed, force, .. } = *args;
    let configs = args.set.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
    let wanted = NewQueue { topic: args.topic.clone(), partitions, ordered, delayed, force, configs };
    flags.ask("PUT", path, Some(&json!(wanted)))
}

fn delete(flags: &AdminFlags, path: &str, group: &str, force: bool) -> Result<(), CliError> {
    flags.ask::<Value>("DELETE", &format!("{path}{}", if force { "?force=true" } else { "" }), None)?;
    print(flags.json, &json!({"deleted": group}), || {
        format!("deleted queue {group}; its topics stay, and a new queue on them runs the finished jobs again")
    })
}

/// Runs the command.
///
/// # Errors
/// The cluster refused the request or cannot be reached, or a dead job cannot be sent.
pub(super) fn run(QueueArgs { flags, command }: &QueueArgs) -> CliResult {
    let path = |group: &str| format!("queues/{}", segment(group));
    let show = |queue: Queue| print(flags.json, &json!(queue), || describe(&queue));
    quietly(match command {
        QueueCommand::Create(args) => set_up(flags, &path(&args.group), args).and_then(show),
        QueueCommand::Alter(args) => {
            let path = path(&args.group);
            flags.ask("GET", &path, None).and_then(|_: Value| set_up(flags, &path, args)).and_then(show)
        }
        QueueCommand::Work(args) => return work::work(flags, args),
        QueueCommand::List => flags.ask("GET", "queues", None).and_then(|queues: Vec<Queue>| list(flags, &queues)),
        QueueCommand::Describe { group } => flags.ask("GET", &path(group), None).and_then(show),
        QueueCommand::Purge { group, yes, dry_run } => return tend::purge(flags, &path(group), *yes, *dry_run),
        QueueCommand::Retry { group } => tend::retry(flags, &path(group)),
        QueueCommand::Delete { group, force } => delete(flags, &path(group), group, *force),
        QueueCommand::Redrive { group, discard, force } => redrive(flags, &path(group), *discard, *force),
    })
}

fn known(number: Option<i64>) -> String {
    number.map_or_else(|| "unknown".to_owned(), |number| number.to_string())
}

fn row(name: &str, jobs: &Jobs, last: String) -> Vec<String> {
    let delayed = (jobs.delayed > 0 || jobs.waiting.is_some()).then_some(jobs.delayed);
    let counts = [delayed, Some(jobs.running), Some(jobs.retrying)].map(known);
    let oldest = if jobs.oldest_due_seconds.is_some() { age(jobs.oldest_due_seconds) } else { known(None) };
    [name.to_owned(), known(jobs.waiting)].into_iter().chain(counts).chain([last, oldest]).collect()
}

fn head(first: &str, last: &str) -> Vec<String> {
    [first, "WAITING", "DELAYED", "RUNNING", "RETRYING", last, "OLDEST DUE"].map(str::to_owned).to_vec()
}

/// The dead letters, and the jobs that await theirs.
fn dead(queue: &Queue) -> String {
    match queue.dead_letter_topic {
        None => "not kept".to_owned(),
        Some(_) if queue.jobs.awaiting_dead_letter == 0 => known(queue.dead),
        Some(_) => format!("{}, and {} without a letter", known(queue.dead), queue.jobs.awaiting_dead_letter),
    }
}

fn list(flags: &AdminFlags, queues: &[Queue]) -> Result<(), CliError> {
    if flags.json {
        return queues.iter().try_for_each(|queue| print(true, &json!(queue), String::new));
    }
    let rows = queues.iter().map(|queue| row(&queue.id, &queue.jobs, dead(queue)));
    print(false, &json!(null), || table(&[head("QUEUE", "DEAD")].into_iter().chain(rows).collect::<Vec<_>>()))?;
    let problems = queues.iter().filter_map(|queue| Some(format!("{}: {}", queue.id, queue.problems.first()?)));
    problems.into_iter().try_for_each(|line| print(false, &json!(null), || line))
}

fn describe(queue: &Queue) -> Vec<String> {
    let rows = queue.partitions.iter().map(|one| {
        row(&format!("{}-{}", one.topic, one.partition), &one.jobs, one.jobs.awaiting_dead_letter.to_string())
    });
    let mut lines = table(&[head("PARTITION", "WITHOUT LETTER")].into_iter().chain(rows).collect::<Vec<_>>());
    lines.push(String::new());
    lines.push(format!("Workers: {}", known(queue.workers)));
    lines.push(format!("Dead jobs: {}", dead(queue)));
    lines.extend(queue.configs.iter().map(|(key, value)| format!("{key}={value}")));
    lines.extend(queue.problems.iter().map(|problem| format!("> {problem}")));
    lines
}

fn redrive(flags: &AdminFlags, path: &str, discard: bool, force: bool) -> Result<(), CliError> {
    let mut all = Redriven::default();
    let mut ends = None;
    loop {
        let step =
            flags.ask::<Redriven>("POST", &format!("{path}/redrive"), Some(&json!(Redrive { ends, discard, force })));
        let Redriven { sent, lost, .. } = all;
        if step.is_err() && sent + lost > 0 {
            millrace_cli::complain(&format!(
                "earlier steps have sent {sent} job(s), and skipped {lost} whose records are gone"
            ));
        }
        let step = step?;
        all = Redriven {
            sent: all.sent + step.sent,
            discarded: all.discarded + step.discarded,
            lost: all.lost + step.lost,
            refused: all.refused + step.refused,
            refusal: all.refusal.or(step.refusal),
            ..step
        };
        ends = Some(all.ends.clone());
        if all.remaining == 0 {
            break;
        }
    }
    let text = if discard {
        format!("discarded {} dead job(s)", all.discarded)
    } else {
        format!("sent {} dead job(s) again", all.sent)
    };
    print(flags.json, &json!(all), || text)?;
    let lost = all.lost;
    let lost = (lost > 0).then(|| format!("{lost} job(s) could not be sent: their records are gone"));
    let Some(why) = all.refusal else { return lost.map_or(Ok(()), |text| Err(CliError::new(text))) };
    lost.iter().for_each(|text| millrace_cli::complain(text));
    let text = format!("{} job(s) were refused, and stay dead until the next redrive: {why}", all.refused);
    Err(CliError::with_code(millrace_cli::exit_code::EXIT_REFUSED, text))
}
