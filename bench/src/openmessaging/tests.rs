//! Workload files, the ledger, and complete runs against an in-memory broker.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use clap::Parser;
use millrace_client::TopicPartition;
use millrace_driver::owned::Folder;
use millrace_driver::values::Stamp;

use super::file::{Keys, WorkloadFile};
use super::ledger::{DISORDERED, Group, LOST, Ledger, REPEATED, REPLACED, UNACKNOWLEDGED};
use super::options::{Pace, Plan};
use super::records::Records;
use super::shared::Shared;
use super::{Check, backlog, check, consume, produce};
use crate::cli::{Cli, Command};
use crate::run::{RunResult, Single};
use crate::testing::fake_broker;
use crate::workload::Workload;

/// 300 records in 0.6 seconds.
const BASE: &str = "topics: 1, partitionsPerTopic: 2, producersPerTopic: 2, subscriptionsPerTopic: 1, \
    consumerPerSubscription: 1, messageSize: 128, useRandomizedPayloads: true, randomBytesRatio: 0.5, \
    randomizedPayloadPoolSize: 10, producerRate: 500, testDurationMinutes: 0.01, warmupDurationMinutes: 0";

fn yaml(changes: &str) -> String {
    let pairs = BASE.split(", ").chain(changes.split(", ")).filter_map(|pair| pair.split_once(": "));
    let lines: BTreeMap<_, _> = pairs.map(|(key, value)| (key, format!("{key}: {value}\n"))).collect();
    lines.into_values().collect()
}

fn parse(text: &str) -> Result<WorkloadFile, String> {
    WorkloadFile::parse(text, Path::new("test.yaml"))
}

fn folder() -> Folder {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    Folder::make(None, &format!("workloads-{}", NEXT.fetch_add(1, Ordering::Relaxed))).unwrap()
}

fn command(before: &str, changes: &str, flags: &str) -> Command {
    let folder = folder();
    let path = folder.path().join("test.yaml");
    std::fs::write(&path, yaml(changes)).unwrap();
    let words = before.split(' ').chain(["openmessaging", path.to_str().unwrap()]).chain(flags.split_whitespace());
    Cli::try_parse_from(words).unwrap().command
}

fn single(changes: &str, flags: &str) -> Single {
    let Command::Run(single) = command("bench", changes, flags) else { panic!("no run") };
    *single
}

fn plan(changes: &str, flags: &str) -> Result<Plan, String> {
    let Workload::OpenMessaging(options) = single(changes, flags).workload else { panic!("another workload") };
    options.plan().map_err(|error| error.to_string())
}

fn run(address: &str, changes: &str, flags: &str) -> RunResult {
    let single = single(changes, &format!("-b {address} {flags}"));
    crate::run::run(&single.target(), &single.workload, true).unwrap()
}

#[test]
fn usual_forms_of_yaml_mean_the_same() {
    let plain = parse(&yaml("")).unwrap();
    for text in [
        format!("\u{feff}# A comment\r\n---\r\n{}", yaml("").replace('\n', " # more\r\n")),
        format!("{{{BASE}}}"),
        yaml("topics: \"1\", producerRate: 5_00, useRandomizedPayloads: Yes, payloadFile: unused, name: ~"),
        yaml("partitionsPerTopic: &two 2, producersPerTopic: *two, keyDistributor: 'NO_KEY'"),
    ] {
        assert_eq!(parse(&text).as_ref(), Ok(&plain), "{text}");
    }
}

