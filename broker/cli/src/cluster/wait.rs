//! `millrace cluster wait`: waits for a verdict of the cluster, and tells it by the exit code.

use std::time::Duration;

use millrace_server::clock::Clock;
use millrace_services::status::ClusterStatus;
use millrace_services::verdict::{Cause, Status, StopVerdict, Verdict};
use serde_json::{Value, json};

use crate::admin::{AdminFlags, OLDER_RELEASE};
use crate::complain;
use crate::connect::print;
use crate::error::CliError;
use crate::exit_code::{EXIT_CONDITION, EXIT_UNREACHABLE};

const INTERVAL: Duration = Duration::from_millis(250);

/// The seconds for one question. The next one may reach another broker.
const ATTEMPT_SECONDS: u64 = 5;

/// The causes of ill health that one user can keep up. They must not hold up a rolling restart.
const USERS_CAUSES: [&str; 4] = ["disk-nearly-full", "pool-full", "queue-full", "too-many-keys"];

/// A broker, or `None` for each one.
#[derive(Debug, Clone, Copy)]
pub(super) struct StopTarget(pub(super) Option<i32>);

impl StopTarget {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let is_any = ["any", "all"].iter().any(|word| text.eq_ignore_ascii_case(word));
        if is_any {
            Ok(Self(None))
        } else {
            text.parse().map(|id| Self(Some(id))).map_err(|_| "write a broker's id, or any")
        }
    }

    /// Asks whether the broker may stop now. For an older release, any fault or drain of another broker is an obstacle.
    async fn ask(self, flags: &AdminFlags) -> Result<StopVerdict, CliError> {
        let query = self.0.map(|id| format!("?broker={id}")).unwrap_or_default();
        match flags.get(&format!("cluster/may-stop{query}")).await {
            Err(error) if error.to_string().ends_with(OLDER_RELEASE) => {
                let mut obstacles = flags.get::<Verdict>("cluster/health").await?.causes;
                let kinds = [
                    "no-",
                    "broker-",
                    "unwritable",
                    "out-of-sync",
                    "disk-failed",
                    "disk-full",
                    "disk-hung",
                    "metadata-",
                ];
                obstacles.retain(|one| {
                    kinds.iter().any(|kind| one.kind.starts_with(kind)) && (self.0.is_none() || one.broker != self.0)
                });
                let brokers = flags.get::<ClusterStatus>("cluster/status").await?.brokers;
                if let Some(id) = self.0.filter(|id| brokers.iter().all(|one| one.id != *id)) {
                    return Err(CliError::missing(format!("there is no broker {id}")));
                }
                let drained = brokers.iter().filter(|one| one.state == "draining" && Some(one.id) != self.0);
                obstacles.extend(drained.map(|one| Cause {
                    status: Status::Unavailable,
                    kind: "stop-ends-writes".to_owned(),
                    summary: format!("Broker {} is drained, and so about to stop", one.id),
                    advice: "Restart it, or undrain it.".to_owned(),
                    broker: self.0,
                    topics: Vec::new(),
                }));
                Ok(StopVerdict { may_stop: obstacles.is_empty(), obstacles, interruptions: Vec::new() })
            }
            result => result,
        }
    }
}

/// Returns a line for the summary of each cause, and one for its advice.
fn lines(causes: &[Cause]) -> String {
    let line = |Cause { summary, advice, topics, .. }: &Cause| {
        let topics = if topics.is_empty() { String::new() } else { format!(" (topics: {})", topics.join(", ")) };
        format!("{summary}{topics}\n  > {advice}")
    };
    causes.iter().map(line).collect::<Vec<_>>().join("\n  ")
}

pub(super) async fn run(flags: &AdminFlags, worst: Status, stopping: Option<StopTarget>) -> Result<(), CliError> {
    let verdict = until(flags, worst, stopping).await?;
    let is_healthy = worst == Status::Healthy && verdict["status"] == "healthy";
    print(flags.json, &verdict, || match stopping {
        Some(StopTarget(Some(id))) => format!("broker {id} may stop"),
        Some(StopTarget(None)) => "any one broker may stop".to_owned(),
        None => format!("the cluster is {}", if is_healthy { "healthy" } else { "available" }),
    })
}

/// Waits until `stopping` may stop, or else until the cluster is no worse than `worst`. Returns the verdict.
pub(super) async fn until(flags: &AdminFlags, worst: Status, stopping: Option<StopTarget>) -> Result<Value, CliError> {
    let clock = Clock::start();
    let once = flags.within(ATTEMPT_SECONDS);
    let deadline = clock.instant().after(flags.timeout());
    // Each answer is its document, the obstacles, and the warnings.
    let ask = async || match stopping {
        Some(stopping) => {
            stopping.ask(&once).await.map(|verdict| (json!(verdict), verdict.obstacles, verdict.interruptions))
        }
        None => once.get::<Verdict>("cluster/health").await.map(|verdict| {
            let document = json!(verdict);
            // An election may still turn out to be an outage.
            let is_obstacle = |cause: &Cause| {
                cause.kind == "electing" || (cause.status > worst && !USERS_CAUSES.contains(&cause.kind.as_str()))
            };
            let (obstacles, warnings) = verdict.causes.into_iter().partition(is_obstacle);
            (document, obstacles, warnings)
        }),
    };
    loop {
        let answer = ask().await;
        let is_late = clock.instant() >= deadline;
        match answer {
            Ok((document, obstacles, warnings)) if obstacles.is_empty() => {
                warnings.iter().for_each(|warning| complain(&lines(std::slice::from_ref(warning))));
                return Ok(document);
            }
            Ok((_, obstacles, _)) if is_late => return Err(CliError::with_code(EXIT_CONDITION, lines(&obstacles))),
            Err(error) if is_late || error.code != EXIT_UNREACHABLE => return Err(error),
            _ => tokio::time::sleep(INTERVAL).await,
        }
    }
}
