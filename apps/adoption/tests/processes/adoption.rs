//! Tests of `millrace adopt` between two clusters. `testing/checks/adoption.py` has those with Apache Kafka.

use kafka_protocol::messages::{ApiVersionsRequest, EndTxnRequest, FindCoordinatorRequest, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use millrace_types::ErrorCode;
use tempfile::tempdir;

use crate::common::shell::{Shell, start};
use crate::common::streams_app::{CHANGELOG, GROUP, INPUT, StreamsApp};
use crate::common::{Broker, text, until};

/// Lets `here` follow a topic of three records, of which a group has read two.
fn follow(source: &Shell, here: &Shell) {
    source.run("topic create orders --partitions 1 --config retention.ms=123456789", 0);
    source.feed("a\nb\nc\n", "produce orders", 0);
    source.run("consume orders --group billing --from-beginning --max 2", 0);
    here.run(&format!("adopt --from {}", source.0), 0);
    here.run("adopt status --wait", 0);
}

fn records(shell: &Shell) -> String {
    shell.run("consume orders --exit-at-end --format %o:%T:%v,", 0)
}

#[test]
fn a_group_goes_on_at_the_standby_after_the_loss_of_the_source() {
    let (_theirs, lost, source) = start();
    let (_ours, _broker, here) = start();
    follow(&source, &here);
    assert_eq!(records(&here), records(&source));
    assert!(here.run("topic describe orders", 0).contains("123456789"));
    here.run("adopt verify", 0);
    assert!(here.feed("early\n", "produce orders", 5).contains("mirror"));
    here.run("adopt end", 5);

    lost.kill();
    here.run("adopt promote --all --accept-loss", 0);
    here.feed("d\n", "produce orders", 0);
    assert_eq!(here.run("consume orders --group billing --exit-at-end --format %o:%v,", 0), "2:c,3:d,");
    here.run("adopt end", 0);
}

#[test]
fn a_mirror_keeps_its_records_until_a_recopy_when_the_topic_is_created_anew() {
    let (_theirs, _source, source) = start();
    let (_ours, _broker, here) = start();
    follow(&source, &here);
    let before = records(&source);
    source.run("topic delete orders", 0);
    source.run("topic create orders --partitions 1", 0);
    source.feed("w\nx\ny\nz\n", "produce orders", 0);
    until("the stop", || here.run("adopt status", 0).contains("created it anew").then_some(()));
    here.run("adopt recopy orders --dry-run", 0);
    here.run("adopt recopy orders", 5);
    assert_eq!(records(&here), before);

    here.run("adopt recopy orders --yes", 0);
    until("the new records", || (records(&here) == records(&source)).then_some(()));
}

#[test]
fn a_gap_and_a_stray_write_outlast_the_broker_and_the_source() {
    let (_theirs, lost, source) = start();
    let (ours, broker, here) = start();
    follow(&source, &here);
    broker.kill();
    source.feed("d\ne\nf\n", "produce orders", 0);
    source.run("topic delete-records orders --before 5", 0);
    let broker = Broker::start(ours.path(), &[]);
    let here = Shell(broker.address.to_string());
    for (line, code) in [("status --wait", 0), ("verify", 5), ("promote --all", 5), ("verify --waive GAPS", 0)] {
        assert!(here.run(&format!("adopt {line}"), code).contains("orders-0 lacks offsets 3 to 4"), "{line}");
    }
    assert!(here.run("adopt promote --all --waive gap", 5).contains("the names are"));
    here.run("adopt promote --all --still 1s --waive gaps", 0);
    source.feed("late\n", "produce orders", 0);
    assert!(here.run("adopt end", 5).contains("[stray]"));
    until("the stray write", || here.run("adopt status", 0).contains("offsets 6 to 6").then_some(()));

    lost.kill();
    broker.kill();
    let broker = Broker::start(ours.path(), &[]);
    let here = Shell(broker.address.to_string());
    let status = here.run("adopt status --json", 0);
    assert!(!status.contains(r#""offsets_age_seconds":null"#), "{status}");
    assert!(status.contains(r#""stray_count":1"#) && status.contains(r#""gaps_count":1"#), "{status}");
}

#[test]
fn a_wait_brings_the_last_offsets_and_a_commit_from_the_source_is_in_doubt() {
    let (_theirs, _source, source) = start();
    let (_ours, broker, here) = start();
    source.run("topic create __amazon_msk_canary", 0);
    follow(&source, &here);
    source.run("consume orders --group billing --max 1", 0);
    assert!(!here.run("adopt status --wait", 0).contains("canary"));
    assert_eq!(here.run("consume orders --group billing --exit-at-end", 0), "");

    let mut client = broker.connect();
    let id = StrBytes::from_static_str("moved");
    for (committed, expected) in [(true, ErrorCode::ProducerFenced), (false, ErrorCode::InvalidProducerIdMapping)] {
        let end = EndTxnRequest::default().with_transactional_id(id.clone().into()).with_committed(committed);
        until(&format!("{expected}"), || {
            client.call(&FindCoordinatorRequest::default().with_key_type(1).with_key(id.clone()), 1);
            (client.call(&end, 3).error_code == expected.code()).then_some(())
        });
    }
}

#[test]
fn the_copy_pauses_at_the_reserve_while_other_topics_take_writes() {
    let (_theirs, _source, source) = start();
    let ours = tempdir().expect("a directory");
    let broker = Broker::start(ours.path(), &[]);
    let here = Shell(broker.address.to_string());
    source.feed("a\n", "produce orders", 0);
    here.run("cluster config --set replica.move.reserve.bytes=1000000000000000", 0);
    assert!(here.run(&format!("adopt --from {}", source.0), 0).contains("[space]"));
    assert!(here.run("adopt status --wait", 5).contains("has reached its reserve"));
    here.run("topic create own", 0);
    here.feed("b\n", "produce own", 0);
    assert_eq!(records(&here), "");
    here.run("cluster config --set replica.move.reserve.bytes=0", 0);
    until("the copy", || (records(&here) == records(&source)).then_some(()));
}

#[test]
fn a_deletion_at_the_source_reaches_a_checked_promotion_but_not_a_forced_one() {
    let (_theirs, _source, source) = start();
    let (_ours, _broker, here) = start();
    source.run("topic create saved --partitions 1", 0);
    source.feed("a\nb\nc\n", "produce saved", 0);
    follow(&source, &here);
    for topic in ["orders", "saved"] {
        source.run(&format!("topic delete-records {topic} --before 2"), 0);
    }
    here.run("adopt promote orders --still 1s", 0);
    assert!(!here.run("adopt promote saved --accept-loss", 0).contains("[torn-transactions]"));
    let values = |topic: &str| here.run(&format!("consume {topic} --from-beginning --exit-at-end --format %v,"), 0);
    assert_eq!(["orders", "saved"].map(values), ["c,", "a,b,c,"]);
}

#[test]
fn a_streams_application_goes_on_with_its_offset_its_changelog_and_its_settings() {
    let (_theirs, old, source) = start();
    let (_ours, new, here) = start();
    source.run(&format!("topic create {INPUT} --partitions 1"), 0);
    source.feed("a\nb\nc\n", &format!("produce {INPUT}"), 0);
    let mut app = StreamsApp::start(&old);
    source.feed("state\n", &format!("produce {CHANGELOG}"), 0);
    app.commit(2);
    app.set_standbys("1");

    let needed = format!("streams group {GROUP} needs topic {CHANGELOG}");
    assert!(here.run(&format!("adopt --from {} --topics {INPUT}", source.0), 0).contains(&needed));
    assert!(!here.run(&format!("adopt --from {} --topics .*", source.0), 0).contains(&needed));
    here.run("adopt status --wait", 0);
    assert!(here.run("adopt promote --all --still 1s", 5).contains(&format!("{GROUP} reads {CHANGELOG}")));
    app.stop();
    assert!(here.run(&format!("adopt promote {INPUT} --still 1s"), 5).contains(&needed));
    here.run("adopt promote --all --still 1s", 0);

    let mut app = StreamsApp::start(&new);
    assert_eq!((app.position(), app.standbys()), (2, "1".to_owned()));
    assert_eq!(here.run(&format!("consume {CHANGELOG} --from-beginning --exit-at-end"), 0), "state\n");
    app.commit(3);
    assert!(here.run("adopt return --all", 5).contains(&format!("{GROUP} has members here")));
    app.stop();
    here.run("adopt return --all", 0);
    assert_eq!(StreamsApp::start(&old).position(), 3);
}

#[test]
fn a_client_that_expects_the_source_is_served_after_the_end_of_the_link() {
    let (_theirs, old, source) = start();
    let (ours, new, here) = start();
    let source_id = old.connect().call(&MetadataRequest::default(), 12).cluster_id.expect("an id").to_string();
    let greet = |broker: &Broker, cluster: &str| {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text("c"))
            .with_client_software_version(text("1"))
            .with_cluster_id(Some(text(cluster)))
            .with_node_id(7);
        ErrorCode::from_code(broker.connect().call(&request, 5).error_code)
    };
    assert_eq!(greet(&new, &source_id), ErrorCode::RebootstrapRequired);
    follow(&source, &here);
    here.run("adopt promote --all --still 1s", 0);
    here.run("adopt end", 0);
    assert_eq!(greet(&new, &source_id), ErrorCode::None);

    new.kill();
    let new = Broker::start(ours.path(), &[]);
    assert_eq!(greet(&new, &source_id), ErrorCode::None);
    assert_eq!(greet(&new, "other"), ErrorCode::RebootstrapRequired);
}
