//! Runs the command for one job under the watchdog of `millrace lock`, renews its lock, and acknowledges it.
//!
//! A variable `MILLRACE_JOB_*` is left out if it would bring their total size above 64 KiB, or if its key or header
//! value is not text.
//!
//! If the command cannot be started at all, as when its file is missing, `queue work` exits with 126 or 127, and no job
//! loses one of its attempts. A script that starts and then calls a missing program is different: `queue work` sees
//! only the script's exit code, and counts the job as failed.
//!
//! `queue work` renews a job's lock while the command runs. The command and its child processes are terminated before
//! they have finished in these cases:
//!
//! - The job has run for the queue's `share.worker.max.lock.ms`, by default 6 hours.
//! - The `queue work` process is killed.
//! - The job has been purged, has gone to the dead-letter topic, or has been given to another worker.
//!
//! On macOS, `queue work` can end only the processes in the command's process group. A process that has left that group
//! keeps running.
//!
//! While no broker answers, `queue work` normally lets its commands run on. In a queue with order by key, however, a
//! command must not outlive its lock, or it could run beside a later job of its key. So the command gets SIGTERM when
//! the lock's last successful renewal is older than 70 % of `--ttl`, and SIGKILL at 90 %.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, ExitStatus, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::future::join;
use millrace_cli::complain;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::{EXIT_CANNOT_RUN, EXIT_FENCED, EXIT_NO_COMMAND, EXIT_UNREACHABLE};
use millrace_cli::processes::{exit_code, uptime};
use millrace_cli::watchdog::{Deadlines, Message, Watchdog};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::WorkArgs;
use super::link::Link;

/// `EX_DATAERR` of `sysexits.h`: the input is wrong, so another attempt would fail too.
const REJECT: u8 = 65;
/// The pause after a failed request.
const RETRY: Duration = Duration::from_millis(100);
/// The longest time between renewals, which also tell whether the job was removed.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// The least time for which an acknowledgement is repeated.
const MIN_RETRY_TIME: Duration = Duration::from_secs(600);
/// The longest outage through which a job runs on, unless its queue has an order.
const LONGEST_OUTAGE: Duration = Duration::from_secs(24 * 3_600);
/// The size of a job's variables. With more, a job could keep the command from starting.
const VARIABLES_BYTES: usize = 64 << 10;

pub(super) struct Job {
    /// The job as a take returns it.
    pub(super) document: Value,
    /// An uptime before which its lock has not begun.
    pub(super) since: Duration,
}

fn ttl_of(answer: &Value) -> Duration {
    Duration::from_millis(answer["ttl_ms"].as_u64().unwrap_or(0))
}

impl Job {
    /// Runs the job, or gives it back if the worker `stops`. Fails if the worker cannot go on.
    pub(super) async fn handle(self, link: &Link, args: &WorkArgs, stops: bool) -> Result<(), CliError> {
        let ended = if stops { Ok("return") } else { self.run(link, args).await };
        let outcome = ended.as_ref().copied().unwrap_or("return");
        let deadline = uptime()? + ttl_of(&self.document).max(MIN_RETRY_TIME);
        let decision = json!({"receipt": self.document["receipt"], "outcome": outcome});
        while let Err(error) = link.ask("/acknowledge", Some(decision.clone())).await {
            if error.code != EXIT_UNREACHABLE || uptime()? >= deadline {
                self.report(&format!("cannot {outcome} it: {error}"));
                break;
            }
            sleep(RETRY).await;
        }
        ended.map(drop)
    }

    fn report(&self, text: &str) {
        let [offset, partition, count] = ["offset", "partition", "delivery_count"].map(|name| &self.document[name]);
        let topic = self.document["topic"].as_str().unwrap_or_default();
        complain(&format!("job {offset} of {topic}-{partition}, delivery {count}: {text}"));
    }

