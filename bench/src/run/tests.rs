//! Complete runs against an in-memory broker.

use std::time::Duration;

use clap::Parser;
use kafka_protocol::messages::RequestKind;
use millrace_client::record::{Batch, Batches};
use millrace_driver::stored::MISSING;
use millrace_driver::tally::UNANSWERED;
use millrace_fake::{Kafka, TopicAcl};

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
fn a_run_has_the_settings_of_its_cluster_and_warns_of_too_little_data() {
    let (broker, address) = fake_broker();
    broker.with(|kafka| kafka.configure(&[("flush.messages", "7")]));
    let result = run_against(&address, "consume --fill-mib 1").unwrap();
    assert_eq!(["flush.messages", "partitions", "brokers"].map(|name| &*result.settings[name]), ["7", "3", "1"]);
    assert!(result.warnings.iter().any(|text| text.starts_with("too little data")), "{:?}", result.warnings);
    assert_eq!([0.1, 0.9].map(|share| others::warning(share, true).is_some()), [false, true]);
}

/// Checks each command line with both clients. The runs mostly wait, so they share their time.
fn with_both_clients(lines: &[&str], check: fn(&str)) {
    std::thread::scope(|scope| {
        for line in lines.iter().flat_map(|line| ["raw", "library"].map(|client| format!("{line} --client {client}"))) {
            scope.spawn(move || check(&line));
        }
    });
}

/// Runs against a broker that calls `meanwhile` before each request.
fn disturbed(line: &str, meanwhile: fn(&mut Kafka, &RequestKind)) -> RunResult {
    let (broker, address) = fake_broker();
    broker.with(|kafka| {
        kafka.meanwhile = Some(meanwhile);
        kafka.has_sessions = false;
    });
    run_against(&address, line).unwrap()
}

/// Returns the batches that a run stores, with their partitions.
fn batches(line: &str) -> Vec<(usize, Batch)> {
    let (broker, address) = fake_broker();
    broker.with(|kafka| kafka.has_sessions = false);
    let result = run_against(&address, &format!("{line} --keep-topic")).unwrap();
    assert_eq!(result.errors, BTreeMap::new(), "{line}");
    assert_eq!(result.latencies.contains_key(SEND_LAG), line.contains("--rate"), "{line}");
    let mut all = Vec::new();
    broker.with(|kafka| {
        for (partition, log) in kafka.topics[0].logs.iter().enumerate() {
            all.extend(log.batches.values().cloned().flat_map(Batches::new).map(|batch| (partition, batch.unwrap())));
        }
    });
    all
}

#[test]
fn every_load_can_have_keys_and_idempotence() {
    let lines = ["produce --rate 200 --partitions-per-request 2", "end-to-end --rate 200", "consume --fill-mib 1"];
    with_both_clients(&lines, |line| {
        let mut partitions = BTreeMap::new();
        for (partition, batch) in batches(&format!("{line} --keys 7 --idempotence")) {
            assert!(batch.header.producer_id >= 0, "{line}");
            for record in batch.records(1 << 20).unwrap() {
                assert_eq!(*partitions.entry(record.unwrap().key.unwrap()).or_insert(partition), partition, "{line}");
            }
        }
        assert!((3..=7).contains(&partitions.len()), "{line}: {partitions:?}");
    });
}

#[test]
fn every_load_compresses_like_events() {
    with_both_clients(&["produce --rate 400", "end-to-end --rate 400"], |line| {
        for (_, batch) in batches(&format!("{line} --codec zstd --linger 200")) {
            assert!(batch.header.total_bytes() * 4 > batch.header.count as usize * 1024, "{line}");
        }
    });
}

#[test]
fn a_replay_has_its_own_figure_and_its_topic_is_always_deleted() {
    let (broker, address) = fake_broker();
    broker.with(|kafka| kafka.has_sessions = false);
    let line = "end-to-end --rate 20 --replay-mib 1 --batch-size 16384";
    let result = run_against(&address, line).unwrap();
    assert_eq!(result.errors, BTreeMap::new());
    assert!(result.figures.contains_key(REPLAY_RATE) && result.broker.is_none());
    assert!(result.records <= 10 && !result.latencies.contains_key("fetch"), "only live records count");
    assert_eq!(broker.with(|kafka| kafka.topic_changes), (2, 2));

    broker.with(|kafka| kafka.produce_error = 56);
    assert!(run_against(&address, line).unwrap_err().to_string().starts_with("filling"));
    assert_eq!(broker.with(|kafka| kafka.topic_changes), (4, 4));
}

