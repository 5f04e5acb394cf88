//! Complete runs against an in-memory broker.

use clap::Parser;

use super::*;
use crate::cli::{Cli, Command};
use crate::testing::fake_broker;

fn single(address: &str, line: &str) -> Single {
    let (verb, options) = line.split_once(' ').unwrap();
    let common = ["--duration", "0.4", "--warm-up", "0.1", "--partitions", "3", "-b", address];
    let words = ["millrace-bench", verb].into_iter().chain(common).chain(options.split_whitespace());
    let Command::Run(single) = Cli::parse_from(words).command else { panic!("no run") };
    *single
}

fn run_against(address: &str, line: &str) -> Result<RunResult, BenchError> {
    let single = single(address, line);
    single.workload.validate()?;
    run(&single.target(), &single.workload, true)
}

fn fresh(line: &str) -> RunResult {
    let (broker, address) = fake_broker();
    let result = run_against(&address, line).unwrap();
    assert_eq!(broker.with(|kafka| kafka.topic_changes), (1, 1), "the topic is created and deleted");
    assert_eq!(result.errors, BTreeMap::new());
    result
}

#[test]
fn produce_counts_acknowledged_records() {
    for line in ["produce --batch-size 4096 --connections 2", "produce --codec lz4 --in-flight 1"] {
        let result = fresh(line);
        assert_eq!(result.bytes, result.records * 1024, "bytes are those of values");
        assert!(result.records > 0 && result.latencies["ack"].count > 0);
        assert!(result.broker.is_some(), "the fake broker is part of this process");
    }
}

#[test]
fn a_run_without_acknowledgements_has_no_latency_of_them() {
    for client in ["raw", "library"] {
        let result = fresh(&format!("produce --rate 500 --batch-size 1 --acks 0 --client {client}"));
        assert!(!result.latencies.contains_key("ack"), "{client}");
    }
}

#[test]
fn a_paced_run_keeps_its_rate() {
    let result = fresh("produce --rate 500 --batch-size 1 --record-size 100");
    assert!((1..=250).contains(&result.records), "{} records in 0.5 s at 500/s", result.records);
}

#[test]
fn a_request_carries_several_partitions_in_turn() {
    let (broker, address) = fake_broker();
    let line = "produce --rate 400 --batch-size 1 --partitions-per-request 2 --keep-topic";
    let result = run_against(&address, line).unwrap();
    assert_eq!(
        broker.with(|kafka| kafka.ends(&kafka.topics[0].name)),
        [67, 67, 66],
        "100 requests are due, with two records each"
    );
    assert!((2..=200).contains(&result.records) && result.records.is_multiple_of(2), "{} records", result.records);
    assert_eq!(result.latencies["ack"].count, 80, "each request that is due after the warm-up has a latency");
}

#[test]
fn a_paced_run_reports_the_latency_of_a_broker_that_stalls_past_its_end() {
    for client in ["raw", "library"] {
        let (broker, address) = fake_broker();
        broker.with(|kafka| kafka.holds_produce = true);
        let result = std::thread::scope(|scope| {
            scope.spawn(|| {
                // The stall is twice as long as the run.
                std::thread::sleep(std::time::Duration::from_secs(1));
                broker.with(|kafka| kafka.holds_produce = false);
            });
            run_against(&address, &format!("produce --rate 200 --batch-size 1 --client {client}")).unwrap()
        });
        assert_eq!(result.latencies.get("ack").map(|latency| latency.count), Some(80), "{client}");
    }
}

#[test]
fn consume_reads_the_filled_topic() {
    let result = fresh("consume --fill-mib 1 --verify --batch-size 16384");
    assert!(result.records > 0 && result.latencies["fetch"].count > 0);
}

#[test]
fn end_to_end_neither_loses_nor_duplicates_records() {
    for line in ["end-to-end --rate 500", "end-to-end --rate 5000 --record-size 100 --connections 2"] {
        let result = fresh(line);
        let latency = &result.latencies["end to end"];
        assert!(latency.count > 100 && latency.max_us > 0, "{line}: {}", latency.count);
    }
}

#[test]
fn errors_are_counted_by_name() {
    let (broker, address) = fake_broker();
    broker.with(|kafka| kafka.produce_error = 56);
    let result = run_against(&address, "produce --in-flight 2").unwrap();
    assert_eq!(result.records, 0);
    assert_eq!(result.errors.keys().collect::<Vec<_>>(), ["KafkaStorageError"]);
}

#[test]
fn an_existing_topic_is_not_deleted() {
    let (broker, address) = fake_broker();
    run_against(&address, "produce --keep-topic").unwrap();
    assert_eq!(broker.with(|kafka| kafka.topic_changes), (1, 0));
    let kept = broker.with(|kafka| kafka.topics[0].name.clone());
    run_against(&address, &format!("produce --topic {kept}")).unwrap();
    assert_eq!(broker.with(|kafka| kafka.topic_changes), (1, 0));
}
