//! Restore points, and the objects that a log lacks, with a directory as the store.

use serde_json::{Value, json};

use crate::common::cluster::Cluster;
use crate::common::numbers::{PARTITIONS, TOPIC};
use crate::common::site::{PROMPT, Site, TIERED, await_tiered, create};
use crate::common::streams_app::{CHANGELOG, INPUT, StreamsApp};
use crate::common::transactions::Writer;
use crate::common::{Broker, until};

/// Only commands take points after the first.
const RARELY: &str = "remote.backup.interval.ms=1h";
const REGISTRY: &str = "schema.registry.enable=true";

#[tokio::test]
async fn a_point_has_whole_transactions_with_their_offsets_and_later_records_stay() {
    let site = Site::new();
    let old = site.start("old", &[RARELY]);
    create(&old, TOPIC, PARTITIONS, &[TIERED]);
    create(&old, "later", 1, &[TIERED, PROMPT]);
    create(&old, "plain", 1, &[]);
    let mut job = Writer::connect(&old.address.to_string(), "job", false).await;
    job.write().await;
    job.commit().await;
    assert_eq!(old.connect().produce("later", 0, &["before"]), Ok(0));
    // New topics bring the scheduled point forward, and that one must not be the one that waits below.
    site.ok(&old, "backup create");
    let mut open = Writer::connect(&old.address.to_string(), "open", false).await;
    open.write().await;
    let since = old.json("POST", "/api/v1/restore-points", "{}").1["now"].as_i64();
    let points = || old.json("GET", "/api/v1/restore-points", "").1;
    until("the wait", || points()["trouble"].as_str().filter(|text| text.contains("a transaction is open")).map(drop));
    open.commit().await;
    let first =
        |found: &Value| found["points"].as_array()?.iter().rfind(|one| one["taken_at"].as_i64() >= since).cloned();
    let (point, found) = until("the point", || Some(points()).and_then(|found| Some((first(&found)?, found))));
    assert_eq!(found["untiered"], json!(["plain"]));
    until("the age", || old.json("GET", "/api/v1/cluster/health", "").1["restore_point_age_seconds"].as_u64());
    assert_eq!(old.connect().produce("later", 0, &["after"]), Ok(1));
    await_tiered(&old, "later", 2);
    old.kill();
    site.shorten_watch("old");

    let new = site.start("new", &["remote.sweep.interval.ms=50"]);
    let point = point["path"].as_str();
    let line = format!("restore --from ./store --take-over --point {}", point.expect("a point"));
    let preview = site.ends(&new, &format!("{line} --dry-run"), 0, "with --latest: later");
    assert!(preview.contains("verified, chosen") && preview.contains("filled them: plain"), "{preview}");
    site.ends(&new, "restore --from ./store --latest --dry-run --json", 0, r#""end":2,"#);
    site.ok(&new, &line);
    site.ends(&new, "restore --from ./store --latest", 5, "is already restored with --point");
    job.check(&new.address.to_string()).await;
    assert_eq!((site.records(&new, TOPIC).len(), site.records(&new, "later").len()), (1, 1));

    assert_eq!(new.connect().produce("later", 0, &["new"]), Ok(1));
    until("a sweep", || (new.metric("millrace_tiered_unexplained_objects") > 0.0).then_some(()));
    site.ends(&new, "remote check ./store --no-probes", 0, "unexplained");
    site.ends(&new, "remote clean ./store", 0, "nothing has changed");
    site.ends(&new, "remote clean ./store --yes", 0, "deleted");
    site.ends(&new, "remote clean ./store", 0, "unexplained objects: 0");
    site.ends(&new, "remote check ./store --no-probes --checksums", 0, "errors: 0");
}

#[test]
fn a_restore_passes_over_a_point_that_is_not_whole() {
    let site = Site::new();
    let old = site.start("old", &[RARELY]);
    create(&old, "t", 1, &[TIERED]);
    for offset in 0..2 {
        assert_eq!(old.connect().produce("t", 0, &["x"]), Ok(offset));
        site.ok(&old, "backup create");
    }
    old.kill();
    let folder = site.files("old").into_iter().find(|path| path.join("0").exists()).expect("the topic's folder");
    std::fs::remove_file(site.files(&folder.join("0/data").display().to_string()).pop().expect("an object"))
        .expect("removed");
    let new = site.start("new", &[]);
    site.ends(&new, "restore --from ./store", 0, "is missing in the store");
    assert_eq!(site.records(&new, "t").len(), 1);
}

#[test]
fn a_check_fails_on_a_corrupt_point_and_on_a_mistyped_store() {
    let site = Site::new();
    let old = site.start("old", &[RARELY]);
    create(&old, "t", 1, &[TIERED]);
    for offset in 0..2 {
        assert_eq!(old.connect().produce("t", 0, &["x"]), Ok(offset));
        site.ok(&old, "backup create");
    }
    site.ends(&old, "remote check ./store --checksums", 0, "clusters: 1, restore points: ");
    std::fs::write(&site.files("old/points")[0], "junk").expect("written");
    site.ends(&old, "remote check ./store", 5, "corrupt old/points/");

    for line in ["remote check ./typo --checksums", "remote check ./typo --no-probes", "restore --from ./typo"] {
        site.ends(&old, line, 4, "the store has no ");
    }
    for scheme in ["file:", "file://", "FILE://"] {
        site.ends(
            &old,
            &format!("restore --from {scheme}{}/a%20b", site.path("typo").display()),
            4,
            "the store has no ",
        );
    }
    site.ends(&old, "restore --from ./typo/a:b", 4, "the store has no ");
    assert!(!site.path("typo").exists());
    site.ends(&old, "remote check ./new", 0, "clusters: 0");
}

#[test]
fn a_point_in_the_data_directory_is_called_no_backup() {
    let site = Site::new();
    let own = Broker::start(&site.path("own"), &[RARELY]);
    let other = site.start("other", &[RARELY]);
    let is_local = |broker| site.ok(broker, "backup list").contains("is lost with it");
    assert_eq!([&own, &other].map(is_local), [true, false]);
}

#[test]
fn a_restore_ends_only_with_a_point_or_by_a_flag() {
    let site = Site::new();
    let old = site.start("lost", &[RARELY]);
    create(&old, "t", 1, &[TIERED]);
    site.ok(&old, "backup create");
    old.kill();
    let obstacle = site.forbid_points();
    let new = site.start("old", &[RARELY]);
    let (code, output) = site.run(&new, "restore --from ./store --cluster lost --wait 1", "");
    assert!(code != 0 && output.contains("Run the command again"), "{code}: {output}");
    drop(obstacle);
    assert_eq!(new.json("POST", "/api/v1/restore", r#"{"begin": {"generation": 1}}"#).0, 200);
    site.ends(&new, "backup create", 5, "a restore has not ended");
    site.ends(&new, "backup create --end-restore", 0, "old/points/");
}

fn register(broker: &Broker, size: u8) -> i64 {
    let schema = json!({"schema": json!({"type": "fixed", "name": "f", "size": size}).to_string()});
    let path = format!("/registry/subjects/s{size}/versions");
    until("the registry", || broker.json("POST", &path, &schema.to_string()).1["id"].as_i64())
}

#[test]
fn no_schema_id_and_no_token_repeats_in_any_restore_of_a_point() {
    let site = Site::new();
    let acquire = |broker: &Broker, lock: &str| -> i64 {
        site.ok(broker, &format!("lock {lock} --acquire --ttl 5min")).trim().parse().expect("a token")
    };
    let old = site.start("old", &[RARELY, REGISTRY]);
    let saved = register(&old, 1);
    let held = acquire(&old, "held");
    let found: Value = serde_json::from_str(&site.ok(&old, "backup create --json")).expect("JSON");
    let mut last = (register(&old, 2), acquire(&old, "other"));
    old.kill();
    let new = site.start("new", &[RARELY, REGISTRY]);
    site.ok(&new, &format!("restore --from ./store --point {}", found["points"][0]["id"].as_str().expect("a point")));
    for (broker, size) in [(Some(new), 3), (None, 4)] {
        let broker = broker.unwrap_or_else(|| {
            let again = site.start("again", &[REGISTRY]);
            site.ok(&again, "restore --from ./store --cluster new");
            again
        });
        assert!(
            until("the schema", || Some(broker.http("GET", &format!("/registry/schemas/ids/{saved}"), ""))
                .filter(|it| it.0 == 200))
            .1
            .contains("fixed")
        );
        assert_ne!(site.run(&broker, &format!("lock held --release {held}"), "").0, 0, "the lease has ended");
        let next = (register(&broker, size), acquire(&broker, "held"));
        assert!(next.0 > last.0 && next.1 > last.1, "{next:?} follows {last:?}");
        last = next;
    }
}

#[test]
fn the_only_replica_returns_from_the_store_after_the_loss_of_its_disk() {
    let site = Site::new();
    let mut cluster = Cluster::start(3, &[], &[&site.store(), "remote.sweep.interval.ms=50"]);
    let line = "topic create t --partitions 1 --replication-factor 1 --config remote.storage.enable=true";
    until("the topic", || (site.run(cluster.broker(1), line, "").0 == 0).then_some(()));
    assert_eq!(site.run(cluster.broker(1), "produce t", "a\nb\n").0, 0);
    site.ok(cluster.broker(1), "backup create");
    let lost = cluster.leader("t", 0, None);
    cluster.kill(lost);
    std::fs::remove_dir_all(cluster.directory(lost)).expect("removed");
    cluster.restart(lost);
    cluster.broker(lost).logged("the only replica has lost its log");
    assert_eq!(site.run(cluster.broker(lost), "produce t", "c\n").0, 0);
    site.ok(cluster.broker(lost), "backup create");
    cluster.kill(lost);
    cluster.restart(lost);
    assert_eq!(site.ok(cluster.broker(lost), "consume t --from-beginning --exit-at-end"), "a\nb\nc\n");
    let offset = site.records(cluster.broker(lost), "t")[2]["offset"].as_i64();
    assert!(offset > Some(1 << 20), "a group with an offset in the lost end skips no new record: {offset:?}");
    site.ends(cluster.broker(lost), "remote check ./store --no-probes --checksums", 0, "errors: 0");
}

#[test]
fn the_commands_name_what_a_restore_lacks_and_clean_finds_later_keys() {
    let site = Site::new();
    let old = site.start("old", &[RARELY, REGISTRY]);
    register(&old, 1);
    create(&old, "gone", 1, &[TIERED, ("remote.log.copy.disable", "true")]);
    create(&old, "table", 1, &[TIERED, ("cleanup.policy", "compact")]);
    let put = |broker: &Broker| assert_eq!(site.run(broker, "produce table --key-separator =", "k=v\n").0, 0);
    put(&old);
    site.ends(&old, "backup create", 0, "lacks their newer records: gone");
    let point = old.json("GET", "/api/v1/restore-points", "").1["points"][0]["path"].clone();
    put(&old);
    site.ok(&old, "topic delete gone");
    site.ok(&old, "backup create");
    old.kill();
    site.shorten_watch("old");

    let new = site.start("new", &[RARELY]);
    let line = format!("restore --from ./store --take-over --point {}", point.as_str().expect("a path"));
    site.ends(&new, &format!("{line} --topic table --dry-run"), 0, "the schemas are left out");
    site.ends(&new, &line, 0, "and restored: gone");
    site.ends(&new, "remote clean ./store --yes", 0, "unexplained objects: 0");
    std::fs::remove_dir_all(site.path("store/old/points")).expect("removed");
    for _ in 0..4 {
        put(&new);
        site.ok(&new, "backup create");
    }
    site.ends(&new, "remote clean ./store --yes", 0, "/data/");
    site.ends(&new, "remote check ./store --no-probes --checksums", 0, "errors: 0");
}

#[test]
fn a_point_of_unknown_age_is_an_alarm_after_a_restart() {
    let site = Site::new();
    let old = site.start("old", &[]);
    create(&old, "t", 1, &[TIERED]);
    site.ok(&old, "backup create");
    old.kill();
    std::fs::remove_dir_all(site.path("store/old/points")).expect("removed");
    let _obstacle = site.forbid_points();
    let old = site.start("old", &[]);
    until("the alarm", || old.http("GET", "/api/v1/cluster/health", "").1.contains("point is unknown").then_some(()));
    assert!(old.metric("millrace_restore_point_age_seconds") > old.metric("millrace_restore_point_max_age_seconds"));
}

#[test]
fn a_streams_application_goes_on_in_the_restored_cluster() {
    let site = Site::new();
    let old = site.start("old", &["remote.backup.all.enable=true"]);
    site.ok(&old, "backup create");
    create(&old, INPUT, 1, &[]);
    assert_eq!(old.connect().produce(INPUT, 0, &["a", "b", "c"]), Ok(0));
    let mut app = StreamsApp::start(&old);
    assert_eq!(site.run(&old, &format!("produce {CHANGELOG}"), "state\n").0, 0);
    app.commit(2);
    app.set_standbys("1");
    site.ok(&old, "backup create");
    site.await_backup("old", "streams.num.standby.replicas");
    old.kill();

    let new = site.start("new", &[]);
    site.ok(&new, "restore --from ./store");
    let mut app = StreamsApp::start(&new);
    assert_eq!((app.position(), app.standbys()), (2, "1".to_owned()));
    assert_eq!(site.records(&new, CHANGELOG).len(), 1);
}
