//! Restore points outlast wrong commands, drills, sick partitions and lost objects.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;

use crate::common::site::{PROMPT, Site, TIERED, await_tiered, create};
use crate::common::{Broker, commit, until};

const RARELY: &str = "remote.backup.interval.ms=1h";

fn point(site: &Site, broker: &Broker) -> String {
    let found: Value = serde_json::from_str(&site.ok(broker, "backup create --json")).expect("JSON");
    found["points"][0]["path"].as_str().expect("a point").to_owned()
}

/// The files below `folder` whose paths have `part`, with their sizes.
fn objects(folder: &Path, part: &str) -> BTreeMap<PathBuf, u64> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let file = |path: PathBuf| {
        path.metadata().ok().filter(|_| path.to_string_lossy().contains(part)).map(|it| (path, it.len()))
    };
    entries
        .flat_map(|path| if path.is_dir() { objects(&path, part) } else { file(path).into_iter().collect() })
        .collect()
}

#[test]
fn no_later_command_changes_a_point_and_its_restore_only_reads() {
    let mistakes = [
        "topic delete T",
        "topic delete-records T --before=end",
        "topic alter T --config retention.ms=1",
        "topic alter T --config remote.storage.enable=false --config remote.log.delete.on.disable=true",
        "topic delete T;topic create T --config remote.storage.enable=true",
    ];
    let site = Site::new();
    let old = site.start("old", &["log.retention.check.interval.ms=20", "remote.sweep.interval.ms=20"]);
    let names = ["a", "b", "c", "d", "e"];
    for name in names {
        create(&old, name, 1, &[TIERED, PROMPT, ("max.message.bytes", "9000000")]);
        // The first is larger than a command, so a broker gets it in parts.
        assert_eq!(old.connect().produce(name, 0, &[&name.repeat(if name == "a" { 3 << 20 } else { 1 }), "x"]), Ok(0));
    }
    let records = names.map(|name| site.records(&old, name));
    let path = point(&site, &old);
    for (name, lines) in names.iter().zip(mistakes) {
        lines.split(';').for_each(|line| drop(site.ok(&old, &line.replace('T', name))));
    }
    until("retention", || site.records(&old, "c").is_empty().then_some(()));
    (0..4).for_each(|_| drop(point(&site, &old)));
    old.kill();

    let before = objects(&site.path("store"), "");
    let new = Broker::start(&site.path("elsewhere"), &[]);
    site.ok(&new, &format!("restore --from ./store --point {path}"));
    assert!(names.map(|name| site.records(&new, name)) == records);
    assert_eq!(objects(&site.path("store"), ""), before);
}

#[test]
fn a_drill_is_harmless_and_a_takeover_waits_for_the_end_of_the_cluster() {
    let site = Site::new();
    let live = site.start("live", &["log.retention.check.interval.ms=20"]);
    create(&live, "t", 1, &[TIERED, PROMPT, ("local.retention.bytes", "0")]);
    assert_eq!(live.connect().produce("t", 0, &["first"]), Ok(0));
    let first = point(&site, &live);
    let drill = site.start("drill", &["remote.backup.retention.ms=0"]);
    until("a sign of life", || site.path("store/live/alive").exists().then_some(()));
    site.ends(&drill, "restore --from ./store --take-over", 5, "still runs");
    assert_eq!(live.connect().produce("t", 0, &["second"]), Ok(1));
    for (path, count) in [(first, 1), (point(&site, &live), 2)] {
        site.ok(&drill, &format!("restore --from ./store --point {path}"));
        assert_eq!(site.records(&drill, "t").len(), count);
        site.ok(&drill, "topic delete t");
        until("the purge", || objects(&site.path("store/drill"), "/data/").is_empty().then_some(()));
    }
    assert_eq!(site.records(&live, "t").len(), 2);
    live.kill();

    site.ok(&drill, "restore --from ./store --take-over");
    site.ok(&drill, "topic delete t");
    (0..4).for_each(|_| drop(point(&site, &drill)));
    site.ok(&drill, "remote check ./store --no-probes --checksums");
}

