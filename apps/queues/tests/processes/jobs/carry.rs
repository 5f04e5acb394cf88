//! Tests that links and restore points carry a queue whole.

use std::time::Duration;

use millrace_client::{Acknowledgement, AcknowledgementMode, ShareConfig, ShareConsumer};
use millrace_types::ErrorCode;
use serde_json::Value;
use tempfile::tempdir;

use crate::adopted_transactions::{answer, checkpoint_in};
use crate::common::numbers::runtime;
use crate::common::shell::Shell;
use crate::common::site::Site;
use crate::common::{Broker, DEADLINE, until};

const ONE_COORDINATOR: &str = "offsets.topic.num.partitions=1";

/// Sends one job, which must be the next that a worker gets.
fn work(shell: &Shell, value: &str, decision: Acknowledgement) {
    shell.feed(&format!("{value}\n"), "produce jobs", 0);
    decide(shell, value, decision);
}

fn decide(shell: &Shell, value: &str, decision: Acknowledgement) {
    runtime().block_on(async {
        let mut config = ShareConfig::new(shell.0.as_str(), "jobs");
        config.acknowledgement_mode = AcknowledgementMode::Explicit;
        config.fetch_max_wait = Duration::from_millis(20);
        let mut consumer = ShareConsumer::connect(config).await.expect("connected");
        consumer.subscribe(&["jobs"]).expect("subscribed");
        let jobs = consumer.poll(DEADLINE).await.expect("fetched");
        assert_eq!(Vec::from_iter(jobs.iter().map(|job| job.value_text())), [value]);
        consumer.acknowledge(&jobs[0], decision).expect("in hand");
        assert!(consumer.commit().await.expect("open").into_values().all(|result| result.is_ok()));
        consumer.close().await.expect("closed");
    });
}

/// Creates a queue with a delayed, a failed and a finished job.
fn fill(shell: &Shell) {
    let settings = "--set share.retry.backoff.ms=200000 --set errors.deadletterqueue.copy.record.enable=false";
    shell.run(&format!("queue create jobs --delayed --partitions 1 {settings}"), 0);
    shell.feed("tomorrow\n", "produce jobs --delay 1d", 0);
    work(shell, "failed", Acknowledgement::Release);
    work(shell, "done", Acknowledgement::Accept);
}

/// Adds a dead job behind a discarded one.
fn add_dead(shell: &Shell) {
    let reject = |value: &str| {
        work(shell, value, Acknowledgement::Reject);
        let is_settled = |queue: Value| queue["dead"] == 1 && queue["awaiting_letter"] == 0;
        until("the letter", || is_settled(describe(shell)).then_some(()));
    };
    reject("discarded");
    shell.run("queue redrive jobs --discard", 0);
    reject("dead");
}

/// Checks the jobs of [`fill`] and [`add_dead`].
fn assert_whole(shell: &Shell) {
    work(shell, "new", Acknowledgement::Release);
    assert_eq!(counts(shell), [0, 1, 2].map(Some));
    assert_eq!(shell.run("queue redrive jobs", 0), "sent 1 dead job(s) again\n");
}

fn describe(shell: &Shell) -> Value {
    serde_json::from_str(&shell.run("queue describe jobs --json", 0)).expect("JSON")
}

fn counts(shell: &Shell) -> [Option<i64>; 3] {
    let queue = describe(shell);
    ["waiting", "delayed", "retrying"].map(|name| queue[name].as_i64())
}

#[test]
fn a_queue_is_promoted_and_returns_with_its_settings_and_deliveries() {
    let homes = [(); 2].map(|()| tempdir().expect("a directory"));
    let brokers = homes.each_ref().map(|home| Broker::start(home.path(), &[ONE_COORDINATOR]));
    let [source, here] = brokers.each_ref().map(|broker| Shell(broker.address.to_string()));
    fill(&source);
    here.run(&format!("adopt --from {}", source.0), 0);
    here.run("adopt status --wait", 0);
    here.run("adopt verify", 0);
    assert!(here.run("adopt promote jobs --still 1s", 5).contains("queue jobs needs topic dlq.jobs"));
    here.run("adopt promote --all --still 1s", 0);
    work(&here, "new", Acknowledgement::Release);
    assert_eq!(counts(&here), [0, 1, 2].map(Some));
    here.run("queue alter jobs --set share.retry.backoff.ms=190000", 0);
    here.run("adopt return --all", 0);
    assert_eq!(counts(&source), [0, 1, 2].map(Some));
    assert_eq!(describe(&source)["configs"]["share.retry.backoff.ms"], "190000");
}

