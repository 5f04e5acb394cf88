//! The point that an undo chooses, its refusals, the end of tiering, and the source of a restore.

use std::path::PathBuf;
use std::time::SystemTime;

use serde_json::json;

use crate::admin_login::Http;
use crate::common::site::{PROMPT, Site, TIERED, create};
use crate::common::{Broker, commit, until};

const OFF: &str = "--config remote.storage.enable=false --config remote.log.delete.on.disable=true";

/// Starts a broker whose point `first` has two records of each topic, and the group `g` at offset 1. No disk has them.
fn with_point(site: &Site, topics: &[&str], more: &[&str]) -> Broker {
    let own = ["remote.backup.interval.ms=1h", "log.retention.check.interval.ms=20"];
    let broker = site.start("c", &[&own, more].concat());
    for name in topics {
        create(&broker, name, 1, &[TIERED, PROMPT, ("local.retention.bytes", "0")]);
        assert_eq!(broker.connect().produce(name, 0, &["a", "b"]), Ok(0));
        commit(&mut broker.connect(), "g", name, 0, 1);
    }
    site.ok(&broker, "backup create --name first");
    for name in topics {
        let partitions = || broker.json("GET", &format!("/api/v1/topics/{name}/partitions"), "").1;
        until("the eviction", || (partitions()[0]["tiers"]["local_start_offset"] == 2).then_some(()));
    }
    broker
}

#[test]
fn a_time_chooses_the_newest_point_that_has_the_topic() {
    let site = Site::new();
    let broker = with_point(&site, &["t"], &["remote.backup.retention.ms=9223372036854775807"]);
    site.ok(&broker, "backup create");
    site.ends(&broker, "topic restore t --before now --replace --dry-run", 0, "offsets 0 to 2");
    site.ends(&broker, "topic delete t", 0, "until the point is deleted");
    site.ok(&broker, "backup create");
    site.ends(&broker, "topic restore t --before now --dry-run", 0, "offsets 0 to 2");
    site.ends(&broker, "topic restore t --before -1h", 4, "up to that time");
}

#[test]
fn a_refusal_names_its_cause() {
    let site = Site::new();
    let broker = with_point(&site, &["t"], &["delete.topic.enable=false"]);
    site.ends(&broker, "topic restore t --point first --replace", 5, "deletion is disabled");
    for line in ["backup show", "backup delete", "backup erase --yes", "topic restore", "group restore --point first"] {
        // The space gives an empty argument.
        site.ends(&broker, &format!("{line} "), 2, "a value is required");
    }
}

#[test]
fn the_end_of_tiering_names_its_loss_and_a_restore_avoids_it() {
    let site = Site::new();
    let broker = with_point(&site, &["t", "http", "whole"], &[]);
    let output =
        site.ends(&broker, &format!("topic alter t {OFF}"), 0, "Later records that have left the disks are lost");
    site.ok(&broker, output.split('`').nth(1).and_then(|line| line.strip_prefix("millrace ")).expect("a command"));
    assert_eq!(site.records(&broker, "t-restored").len(), 2);

    let change = json!({"configs": {"remote.storage.enable": null, "remote.log.delete.on.disable": "true"}});
    let changed = Http::to(&broker).send("PATCH", "topics/http", &change);
    assert!(changed.status == 200 && changed.head.contains("--as http-restored"), "{changed:?}");

    site.ok(&broker, "topic restore whole --point first --replace --config remote.storage.enable=false");
    assert_eq!(site.ok(&broker, &format!("topic alter whole {OFF}")), "altered whole\n");
    std::fs::rename(site.path("store"), site.path("away")).expect("moved");
    assert_eq!(site.records(&broker, "whole").len(), 2);
}

/// The time of the last change of each file and folder. That of a folder also shows an object that came and went.
fn changes(path: PathBuf) -> Vec<(PathBuf, SystemTime)> {
    let entries = std::fs::read_dir(&path).into_iter().flatten().flatten();
    let mut all: Vec<_> = entries.flat_map(|entry| changes(entry.path())).collect();
    let time = path.metadata().and_then(|found| found.modified()).expect("a time");
    all.push((path, time));
    all.sort();
    all
}

#[test]
fn a_restore_neither_puts_nor_deletes_in_its_source() {
    let site = Site::new();
    with_point(&site, &["t"], &[]).kill();
    let before = changes(site.path("store"));
    let new = Broker::start(&site.path("elsewhere"), &[]);
    site.ok(&new, "restore --from ./store --dry-run");
    site.ok(&new, "restore --from ./store");
    assert_eq!(site.records(&new, "t").len(), 2);
    assert_eq!(changes(site.path("store")), before);
}

#[test]
fn the_offsets_of_a_point_apply_after_two_undos_without_the_point_between_them() {
    let site = Site::new();
    let broker = with_point(&site, &["t"], &[]);
    site.ok(&broker, "topic restore t --point first --replace");
    commit(&mut broker.connect(), "g", "t", 0, 2);
    for line in ["backup create --name second", "topic delete t", "topic restore t", "backup delete second"] {
        site.ok(&broker, line);
    }
    assert!(!site.ok(&broker, "backup show first").contains("deleted since"));
    site.ends(&broker, "group restore g --point first", 0, "t-0: 2 -> 1");
}

#[test]
fn the_offsets_of_an_undone_history_are_refused() {
    let site = Site::new();
    let broker = with_point(&site, &["t"], &[]);
    site.ok(&broker, "backup create --name second");
    site.ok(&broker, "topic restore t --point first --replace");
    site.ends(&broker, "group restore g --point second", 5, "does not continue");
    for line in ["backup create --name third", "topic restore t --point third --replace"] {
        site.ok(&broker, line);
    }
    site.ends(&broker, "group restore g --point second", 5, "does not continue");
    site.ok(&broker, "topic restore t --point second --replace");
    site.ok(&broker, "group restore g --point second");
    site.ends(&broker, "group restore g --point third", 5, "does not continue");
}

#[test]
fn a_compacted_topic_keeps_the_limits_that_it_has_inherited() {
    let site = Site::new();
    let old = site.start("old", &["log.cleaner.min.compaction.lag.ms=123456789"]);
    create(&old, "t", 1, &[TIERED, ("cleanup.policy", "compact")]);
    site.ok(&old, "backup create");
    let new = site.start("new", &[]);
    site.ok(&new, "restore --from ./store");
    let described = site.ends(&new, "topic describe t", 0, "min.compaction.lag.ms");
    assert!(!described.contains("delete.retention.ms"), "{described}");
}

#[test]
fn a_restore_warns_if_retention_deletes_a_part_of_a_partition() {
    let site = Site::new();
    let old = site.start("old", &["remote.backup.interval.ms=1h"]);
    create(&old, "t", 1, &[TIERED, ("retention.ms", "-1"), ("segment.bytes", "8192")]);
    // Each point uploads an object, and the two are too large to be merged.
    for produce in ["produce t --timestamp 1600000000000", "produce t"] {
        assert_eq!(site.run(&old, produce, &"a".repeat(5_000)).0, 0);
        site.ok(&old, "backup create");
    }
    let new = Broker::start(&site.path("elsewhere"), &[]);
    let line = "restore --from ./store --dry-run";
    assert!(!site.ok(&new, line).contains("retention will delete"));
    site.ends(&new, &format!("{line} --config retention.ms=86400000"), 0, "retention will delete");
}