#[test]
fn a_restore_fails_if_groups_return_without_the_topics_that_they_have_filled() {
    let site = Site::new();
    let old = site.start("old", &[]);
    for (name, configs) in [("orders", &[TIERED][..]), ("changelog", &[])] {
        create(&old, name, 1, configs);
        assert_eq!(old.connect().produce(name, 0, &["x"]), Ok(0));
    }
    commit(&mut old.connect(), "shop", "orders", 0, 1);
    let lacking = point(&site, &old);
    let new = site.start("new", &[]);
    let line = format!("restore --from ./store --point {lacking} --dry-run");
    site.ends(&new, &line, 5, "not backed up: changelog");
    site.ok(&new, &format!("{line} --accept-loss"));
    site.ok(&old, "cluster config --set remote.backup.all.enable=true");
    point(&site, &old);
    site.ok(&new, "restore --from ./store");
    assert_eq!(site.records(&new, "changelog").len(), 1);
}

#[test]
fn no_point_has_a_position_without_its_record() {
    let site = Site::new();
    let old = site.start("old", &[]);
    let is_over = AtomicBool::new(false);
    for (name, partitions) in [("a-records", 1), ("bulk", 60), ("positions", 1), ("z-records", 1)] {
        create(&old, name, partitions, &[TIERED]);
    }
    let mut connection = old.connect();
    let paths: Vec<_> = std::thread::scope(|scope| {
        scope.spawn(|| {
            let names = ["a-records", "z-records", "positions"].iter().cycle().take(300_000);
            names
                .take_while(|_| !is_over.load(Ordering::Relaxed))
                .for_each(|name| assert!(connection.produce(name, 0, &["x"]).is_ok()));
        });
        let paths = (0..6).map(|_| point(&site, &old)).collect();
        is_over.store(true, Ordering::Relaxed);
        paths
    });
    for path in paths {
        let point: Value =
            serde_json::from_slice(&std::fs::read(site.path("store").join(path)).expect("read")).expect("JSON");
        let end = |at: usize| {
            point["backup"]["ends"][point["backup"]["topics"][at]["folder"].as_str().expect("a folder")]["0"]["end"]
                .as_i64()
        };
        assert!(end(2) <= end(3) && end(3) <= end(0) && end(0) <= Some(end(2).unwrap_or(0) + 1), "{point}");
    }
}

#[test]
fn a_lost_object_is_uploaded_again_or_its_partition_is_named() {
    let site = Site::new();
    let old = site.start("old", &[RARELY, "log.retention.check.interval.ms=20"]);
    create(&old, "local", 1, &[TIERED]);
    create(&old, "remote", 1, &[TIERED, PROMPT, ("local.retention.bytes", "0")]);
    for name in ["local", "remote"] {
        assert_eq!(old.connect().produce(name, 0, &["x"]), Ok(0));
    }
    let earlier = point(&site, &old);
    let tiers = || old.json("GET", "/api/v1/topics/remote/partitions", "").1[0]["tiers"].clone();
    until("the eviction", || (tiers()["local_start_offset"] == 1).then_some(()));
    objects(&site.path("store"), "/data/").keys().for_each(|path| std::fs::remove_file(path).expect("removed"));
    site.ends(&old, "backup create", 5, "the store has lost");
    assert!(old.http("GET", "/api/v1/cluster/health", "").1.contains("partition 0 of remote"));
    site.ok(&old, "topic restore local --as again");
    assert_eq!(site.records(&old, "again").len(), 1);
    site.ok(&old, &format!("topic restore local --as earlier --point {earlier}"));
    assert_eq!(site.records(&old, "earlier").len(), 1);
    let new = site.start("new", &[]);
    site.ends(&new, "restore --from ./store", 5, "lacks records of partition 0 of remote");
    assert_eq!(site.records(&new, "local").len(), 1);
    site.ok(&old, "topic delete-records remote --before=end");
    point(&site, &old);
}

#[test]
fn the_objects_of_many_points_are_merged_and_swept() {
    let site = Site::new();
    let old = site.start("old", &["remote.backup.retention.ms=0", "remote.sweep.interval.ms=50"]);
    create(&old, "t", 1, &[TIERED, ("retention.ms", "-1")]);
    for offset in 0..20 {
        assert_eq!(old.connect().produce("t", 0, &["x"]), Ok(offset));
        await_tiered(&old, "t", offset + 1);
    }
    until("one object", || (objects(&site.path("store"), "/data/").len() == 1).then_some(()));
    let records = site.records(&old, "t");
    let new = site.start("new", &[]);
    old.kill();
    site.ok(&new, "restore --from ./store");
    assert_eq!(site.records(&new, "t"), records);
}