#[test]
fn a_return_runs_no_finished_job_again_however_a_carried_transaction_has_ended() {
    for commits in [false, true] {
        let homes = [(); 2].map(|()| tempdir().expect("a directory"));
        let [old, new] = homes.each_ref().map(|home| Broker::start(home.path(), &[ONE_COORDINATOR]));
        let [source, here] = [&old, &new].map(|broker| Shell(broker.address.to_string()));
        fill(&source);
        let end = checkpoint_in(&old, "jobs", "sender", "carried").with_committed(commits);
        here.run(&format!("adopt --from {}", source.0), 0);
        here.run("adopt status --wait", 0);
        here.run("adopt promote --all --still 1s --waive open-transactions", 0);
        assert_eq!(answer(&new, &end, 2), ErrorCode::None);
        if commits {
            decide(&here, "carried", Acknowledgement::Accept);
        }
        work(&here, "failed here", Acknowledgement::Release);
        work(&here, "done here", Acknowledgement::Accept);
        let told = here.run("adopt return --all", 0);
        assert!(!told.contains("only its start offset"), "{told}");
        work(&source, "new", Acknowledgement::Accept);
        assert_eq!(counts(&source), [0, 1, 2].map(Some));
    }
}

#[test]
fn dead_jobs_outlast_a_redrive_while_their_topic_is_missing() {
    let home = tempdir().expect("a directory");
    let broker = Broker::start(home.path(), &[ONE_COORDINATOR]);
    let shell = Shell(broker.address.to_string());
    shell.run("queue create jobs", 0);
    add_dead(&shell);
    shell.run("topic delete jobs", 0);
    assert!(shell.run("queue redrive jobs", 5).contains("topic jobs, which does not exist"));
    shell.run("queue create jobs", 0);
    work(&shell, "new", Acknowledgement::Accept);
    assert_eq!(shell.run("queue redrive jobs", 0), "sent 1 dead job(s) again\n");
}

#[test]
fn a_queue_is_whole_after_a_forced_promotion() {
    let homes = [(); 2].map(|()| tempdir().expect("a directory"));
    let [lost, standby] = homes.each_ref().map(|home| Broker::start(home.path(), &[ONE_COORDINATOR]));
    let [source, here] = [&lost, &standby].map(|broker| Shell(broker.address.to_string()));
    fill(&source);
    add_dead(&source);
    here.run(&format!("adopt --from {}", source.0), 0);
    here.run("adopt status --wait", 0);
    lost.kill();
    here.run("adopt promote --all --accept-loss", 0);
    assert_whole(&here);
}

#[test]
fn an_undo_brings_a_deleted_queue_back_and_a_copy_is_no_part_of_it() {
    let site = Site::new();
    let broker = site.start("c", &["remote.backup.all.enable=true"]);
    let shell = Shell(broker.address.to_string());
    fill(&shell);
    site.ok(&broker, "backup create --name first");
    site.ok(&broker, "queue delete jobs --force");
    site.ok(&broker, "topic restore jobs --point first --replace");
    site.ok(&broker, "topic restore jobs --point first --as copy");
    assert_eq!(counts(&shell), [0, 1, 1].map(Some));
}

#[test]
fn a_restore_of_a_queues_topics_runs_no_finished_job_again() {
    let site = Site::new();
    let old = site.start("old", &[ONE_COORDINATOR, "remote.backup.all.enable=true"]);
    let source = Shell(old.address.to_string());
    fill(&source);
    add_dead(&source);
    assert!(!site.ok(&old, "backup create").contains("only start offsets"));
    old.kill();
    let new = site.start("new", &[ONE_COORDINATOR]);
    site.ok(&new, "restore --from ./store --topic jobs --topic dlq.jobs");
    let shell = Shell(new.address.to_string());
    assert_eq!(counts(&shell), [0, 1, 1].map(Some));
    assert_whole(&shell);
}

#[test]
fn a_topic_with_validation_is_not_promoted_without_its_schemas() {
    let homes = [(); 2].map(|()| tempdir().expect("a directory"));
    let brokers = homes.each_ref().map(|home| Broker::start(home.path(), &["schema.registry.enable=true"]));
    let [source, here] = brokers.each_ref().map(|broker| Shell(broker.address.to_string()));
    source.run("topic create orders --config confluent.value.schema.validation=true", 0);
    assert!(here.run(&format!("adopt --from {} --topics orders", source.0), 0).contains("[schemas]"));
    here.run("adopt status --wait", 0);
    assert!(here.run("adopt promote --all --still 1s", 5).contains("[schemas]"));
}