#[test]
fn a_bad_file_gets_an_error_with_its_cause() {
    for (text, cause) in [
        (String::new(), "topics is missing"),
        ("topics: 'one".to_owned(), "invalid YAML"),
        (yaml("topics: [1]"), "expected one workload"),
        (yaml("") + "---\nname: second", "expected one workload"),
        (yaml("") + "topics: 2", "topics is set twice"),
        (yaml("topics: 1.5, rate: 1"), "an integer from 1 to 10000000; unknown keys rate"),
        (yaml("producerRate: nan"), "producerRate is nan"),
        (yaml("consumerPerSubscription: ~"), "consumerPerSubscription is missing"),
        (yaml("messageSize: 15"), "from 16"),
        (yaml("keyDistributor: ZIPF"), "KEY_ROUND_ROBIN"),
        (yaml("randomizedPayloadPoolSize: 0"), "randomizedPayloadPoolSize from 1"),
        (yaml("useRandomizedPayloads: false"), "no payload"),
        (yaml("useRandomizedPayloads: false, payloadFile: absent"), "absent is missing"),
        (yaml("consumerBacklogSizeGB: 1, producerRate: 0"), "a backlog needs"),
        (yaml("consumerBacklogSizeGB: 1, consumerPerSubscription: 0"), "a backlog needs"),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_check_finds_a_payload_above_the_workload_and_compares_its_size() {
    let folder = folder();
    let workloads = folder.path().join("workloads");
    std::fs::create_dir(&workloads).unwrap();
    let options = Check { paths: vec![workloads.clone()] };
    assert!(check(&options).is_err(), "an empty directory is no success");
    std::fs::write(workloads.join("a.yml"), yaml("useRandomizedPayloads: no, payloadFile: a.data")).unwrap();
    for size in [127, 129, 128] {
        std::fs::write(folder.path().join("a.data"), vec![7u8; size]).unwrap();
        assert_eq!(check(&options).is_ok(), size == 128);
    }
    let records = Records::new(&WorkloadFile::load(&workloads.join("a.yml")).unwrap());
    assert_eq!(records.value(Stamp { due: 1, number: 2 })[16..], [7u8; 112]);
}

#[test]
fn flags_scale_the_load_and_an_impossible_one_is_refused() {
    let changes = "topics: 100000, consumerBacklogSizeGB: 2, testDurationMinutes: 4, warmupDurationMinutes: 1";
    let scaled = plan(changes, "--topic-scale 0.001 --rate-scale 2 --duration-scale 0.25 --backlog-scale 0.5").unwrap();
    assert_eq!((scaled.file.topics, scaled.pace, scaled.backlog), (100, Pace::Rate(1000.0), 1 << 23));
    assert_eq!((scaled.warm_up, scaled.duration), (Duration::from_secs(15), Duration::from_secs(60)));
    assert_eq!(plan("producerRate: 0", "").unwrap().pace, Pace::Sustained);
    assert_eq!(plan("producerRate: 10000000", "").unwrap().pace, Pace::Unlimited);
    assert!(plan(changes, "").unwrap_err().contains("--topic-scale"));
    assert!(plan("consumerBacklogSizeGB: 1000", "").unwrap_err().contains("--backlog-scale"));
    assert!(matches!(command("bench compare a:1 b:1", "", "--rate-scale 2"), Command::Compare(_)));
}

#[test]
fn records_follow_the_file_and_a_changed_one_is_noticed() {
    for (keys, different) in [(Keys::None, 0..=0), (Keys::RoundRobin, 10_000..=10_000), (Keys::Random, 6_000..=6_600)] {
        let records = Records::new(&WorkloadFile { keys, ..parse(&yaml("")).unwrap() });
        let of_one_producer: BTreeSet<_> = (0..10_000).filter_map(|at| Some(records.key(2 * at)?.to_vec())).collect();
        assert!(different.contains(&of_one_producer.len()), "{keys:?}");
        let tails: BTreeSet<_> = (0..500).map(|number| records.value(Stamp { due: 0, number }).split_off(16)).collect();
        assert!(tails.len() == 10 && tails.iter().all(|tail| tail[48..] == [0u8; 64]));
        let stamp = Stamp { due: 5, number: 6 };
        let mut value = records.value(stamp);
        assert_eq!(records.verify(records.key(6), &value), Some(stamp));
        assert_eq!(records.verify(Some(&bytes::Bytes::new()), &value), None);
        value[100] ^= 1;
        assert_eq!(records.verify(records.key(6), &value), None);
    }
}

#[test]
fn the_ledger_names_each_anomaly_of_one_group() {
    // One producer has the even numbers, and the other the odd ones. The pairs are offsets and numbers.
    for (reads, expected) in [
        (vec![(0, 1), (1, 0), (2, 2)], vec![]),
        (vec![(0, 0), (2, 2)], vec![LOST]),
        (vec![(0, 0), (1, 1)], vec![LOST]),
        (vec![(0, 0), (1, 1), (1, 1)], vec![REPEATED, LOST]),
        (vec![(0, 2), (1, 1), (2, 0)], vec![DISORDERED]),
        (vec![(0, 0), (1, 1), (2, 2), (3, 2)], vec![DISORDERED, UNACKNOWLEDGED]),
        (vec![(0, 0), (1, 1), (2, 4)], vec![REPLACED]),
    ] {
        let ledger = Ledger::new(&parse(&yaml("subscriptionsPerTopic: 2")).unwrap());
        let read = |index, offset, number| ledger.read(Group { topic: 0, index }, 1, offset, Stamp { due: 9, number });
        for (offset, number) in [(0, 0), (1, 1), (2, 2)] {
            read(0, offset, number).unwrap();
            ledger.acknowledge(0, 1, Stamp { due: 9, number }).unwrap();
        }
        assert_eq!(ledger.backlog(), 3);
        let found = reads.iter().filter_map(|(offset, number)| read(1, *offset, *number).err());
        let mut faults: Vec<String> = found.map(str::to_owned).collect();
        faults.extend(ledger.differences().errors.into_keys());
        assert_eq!(faults, expected, "{reads:?}");
    }
}

#[test]
fn a_group_is_ready_when_each_member_has_its_own_share() {
    let is_ready = |shares: [&[i32]; 2], partitions| {
        let shares = shares.map(|share| share.iter().map(|at| TopicPartition::new("t", *at)).collect::<Vec<_>>());
        consume::is_balanced(&shares, partitions)
    };
    assert!(is_ready([&[0, 1], &[2]], 3) && is_ready([&[0], &[]], 1));
    assert!(!is_ready([&[0, 1, 2], &[]], 3) && !is_ready([&[0, 1], &[1, 2]], 3) && !is_ready([&[0], &[1]], 3));
}

#[test]
fn a_backlog_that_never_fills_or_drains_ends_the_run() {
    for (records, fault) in [(1, backlog::NOT_FILLED), (100, backlog::NOT_DRAINED)] {
        let shared = Shared::start(plan("consumerBacklogSizeGB: 0.00001", "--backlog-timeout 0 --timeout 0").unwrap());
        for number in 0..records {
            shared.ledger.acknowledge(0, 0, Stamp { due: 0, number }).unwrap();
        }
        backlog::fill_and_drain(&shared);
        backlog::await_reads(&shared);
        assert_eq!(shared.finish().1.errors, BTreeMap::from([(fault.to_owned(), 1), (LOST.to_owned(), records)]));
    }
}

#[test]
fn each_group_of_each_topic_reads_each_record() {
    let (broker, address) = fake_broker();
    let result = run(&address, "topics: 3, subscriptionsPerTopic: 2, keyDistributor: RANDOM_NANO", "");
    assert_eq!(result.errors, BTreeMap::new());
    assert_eq!(result.latencies["end to end"].count, 2 * result.latencies["ack"].count);
    assert_eq!(broker.with(|kafka| kafka.topic_changes), (3, 3));
}

#[test]
fn runs_with_a_backlog_without_a_rate_and_without_groups_are_verified() {
    for (changes, figures) in
        [("consumerBacklogSizeGB: 0.00001", 4), ("producerRate: 0", 2), ("subscriptionsPerTopic: 0", 0)]
    {
        let result = run(&fake_broker().1, changes, "");
        assert_eq!((result.errors, result.figures.len()), (BTreeMap::new(), figures), "{changes}");
        assert_eq!(result.timeline.len(), result.seconds.ceil() as usize);
    }
}

#[test]
fn unanswered_records_are_counted_and_have_a_latency() {
    let (broker, address) = fake_broker();
    broker.with(|kafka| kafka.holds_produce = true);
    let result = run(&address, "", "--timeout 0.1");
    assert_eq!((result.records, result.errors[produce::UNANSWERED]), (0, result.latencies["ack"].count));
}

#[test]
fn due_records_that_were_never_sent_have_a_latency() {
    let shared = Shared::start(plan("testDurationMinutes: 1, subscriptionsPerTopic: 2", "").unwrap());
    // Each producer has 15,000 records, and the second has sent all of them.
    shared.abandon(0, 7_500, shared.until());
    shared.abandon(1, 15_000, shared.until());
    let latencies = shared.finish().1.latencies;
    for (what, count) in [("send lag", 7_500), ("ack", 7_500), ("end to end", 15_000)] {
        let summary = latencies[what].summary();
        assert_eq!((summary.count, summary.max_us / 1_000_000), (count, 30), "{what}");
    }
}

#[test]
fn files_in_the_encodings_of_windows_load() {
    let folder = folder();
    let text = yaml("name: café").replace('\n', "\r\n");
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin: Vec<u8> = text.chars().map(|letter| u8::try_from(letter).unwrap()).collect();
    let path = folder.path().join("a.yaml");
    for bytes in [utf16, latin] {
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(WorkloadFile::load(&path).unwrap().name.as_deref(), Some("café"));
    }
}