#[test]
fn loads_and_scenarios_begin_with_a_flush_of_the_data_directories() {
    let (_broker, address) = fake_broker();
    for line in ["produce -q", "consume --fill-mib 1", "end-to-end -q", "commits -q", "transactions -q"] {
        let single = single(&address, line);
        let target = Target { data_dirs: vec!["no/such/directory".into()], ..single.target() };
        let error = run(&target, &single.workload, true).unwrap_err();
        assert!(matches!(error, BenchError::Io { operation: "open", .. }), "{line}: {error}");
    }
}

#[test]
fn a_low_rate_sends_single_records() {
    let counts: Vec<_> = batches("produce --rate 10").iter().map(|(_, batch)| batch.header.count).collect();
    assert_eq!(counts, [1; 5]);
}

#[test]
fn a_stall_past_the_end_has_a_latency_at_full_speed() {
    with_both_clients(&["produce --record-size 100000", "consume --fill-mib 1"], |line| {
        let result = disturbed(&format!("{line} --topic {}", &line[..7]), |kafka, request| {
            let is_load = match request {
                RequestKind::Produce(_) => kafka.topics[0].name == "produce",
                other => matches!(other, RequestKind::Fetch(_)),
            };
            if is_load {
                kafka.meanwhile = None;
                std::thread::sleep(Duration::from_secs(1));
            }
        });
        assert!(result.latencies.values().any(|latency| latency.max_us > 500_000), "{line}");
    });
}

#[test]
fn records_that_the_topic_lacks_are_a_fault_and_no_throughput() {
    with_both_clients(&["produce --rate 100 --acks 0", "produce --rate 100 --acks 1"], |line| {
        let result = disturbed(line, |kafka, _| {
            kafka.topics.iter_mut().flat_map(|topic| &mut topic.logs).for_each(|log| log.end = 0);
        });
        assert!(result.errors.contains_key(MISSING) && result.records == 0, "{line}: {:?}", result.errors);
    });
}

#[test]
fn a_duplicate_is_a_fault() {
    with_both_clients(&["produce --rate 100", "end-to-end --rate 100"], |line| {
        let result = disturbed(&format!("{line} --idempotence false"), |kafka, request| {
            if matches!(request, RequestKind::Produce(_)) {
                kafka.late = Some(request.clone());
            }
        });
        let fault = if line.starts_with("produce") { SURPLUS } else { "out of order or duplicated" };
        assert!(result.errors.contains_key(fault), "{line}: {:?}", result.errors);
    });
}

#[test]
fn the_requests_of_a_lost_connection_are_counted() {
    for line in ["produce --batch-size 1", "produce --rate 100", "end-to-end --rate 100"] {
        let result = disturbed(line, |kafka, _| kafka.loses_next_produce = true);
        assert!(result.errors.contains_key(UNANSWERED), "{line}: {:?}", result.errors);
    }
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
                std::thread::sleep(Duration::from_secs(1));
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
    let paced = run_against(&address, "produce --rate 100").unwrap();
    assert!(paced.warnings.contains("the throughput is only 0 % of the requested rate"), "{:?}", paced.warnings);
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

#[test]
fn a_missing_permission_is_named() {
    let (broker, address) = fake_broker();
    broker.with(|kafka| {
        kafka.allows_everyone = true;
        kafka.acls.insert(("hidden".to_owned(), TopicAcl::DenyWrite));
    });
    let error = run_against(&address, "produce --topic hidden").unwrap_err().to_string();
    assert!(error.contains("describing topic hidden failed: TopicAuthorizationFailed"), "{error}");
}

#[test]
fn a_listener_that_hangs_up_gets_a_hint_or_is_passed_over() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let closing = listener.local_addr().unwrap().to_string();
    let (_broker, address) = fake_broker();
    std::thread::spawn(move || listener.incoming().take(2).for_each(drop));
    let error = run_against(&closing, "produce --rate 1").unwrap_err().to_string();
    assert!(error.contains("--client-config"), "{error}");
    Cluster::open(&format!("{closing},{address}")).unwrap();
}
