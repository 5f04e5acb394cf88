//! The shapes, the figures and the reports of the suite.

use clap::Parser;
use serde_json::{Value, json};

use super::*;
use crate::cli::{Cli, Command};
use crate::disk::DiskUse;
use crate::load::Client;
use crate::report::tests::sample;
use crate::run::RunResult;
use crate::testing::fake_broker;

const LABEL: &str = "<script>\"&";

fn parse(line: &str) -> Result<Suite, clap::Error> {
    let cli = Cli::try_parse_from(["millrace-bench", "suite"].into_iter().chain(line.split_whitespace()))?;
    let Command::Suite(suite) = cli.command else { panic!("no suite") };
    Ok(*suite)
}

/// Returns the results of every shape with these runs, against clusters with these labels.
fn results(labels: &[&str], runs: &[RunResult]) -> Results {
    let cluster = |label: &&str| Measured { label: (*label).to_owned(), brokers: 3, processes: 1, has_disks: true };
    let shapes = SHAPES.map(|shape| {
        let mut result = ShapeResult { name: shape.name, ..ShapeResult::default() };
        result.record(runs.to_vec(), labels.len());
        result
    });
    let setup = Report { command: LABEL.to_owned(), ..Report::new(Vec::new(), None, Some(LABEL.to_owned())) };
    Results { setup, reps: 3, clusters: labels.iter().map(cluster).collect(), shapes: shapes.into() }
}

fn figure(results: &Results, name: &str) -> Value {
    let summary: Value = serde_json::from_str(&results.json()).unwrap();
    summary["figures"].as_array().unwrap().iter().find(|figure| figure["figure"] == name).cloned().unwrap_or_default()
}

#[test]
fn every_shape_is_the_workload_that_its_name_says() {
    for shape in SHAPES {
        let workload = shapes::workload(&shape.line(1)).unwrap();
        let load = workload.load().unwrap();
        let flushes = load.topic.topic_config.contains(&("flush.messages".to_owned(), "1".to_owned()));
        assert_eq!(flushes, shape.name.ends_with("flush"), "{}", shape.name);
        assert_eq!(load.client == Client::Library, shape.name.contains("library"), "{}", shape.name);
        assert_eq!(load.topic.replication_factor == 3, shape.about().contains("three replicas"), "{}", shape.name);
    }
    let small = SHAPES.iter().find(|shape| shape.name == "small-flush").unwrap();
    let connections = |brokers| shapes::workload(&small.line(brokers)).unwrap().load().unwrap().connections;
    assert_eq!([1, 3, 20].map(connections), [16, 5, 1]);
}

#[test]
fn mistakes_are_refused_before_the_first_run() {
    for line in ["a:1 --shape slow", "a:1 --svg pie=a.svg", "a:1 --svg cpu=", "a:1 --reps 0"] {
        assert!(parse(line).is_err(), "{line}");
    }
    assert!(parse("a:1 --svg cpu=a.svg --json -").is_ok());
    assert!(parse("a:1 --svg cpu=no/such/a.svg").is_err());
}

#[test]
fn a_verdict_needs_separate_ranges_and_different_medians() {
    for (throughputs, verdict, by) in [
        ([10.0, 4.0, 20.0, 6.0, 15.0, 5.0], "worse", 0.333),
        ([10.0, 30.0, 20.0, 60.0, 15.0, 45.0], "better", 3.0),
        ([10.0, 19.0, 20.0, 41.0, 15.0, 30.0], "unclear", 2.0),
        ([100.0, 101.0, 100.0, 101.0, 100.0, 101.0], "unclear", 1.01),
    ] {
        let figure = figure(&results(&["a", "b"], &throughputs.map(sample)), "throughput");
        assert_eq!((&figure["verdict"], &figure["b_by_a"]), (&json!(verdict), &json!(by)), "{throughputs:?}");
    }
    let two_rounds = results(&["a", "b"], &[10.0, 1.0, 10.0, 1.0].map(sample));
    assert_eq!(figure(&two_rounds, "throughput")["verdict"], Value::Null);
}

