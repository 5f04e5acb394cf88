//! Scenes of backups, in a cluster whose id begins with a hyphen.

use super::Operator;
use crate::common::site::{PROMPT, TIERED, await_tiered, create};
use crate::common::{Broker, until};

const CLUSTER: &str = "-OuCj_WwQDacip-sAuapOw";
const RECORDS: &str = "consume --exit-at-end --format '<%v>' --";

/// Only commands and new topics cause points.
fn start(me: &mut Operator, name: &str, cluster: &str) -> Broker {
    let store = format!("remote.store.url={}", me.site.path("store").display());
    let prompt = ["remote.sweep.interval.ms=200", "log.retention.check.interval.ms=100"];
    me.start(name, &[&store, &format!("cluster.id={cluster}"), "remote.backup.interval.ms=1h", prompt[0], prompt[1]])
}

fn save(me: &Operator, value: &str) {
    me.feed(value, "produce -- -t", 0);
    me.run("backup create", 0);
}

pub(super) fn deletions(me: &mut Operator) {
    let broker = start(me, "data", CLUSTER);
    create(&broker, "-t", 1, &[TIERED, ("local.retention.ms", "1000000")]);
    save(me, "a");
    me.follow(&me.run("topic delete -- -t", 0), "topic restore");
    assert_eq!(me.run(&format!("{RECORDS} -t"), 0), "<a>");

    save(me, "b");
    let off = "--set remote.storage.enable=false --set remote.log.delete.on.disable=true";
    me.follow(&me.run(&format!("topic alter {off} -- -t"), 0), "topic restore");
    assert_eq!(me.run(&format!("{RECORDS} -t-restored"), 0), "<a><b>");

    for line in ["backup show none", "backup delete none"] {
        me.follow(&me.run(line, 4), "backup list");
    }

    // A restore that is interrupted after its first request leaves this state.
    assert_eq!(broker.json("POST", "/api/v1/restore", r#"{"begin": {"generation": 1}}"#).0, 200);
    me.follow(&me.run("backup create", 5), "backup create");
    me.run("backup create", 0);
}

/// Returns a broker on a copy of its directory from before the record "a", which the point `late` has.
fn on_old_copy(me: &mut Operator) -> Broker {
    let broker = start(me, "data", CLUSTER);
    create(&broker, "-t", 1, &[TIERED]);
    me.run("backup create", 0);
    assert!(broker.stop().success());
    assert_eq!(me.shell("cp -a data copy && millrace restore declare copy", "").0, 0);
    let broker = start(me, "data", CLUSTER);
    me.feed("a", "produce -- -t", 0);
    me.run("backup create --name late", 0);
    broker.kill();
    me.site.shorten_watch(CLUSTER);
    start(me, "copy", CLUSTER)
}

pub(super) fn overwritten_records(me: &mut Operator) {
    let _broker = on_old_copy(me);
    me.awaits_end("produce -- -t", "millrace:");
    let advice = me.awaits("cluster status", "from before the loss");
    me.copy(&advice, "topic restore").with("TOPIC", "-t").with("POINT", "late").with("NAME", "back").succeeds();
    assert_eq!(me.run(&format!("{RECORDS} back"), 0), "<a>");
}

pub(super) fn lost_records(me: &mut Operator) {
    let _broker = on_old_copy(me);
    me.awaits("cluster status", "the partition is empty");
    let advice = me.awaits("cluster status", "--replace");
    me.follow(&advice, "backup create");
    me.copy(&advice, "topic restore").with("TOPIC", "-t").succeeds();
    assert_eq!(me.run(&format!("{RECORDS} -t"), 0), "<a>");
    me.run("backup create", 0);
    me.cured("backup-stalled");
}

/// A takeover at a point leaves the later objects behind.
pub(super) fn unexplained_objects(me: &mut Operator) {
    let old = start(me, "old", "old");
    create(&old, "-t", 1, &[TIERED, PROMPT]);
    me.feed("a", "produce -- -t", 0);
    me.run("backup create --name early", 0);
    me.feed("b", "produce -- -t", 0);
    await_tiered(&old, "-t", 2);
    old.kill();
    me.site.shorten_watch("old");
    let new = start(me, "new", "new");
    me.run("restore --from ./store --take-over --point early", 0);
    me.feed("c", "produce -- -t", 0);
    await_tiered(&new, "-t", 2);

    let explanation = me.awaits("explain -- -t", "the log lacks");
    assert!(me.copy(&explanation, "remote check").with("URL", "./store").succeeds().contains("unexplained"));
    let check = "ln -sfn store 'my store' && millrace remote check './my store' --no-probes --credentials static";
    let (_, report) = me.shell(check, "");
    assert!(report.contains("clean './my store' --credentials static`"), "{report}");
    me.copy(&report, "remote clean").confirmed("--yes").succeeds();
    assert!(me.shell(check, "").1.contains("errors: 0, warnings: 0"));
}

pub(super) fn failing_store(me: &mut Operator) {
    let broker = start(me, "data", CLUSTER);
    create(&broker, "-t", 1, &[TIERED, PROMPT, ("local.retention.bytes", "0")]);
    save(me, "a");
    let tiers = || broker.json("GET", "/api/v1/topics/-t/partitions", "").1[0]["tiers"].clone();
    until("only the store has the record", || (tiers()["local_start_offset"] == 1).then_some(()));
    assert_eq!(me.shell("mv store away && touch store", "").0, 0);
    me.run("consume --exit-at-end --timeout 2 -- -t", 5);
    let [read, purge] = ["remote-read-failed", "purge-stalled"].map(|kind| me.cause(kind));
    me.feed("b", "produce -- -t", 0);
    let advice = [read, purge, me.cause("uploads-stalled")];
    let check = |advice: &str| me.copy(advice, "remote check").with("URL", "./store");
    for one in &advice {
        assert!(check(one).feed("", 5).contains("Not a directory"));
    }
    assert_eq!(me.shell("rm store && mv away store", "").0, 0);
    check(&advice[0]).succeeds();
    ["uploads-stalled", "purge-stalled"].iter().for_each(|kind| me.cured(kind));
    me.awaits(&format!("{RECORDS} -t"), "<a><b>");
    me.outlived("remote-read-failed");
}

/// A lone broker loses both journals, and with them the way to its records in the store.
pub(super) fn lost_journals(me: &mut Operator) {
    let broker = start(me, "data", CLUSTER);
    create(&broker, "-t", 1, &[TIERED, PROMPT, ("local.retention.bytes", "0"), ("segment.bytes", "65536")]);
    ["a", "b", "c"].iter().for_each(|letter| save(me, &letter.repeat(40_000)));
    assert!(broker.stop().success());
    // The broker itself removes the files of an uploaded segment only later.
    let loss = "rm -f data/metadata/* data/qstate/* data/topics/*/0000000000000000000[01].*";
    let (_, report) = me.shell(&format!("{loss} && millrace repair data"), "");
    let _new = start(me, "new", "new");
    me.copy(&report, "restore --from").with("STORE", "./store").adding(&me.flags).succeeds();
    me.awaits(&format!("{RECORDS} -t"), "a><b");
}
