//! Tells an election that is under way from an outage.
//!
//! A partition has no leader for a moment when it is created, handed over or deleted. Clients wait that moment out.

use std::time::Duration;

use millrace_cluster::leaders::ELECTION_WAIT;
use millrace_cluster::{Directory, Leader};
use millrace_metadata::Assignment;
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::survey::Brokers;

/// A partition that has had no leader for so long is unavailable, even if nothing else is wrong with it.
const PATIENCE: Duration = Duration::from_secs(5);

/// Whether the partition is between two leaders, and enough of its voters work to elect the next one.
pub(super) fn is_electing(
    now: Instant,
    directory: &Directory,
    brokers: &Brokers,
    at: TopicPartition,
    assignment: &Assignment,
    leader: Option<&Leader>,
) -> bool {
    let works = |id: &BrokerId| {
        !brokers.down.contains(id) && brokers.reports.get(id).is_none_or(|report| report.fault(at).is_none())
    };
    let is_recent = |deadline: Instant| now < deadline.after(PATIENCE.saturating_sub(ELECTION_WAIT));
    match leader {
        // A follower knows its new leader a little before the leader's hint brings the in-sync replicas.
        Some(leader) => {
            leader.in_sync.len() == 1
                && directory.partition(&at).is_some_and(|view| view.leader() == Some((leader.broker, leader.epoch)))
                && directory.image().local().broker != Some(leader.broker)
                && directory.hints().get(&at).is_none_or(|hint| hint.epoch < leader.epoch)
        }
        None => match directory.leaderless().deadline(&at) {
            Some(deadline) => {
                is_recent(deadline) && 2 * assignment.hosts().filter(works).count() > assignment.hosts().count()
            }
            // The election has ended, or the topic was deleted, since the survey has looked.
            None => directory.leader(&at).is_some() || directory.image().topic_by_id(at.topic).is_none(),
        },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::causes::verdict;
    use super::super::report::{Fault, Report};
    use super::super::survey::Survey;
    use super::*;
    use crate::testing::Fake;

    /// Returns the status and the first cause, `seconds` after all partitions have begun an election.
    fn health(seconds: u64, reachable: &[i32], failed: &[i32]) -> serde_json::Value {
        let directory = &crate::tests::start(&Fake::new()).node.directory;
        let all: Vec<_> = directory.image().topics().map(|topic| TopicPartition::new(topic.id, 0)).collect();
        directory.expect_leaders(Instant::ZERO, all.clone());
        let report = |id: &i32| {
            directory.hints().set_reachable(BrokerId(*id), true);
            let faults = all.iter().filter(|_| failed.contains(id)).map(|at| (at.topic.0, [(0, Fault::Failed)].into()));
            let unreachable = (1..=3).filter(|other| !reachable.contains(other)).map(BrokerId).collect();
            (BrokerId(*id), Report { faults: faults.collect(), unreachable, ..Report::default() })
        };
        let now = Instant::ZERO.after(Duration::from_secs(seconds));
        let survey = Survey::at(now, directory, reachable.iter().map(report).collect(), Vec::new(), true);
        let verdict = verdict(&survey, &|_| true);
        json!([verdict.status, verdict.causes[0].kind])
    }

    #[test]
    fn an_election_is_an_outage_only_if_it_lasts_or_cannot_succeed() {
        let outage = json!(["unavailable", "no-leader"]);
        assert_eq!(health(4, &[1, 2, 3], &[]), json!(["healthy", "electing"]));
        assert_eq!(health(4, &[1, 2], &[]), json!(["degraded", "broker-down"]));
        assert_eq!(health(5, &[1, 2, 3], &[]), outage);
        assert_eq!(health(0, &[1], &[]), outage);
        assert_eq!(health(0, &[1, 2], &[2]), outage);
    }
}