#[test]
fn costs_are_per_record_and_per_replica() {
    let run = |cost: u32| {
        let mut broker = Meter::start(&[std::process::id()]).stop().unwrap();
        broker.wake_ups = u64::from(cost) * 2_000;
        broker.written_mb = 12.0;
        broker.busiest_thread = Some((LABEL.to_owned(), 0.25));
        let disk = DiskUse { writes_per_s: Some(1.0), writes_per_record: Some(0.5), bytes_per_byte: Some(9.0) };
        let workload = shapes::workload("produce --replication-factor 3").unwrap();
        RunResult { broker: Some(broker), disk: (cost == 4).then_some(disk), workload, ..sample(1.0) }
    };
    let results = results(&["a", "b"], &[4, 8, 4, 8, 4, 8].map(run));
    let medians = |name| ["a", "b"].map(|cluster| figure(&results, name)[cluster]["median"].as_f64());
    assert_eq!(medians("wake-ups"), [Some(4.0), Some(8.0)]);
    assert_eq!(figure(&results, "wake-ups")["verdict"], "worse");
    assert_eq!(medians("written"), [Some(3.0), Some(2.0)], "from the disk, and else from the processes");
    assert_eq!(medians("writes"), [Some(0.5), None]);
    assert_eq!(medians("busiest-thread"), [Some(25.0); 2]);
    assert!(results.json().lines().count() < 15 * SHAPES.len(), "one line for each figure");
    assert!(!page::render(&results).contains("<script"));
}

#[test]
fn the_page_shows_losses_and_keeps_labels_as_text() {
    let results = results(&[LABEL, "b"], &[10.0, 5.0, 10.0, 5.0, 10.0, 5.0].map(sample));
    let page = page::render(&results);
    assert!(page.contains(&format!("Where b is worse than &lt;script&gt;&quot;&amp; ({})", SHAPES.len())));
    assert!(page.contains("0.5 x, worse") && page.contains("give the process id of every broker"));
    assert!(!page.contains("<script") && !page.contains("a <b>") && !page.contains("src=") && !page.contains("NaN"));
    assert!(page.contains(&plot::render(&results, "overview").unwrap()), "a saved plot is that of the page");
    assert_eq!(plot::render(&results, "cpu"), None, "no process was seen");
}

#[test]
fn one_cluster_has_figures_without_ratios() {
    let results = results(&["a"], &[10.0, 20.0].map(sample));
    let figure = figure(&results, "throughput");
    assert_eq!((&figure["a"], &figure["b"]), (&json!({"median": 15.0, "min": 10.0, "max": 20.0}), &Value::Null));
    let page = page::render(&results);
    assert!(page.contains("15 (10 to 20)") && !page.contains("Where "));
}

#[test]
fn shapes_are_selected_and_skipped_and_a_fault_is_no_result() {
    let (first, a) = fake_broker();
    let (second, b) = fake_broker();
    second.with(|kafka| kafka.produce_error = 56);
    let options = "--shape fetch,replicated-flush --reps 1 --warm-runs 0 --duration 0.01 --warm-up 0 --commit c -q";
    let results = measure(&parse(&format!("{b} {a} {options} --label-a x")).unwrap(), &|_| {}).unwrap();
    let [skipped, faulty] = results.shapes.as_slice() else { panic!("{:?}", results.shapes) };
    assert_eq!(skipped.skipped.as_deref(), Some("Skipped: it needs 3 brokers, and x has 1."));
    assert!(faulty.figures.is_empty() && faulty.faults[0].starts_with("x: filling"), "{faulty:?}");
    assert_eq!((first.with(|kafka| kafka.topic_changes), second.with(|kafka| kafka.topic_changes)), ((0, 0), (1, 1)));
    assert!(page::render(&results).contains("fetch has no result"));

    let mut run = sample(1.0);
    run.errors.insert("lost".to_owned(), 1);
    assert_eq!(self::results(&["a"], &[run]).figures().count(), 0);
}

#[test]
fn a_suite_that_measures_nothing_fails() {
    let (_broker, address) = fake_broker();
    let error = super::run(&parse(&format!("{address} --shape lone-default")).unwrap()).unwrap_err();
    assert!(error.to_string().contains("every shape was skipped"), "{error}");
}
