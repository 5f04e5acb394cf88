//! `millrace dev`: temporary brokers for tests.
//!
//! A killed process cannot clean up, so there are two, and each cleans up after the other. The user starts the *front*,
//! which only waits. Its child, the *worker*, has the directory, the brokers and the command.

mod cleanup;
mod front;
mod worker;

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use clap::Args;
use millrace_metadata::config::{CLEANUP_POLICY, CLUSTER_FILE, CLUSTER_JOIN, LOG_DIR, PEER_LISTENER};
use millrace_metadata::{NewTopic, check_topic_name};
use millrace_server::error::StartError;

use crate::CliResult;
use crate::connect::{key_value, run_to_end};

/// A function that starts brokers below a directory, and returns their addresses.
pub type StartCluster = fn(&ClusterArgs, &Path) -> Result<serde_json::Value, StartError>;

/// Flags of `dev`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  millrace dev --topic orders:3\n  millrace dev --brokers 3 -- pytest")]
pub struct DevArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Also exit when standard input ends. COMMAND then gets no input.
    #[arg(long)]
    exit_with_stdin: bool,
    /// Makes this process the worker of the front with this process id.
    #[arg(long, hide = true, requires = "worker_directory")]
    worker_of: Option<u32>,
    /// Makes this process remove the directory, and exit with this status of `waitpid`.
    #[arg(long, hide = true, requires = "worker_directory")]
    worker_status: Option<i32>,
    #[arg(long, hide = true)]
    worker_directory: Option<PathBuf>,
    /// Run this with the addresses in its environment, as in KAFKA_BOOTSTRAP_SERVERS, and exit with its code.
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// The flags that describe the brokers.
#[derive(Debug, Clone, Args)]
pub struct ClusterArgs {
    /// Number of brokers.
    #[arg(long, value_name = "1|3", default_value_t = 1, value_parser = brokers)]
    pub brokers: u8,
    /// A topic to create. May be repeated [default partitions: num.partitions].
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS[:compact]]", value_delimiter = ',', value_parser = topic)]
    pub topics: Vec<NewTopic>,
    /// A configuration key for all brokers, as num.partitions=3, or with ID: before it for one. An id or a port is that
    /// of the first broker, and the others get the following ones. May be repeated.
    #[arg(long, value_name = "[ID:]KEY=VALUE", value_parser = setting)]
    pub set: Vec<(String, String)>,
    /// Have Kafka's limits, defaults and delays, and refuse the settings that Kafka refuses.
    #[arg(long)]
    pub strict: bool,
}

fn brokers(text: &str) -> Result<u8, &'static str> {
    text.parse::<u8>().ok().filter(|count| matches!(count, 1 | 3)).ok_or("use 1 or 3")
}

fn topic(text: &str) -> Result<NewTopic, &'static str> {
    let mut parts = text.splitn(3, ':').map(str::trim);
    let mut topic = NewTopic::with_defaults(parts.next().unwrap_or_default());
    check_topic_name(&topic.name)
        .map_err(|_| "a name has 1 to 249 ASCII letters, digits, dots, underscores or hyphens")?;
    if let Some(count) = parts.next() {
        let count = count.parse::<i32>().ok().filter(|count| *count > 0);
        topic.partitions = count.ok_or("write the partitions as a number from 1 on, as in orders:3")?;
    }
    match parts.next() {
        Some(policy) if policy.eq_ignore_ascii_case("compact") => {
            topic.configs.push((CLEANUP_POLICY.name.to_owned(), Some("compact".to_owned())));
        }
        Some(_) => {
            return Err("only `compact` may follow the partitions; --set initial.topics=NAME:3:1 also takes replicas");
        }
        None => {}
    }
    Ok(topic)
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = key_value(text)?;
    let own = [LOG_DIR.name, "log.dirs", CLUSTER_FILE.name, CLUSTER_JOIN.name, PEER_LISTENER.name];
    if own.iter().any(|name| name.eq_ignore_ascii_case(key.rsplit(':').next().unwrap_or_default().trim())) {
        return Err("`millrace dev` sets this key itself; TMPDIR moves its data, and `millrace serve` takes all keys"
            .to_owned());
    }
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

pub(crate) fn run(args: &DevArgs, start: StartCluster) -> CliResult {
    match (&args.worker_directory, args.worker_of, args.worker_status) {
        (Some(directory), _, Some(status)) => cleanup::remove_and_exit(directory, ExitStatus::from_raw(status)),
        (Some(directory), Some(front), None) => run_to_end(worker::run(args, start, front, directory)),
        _ => run_to_end(front::run(args)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_flags_are_refused() {
        assert_eq!(["a", "a:3"].map(|text| topic(text).unwrap().partitions), [-1, 3]);
        assert_eq!(topic("a:1:Compact").unwrap().configs, [("cleanup.policy".to_owned(), Some("compact".to_owned()))]);
        assert!(["", ":3", "a b", "a:", "a:0", "a:1:1"].into_iter().all(|text| topic(text).is_err()));
        assert!(brokers("2").is_err() && setting("log.dirs=/data").is_err() && setting("num.partitions").is_err());
    }
}