    /// Returns the job's outcome.
    async fn run(&self, link: &Link, args: &WorkArgs) -> Result<&'static str, CliError> {
        if let Some(why) = self.document["value_decode_error"].as_str().filter(|_| args.decode) {
            self.report(why);
            return Ok("release");
        }
        let mut since = self.since;
        let mut ttl = ttl_of(&self.document);
        if uptime()? > since + ttl / 5 {
            // The lock has begun at an unknown time of a slow take.
            let Ok(renewed) = self.renew(link).await else { return Ok("return") };
            (since, ttl) = renewed;
        }
        let started = Watchdog::start(&["--job"], &args.command, self.deadlines(since, ttl), |process| {
            // Ctrl-C does not reach another process group.
            process.envs(self.variables(args)).stdin(Stdio::piped()).process_group(0);
        });
        let (watchdog, mut child) =
            started.map_err(|error| CliError::new(format!("cannot start the watchdog process: {error}")))?;
        let input = child.stdin.take().map(|input| pipe::Sender::from_owned_fd(input.into())).transpose()?;
        let feed = async {
            if let Some(mut input) = input {
                let _unread = input.write_all(&self.value(args.decode)).await;
            }
        };
        let attend = async {
            join(feed, self.keep(link, &watchdog, since, ttl)).await;
            std::future::pending::<io::Result<ExitStatus>>().await
        };
        let status = tokio::select! {
            status = wait(&mut child) => status?,
            never = attend => never?,
        };
        match exit_code(status) {
            0 => Ok("accept"),
            code @ (EXIT_CANNOT_RUN | EXIT_NO_COMMAND) => Err(CliError::with_code(code, "")),
            REJECT => {
                self.report("rejected");
                Ok("reject")
            }
            code => {
                self.report(&format!("failed with exit code {code}"));
                Ok("release")
            }
        }
    }

    /// The end of the command if no broker answers from now on. A lock with less than its full time is at its limit.
    fn deadlines(&self, since: Duration, left: Duration) -> Deadlines {
        let may_run_on = self.document["ordered"] == false && left >= ttl_of(&self.document);
        Deadlines::of(if may_run_on { since + LONGEST_OUTAGE } else { since }, left)
    }

    /// Returns an uptime, and the time for which the lock holds from then on.
    async fn renew(&self, link: &Link) -> Result<(Duration, Duration), CliError> {
        let since = uptime()?;
        Ok((since, ttl_of(&link.ask("/renew", Some(json!({"receipt": self.document["receipt"]}))).await?)))
    }

    /// Renews the lock until it is lost.
    async fn keep(&self, link: &Link, watchdog: &Watchdog, since: Duration, ttl: Duration) {
        let mut is_failing = false;
        let mut of_lock = Deadlines::of(since, ttl);
        loop {
            sleep((ttl / if is_failing { 50 } else { 5 }).clamp(RETRY, LONGEST_PAUSE)).await;
            let renewed = self.renew(link).await;
            // A stopped watchdog would let the command outlive the lock.
            let _ended = kill_process(watchdog.pid, Signal::CONT);
            let was_failing = std::mem::replace(&mut is_failing, renewed.is_err());
            // A refusal is no outage: the queue is deleted, for example.
            if renewed.as_ref().is_err_and(|error| error.code != EXIT_UNREACHABLE) {
                watchdog.send(Message::Renewed(of_lock));
            }
            match renewed {
                Ok((since, left)) => {
                    of_lock = Deadlines::of(since, left);
                    watchdog.send(Message::Renewed(self.deadlines(since, left)));
                }
                Err(error) if error.code == EXIT_FENCED => return watchdog.send(Message::Lost),
                Err(_) if was_failing => {}
                Err(error) => self.report(&format!("cannot renew its lock, and will keep trying: {error}")),
            }
        }
    }

    /// The key or the value, if it is text.
    fn text(&self, part: &str, decodes: bool) -> Option<&str> {
        let decoded = self.document[format!("{part}_decoded")]["json"].as_str();
        decoded.filter(|_| decodes).or_else(|| self.document[part].as_str())
    }

    fn value(&self, decodes: bool) -> Vec<u8> {
        let binary = || BASE64_STANDARD.decode(self.document["value_base64"].as_str()?).ok();
        self.text("value", decodes).map(|text| text.as_bytes().to_vec()).or_else(binary).unwrap_or_default()
    }

    fn variables(&self, args: &WorkArgs) -> Vec<(String, String)> {
        let mut all = Vec::new();
        let mut room = VARIABLES_BYTES;
        let job = &self.document;
        let mut add = |name: &str, value: Option<&str>| {
            let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_").to_ascii_uppercase();
            let name = format!("MILLRACE_JOB_{name}");
            if let Some(value) = value.filter(|value| !value.contains('\0') && name.len() + value.len() <= room) {
                room -= name.len() + value.len();
                all.push((name, value.to_owned()));
            }
        };
        add("queue", Some(args.group.as_str()));
        add("topic", job["topic"].as_str());
        for name in ["partition", "offset", "timestamp", "delivery_count"] {
            add(name, Some(job[name].to_string().as_str()));
        }
        add("key", self.text("key", args.decode));
        let encoded = job["key"].as_str().map(|key| BASE64_STANDARD.encode(key));
        add("key_base64", encoded.as_deref().or_else(|| job["key_base64"].as_str()));
        add("headers", Some(job["headers"].to_string().as_str()));
        for header in job["headers"].as_array().into_iter().flatten() {
            add(&format!("header_{}", header["key"].as_str().unwrap_or_default()), header["value"].as_str());
        }
        all
    }
}

/// Waits for a watchdog. If a signal has killed it, this ends its command.
async fn wait(watchdog: &mut Child) -> io::Result<ExitStatus> {
    let mut children = signal(SignalKind::child())?;
    loop {
        if let Some(status) = watchdog.try_wait()? {
            if status.code().is_none() {
                let _ended = kill_process_group(Pid::from_child(watchdog), Signal::KILL);
            }
            return Ok(status);
        }
        children.recv().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_ends_only_a_job_with_an_order_or_at_its_limit() {
        for (is_ordered, left, ends) in [(false, 30, false), (false, 29, true), (true, 30, true)] {
            let since = Duration::ZERO;
            let left = Duration::from_secs(left);
            let job = Job { document: json!({"ordered": is_ordered, "ttl_ms": 30_000}), since };
            assert_eq!(json!(job.deadlines(since, left)) == json!(Deadlines::of(since, left)), ends);
        }
    }
}
