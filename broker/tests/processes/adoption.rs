//! Tests of `millrace adopt` between two clusters. A checked promotion waits 10 s, so `testing/checks/adoption.py` has
//! that.

use crate::common::shell::{Shell, start};
use crate::common::until;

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
    let ((_theirs, lost, source), (_ours, _broker, here)) = (start(), start());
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
    let ((_theirs, _source, source), (_ours, _broker, here)) = (start(), start());
    follow(&source, &here);
    let before = records(&source);
    source.run("topic delete orders", 0);
    source.run("topic create orders --partitions 1", 0);
    source.feed("w\nx\ny\nz\n", "produce orders", 0);
    until("the stop", || here.run("adopt status", 0).contains("created it anew").then_some(()));
    here.run("adopt recopy orders", 5);
    assert_eq!(records(&here), before);

    here.run("adopt recopy orders --yes", 0);
    until("the new records", || (records(&here) == records(&source)).then_some(()));
}
