//! `millrace queue`: sets up job queues, shows their jobs, and sends dead ones again.

use clap::{Args, Subcommand};
use millrace_services::queues::{Jobs, NewQueue, Queue, Redrive, Redriven};
use serde_json::{Value, json};

use super::CliResult;
use super::admin::AdminFlags;
use super::connect::{key_value, print, quietly, table};
use super::error::CliError;
use super::http::segment;

/// Flags of `millrace queue`.
#[derive(Debug, Args)]
pub struct QueueArgs {
    #[command(flatten)]
    flags: AdminFlags,
    #[command(subcommand)]
    command: QueueCommand,
}

#[derive(Debug, Subcommand)]
enum QueueCommand {
    /// Set up a share group with back-off and dead letters, and create its topics. Run it again to change settings.
    #[command(after_help = "Examples:\n  millrace queue create emails --delayed\n  \
                            millrace queue create billing --topic orders --ordered --set share.retry.backoff.ms=5s")]
    #[command(alias = "alter")]
    Create {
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
        /// A setting of the group; may be repeated.
        #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
        set: Vec<(String, String)>,
    },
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
    },
    /// Append the dead jobs to their topics again.
    #[command(after_help = "Example:\n  millrace queue redrive emails")]
    Redrive {
        /// Id of the share group.
        group: String,
        /// Send nothing, and no longer count the present dead letters as dead jobs.
        #[arg(long)]
        discard: bool,
    },
}

/// Runs the command.
///
/// # Errors
/// The cluster refused the request or cannot be reached, or a dead job cannot be sent.
pub(super) fn run(QueueArgs { flags, command }: &QueueArgs) -> CliResult {
    let path = |group: &str| format!("queues/{}", segment(group));
    let show = |queue: Queue| print(flags.json, &json!(queue), || describe(&queue));
    quietly(match command {
        QueueCommand::Create { group, topic, partitions, ordered, delayed, set } => {
            let configs = set.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
            let wanted = NewQueue {
                topic: topic.clone(),
                partitions: *partitions,
                ordered: *ordered,
                delayed: *delayed,
                configs,
            };
            flags.ask("PUT", &path(group), Some(&json!(wanted))).and_then(show)
        }
        QueueCommand::List => flags.ask("GET", "queues", None).and_then(|queues: Vec<Queue>| list(flags, &queues)),
        QueueCommand::Describe { group } => flags.ask("GET", &path(group), None).and_then(show),
        QueueCommand::Delete { group } => flags.ask("DELETE", &path(group), None).and_then(|_: Value| {
            print(flags.json, &json!({"deleted": group}), || format!("deleted queue {group}; its topics stay"))
        }),
        QueueCommand::Redrive { group, discard } => redrive(flags, &path(group), *discard),
    })
}

fn known(number: Option<i64>) -> String {
    number.map_or_else(|| "unknown".to_owned(), |number| number.to_string())
}

fn row(name: &str, jobs: &Jobs, last: String) -> Vec<String> {
    let counts = [jobs.delayed, jobs.running, jobs.retrying].map(|count| count.to_string());
    [name.to_owned(), known(jobs.waiting)].into_iter().chain(counts).chain([last]).collect()
}

fn head(first: &str, last: &str) -> Vec<String> {
    [first, "WAITING", "DELAYED", "RUNNING", "RETRYING", last].map(str::to_owned).to_vec()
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
    lines.push(format!("Dead jobs: {}", dead(queue)));
    lines.extend(queue.configs.iter().map(|(key, value)| format!("{key}={value}")));
    lines.extend(queue.problems.iter().map(|problem| format!("> {problem}")));
    lines
}

fn redrive(flags: &AdminFlags, path: &str, discard: bool) -> Result<(), CliError> {
    let (mut all, mut ends) = (Redriven::default(), None);
    loop {
        let step = flags.ask::<Redriven>("POST", &format!("{path}/redrive"), Some(&json!(Redrive { ends, discard })));
        let Redriven { sent, lost, .. } = all;
        if step.is_err() && sent + lost > 0 {
            crate::complain(&format!(
                "earlier steps have sent {sent} job(s), and skipped {lost} whose records are gone"
            ));
        }
        let step = step?;
        all = Redriven {
            sent: all.sent + step.sent,
            discarded: all.discarded + step.discarded,
            lost: all.lost + step.lost,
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
    if all.lost > 0 {
        return Err(CliError::new(format!(
            "{} job(s) could not be sent: their records or their topics are gone",
            all.lost
        )));
    }
    Ok(())
}
