//! Runs the real services of broker 1 on a fake host.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use millrace_cluster::leaders::Hint;
use millrace_host::Clock;
use millrace_types::{BrokerId, TopicPartition};
use serde_json::json;

use crate::caller::Caller;
use crate::host::ServiceHost;
use crate::testing::{Fake, start_with};
use crate::{background, history, records, verdict};

pub(crate) fn start(host: &Arc<Fake>) -> Caller {
    start_with(host, Vec::new())
}

#[test]
fn the_verdict_waits_two_seconds_for_a_silent_broker_and_is_then_reused() {
    let host = Fake::new();
    let broker = start(&host);
    for seconds in [2, 0] {
        let (verdict, time) = host.run(verdict::judge(&broker));
        let causes: Vec<_> = verdict.unwrap().causes.into_iter().map(|cause| (cause.kind, cause.broker)).collect();
        assert_eq!(json!(causes), json!([["no-leader", null], ["broker-down", 2], ["broker-down", 3]]));
        assert_eq!(time.as_secs(), seconds);
    }
}

#[test]
fn the_verdict_names_a_violated_invariant_and_does_not_blame_the_disk() {
    let host = Fake::new();
    let broker = start(&host);
    let at = TopicPartition::new(broker.node.directory.image().topic("t").unwrap().id, 0);
    let violation = millrace_replica::Invariant::FlushedBelowEnd.require(2, 1).err();
    broker.node.directory.observed().set_violation(at, violation);
    let causes = host.run(verdict::judge(&broker)).0.unwrap().causes;
    let own: Vec<_> = causes.iter().filter(|cause| cause.broker == Some(1)).collect();
    let summary = "1 partition has a replica that broker 1 has stopped at a violated invariant: flushed <= log end";
    let found: Vec<_> = own.iter().map(|cause| (&cause.kind, cause.status, &cause.summary, &cause.topics)).collect();
    assert_eq!(json!(found), json!([["invariant-violated", "degraded", summary, ["t"]]]));
    assert!(own[0].advice.contains("restart that broker"));
}

#[test]
fn the_verdict_names_a_passing_failure_until_the_replica_has_opened_again() {
    use millrace_storage::{Activity, DiskError, Failure};
    let own_causes = |activity: Option<Activity>| {
        let host = Fake::new();
        let broker = start(&host);
        let at = TopicPartition::new(broker.node.directory.image().topic("t").unwrap().id, 0);
        let failure = |activity| Failure::new(activity, DiskError::Full { path: "file".into() });
        broker.node.directory.observed().set_failure(at, Some(failure(Activity::Opening)));
        broker.node.directory.observed().set_failure(at, activity.map(failure));
        let causes = host.run(verdict::judge(&broker)).0.unwrap().causes.into_iter();
        json!(
            causes.filter(|cause| cause.broker == Some(1)).map(|cause| [cause.kind, cause.summary]).collect::<Vec<_>>()
        )
    };
    let summary = "1 partition has a replica that is offline on broker 1: a truncation failed: file: no space left";
    assert_eq!(own_causes(Some(Activity::Truncation)), json!([["replica-reopening", summary]]));
    assert_eq!(own_causes(Some(Activity::Flush))[0][0], "disk-failed");
    assert_eq!(own_causes(None), json!([]));
}

/// Starts a broker, runs it for `seconds`, and counts the points of its history.
fn points_after(host: &Arc<Fake>, seconds: u64) -> usize {
    let broker = start(host);
    let clock = Arc::clone(host);
    let stopped = Box::pin(async move { clock.sleep(Duration::from_secs(seconds)).await });
    host.run(background::run_slow(broker.clone(), stopped));
    let options = serde_json::from_value(json!({"broker": 1})).unwrap();
    let points = json!(host.run(history::series(broker, options)).0.unwrap());
    points["series"]["bytes_in"].as_array().unwrap().iter().filter(|point| !point.is_null()).count()
}

#[test]
fn the_history_has_a_point_for_each_ten_seconds_after_a_restart() {
    let host = Fake::new();
    assert_eq!([points_after(&host, 35), points_after(&host, 20)], [3, 5]);
}

#[test]
fn the_history_stores_no_samples_while_the_doubt_is_five_minutes() {
    let host = Fake::new();
    for (doubt, seconds) in [(299_999, 35), (300_000, 20)] {
        host.clock_doubt.store(doubt, Relaxed);
        assert_eq!(points_after(&host, seconds), 3, "{doubt}");
    }
}

#[test]
fn a_record_waits_for_an_election_and_is_not_sent_again_after_a_timeout() {
    let host = Fake::new();
    let broker = start(&host);
    let clock = Arc::clone(&host);
    let directory = Arc::clone(&broker.node.directory);
    host.spawn(Box::pin(async move {
        clock.sleep(Duration::from_secs(1)).await;
        let leader = BrokerId(2);
        let at = TopicPartition::new(directory.image().topic("t").unwrap().id, 0);
        directory.hints().set_reachable(leader, true);
        directory.hints().put(at, Some(Hint { leader, epoch: 1, in_sync: [leader].into() }));
    }));
    let (answer, _) = host.run(records::publish(broker, "t".to_owned(), r#"{"records": [{"value": "v"}]}"#.into()));
    let error = answer.unwrap_err();
    assert_eq!(error.status().0, 504);
    assert_eq!(json!(error.body())["results"], json!([{"error": "REQUEST_TIMED_OUT", "message": "it hangs"}]));
    assert_eq!(*host.requests.lock(), [BrokerId(2)]);
}
