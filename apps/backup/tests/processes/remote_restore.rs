//! `millrace restore --from` and `millrace remote check`, with a directory as the store. Most buckets here
//! have no restore points, as those of earlier releases.

use serde_json::{Value, json};

use crate::common::cluster::Cluster;
use crate::common::numbers::{PARTITIONS, TOPIC};
use crate::common::site::{PROMPT, Site, TIERED, await_tiered, create};
use crate::common::transactions::Writer;
use crate::common::users::initial_users;
use crate::common::{Broker, commit, until};

/// Leaves a committed record, an aborted one and a plain one in the store. Both markers come after them.
async fn write_across_the_end(old: &Broker) {
    let address = old.address.to_string();
    let mut kept = Writer::connect(&address, "kept", false).await;
    let mut lost = Writer::connect(&address, "lost", true).await;
    kept.write().await;
    lost.write().await;
    for offset in [2, 3] {
        assert_eq!(old.connect().produce(TOPIC, 0, &[&"x".repeat(5_000)]), Ok(offset));
    }
    kept.commit().await;
    lost.abort().await;
    await_tiered(old, TOPIC, 3);
}

#[tokio::test]
async fn a_new_cluster_goes_on_with_the_records_and_groups_of_a_lost_one() {
    let site = Site::new();
    let no_points = site.forbid_points();
    let old = site.start("old", &["log.retention.ms=-1", "log.cleaner.backoff.ms=10"]);
    create(&old, TOPIC, PARTITIONS, &[TIERED, ("segment.bytes", "8192")]);
    create(&old, "table", 1, &[TIERED, PROMPT, ("cleanup.policy", "compact")]);
    create(&old, "plain", 1, &[]);
    write_across_the_end(&old).await;
    assert_eq!(site.run(&old, "produce table --key-separator =", "a=1\nb=2\n").0, 0);
    await_tiered(&old, "table", 2);
    let mut numbers = site.records(&old, TOPIC);
    let table = site.records(&old, "table");
    assert_eq!(numbers.pop().expect("the record that is not uploaded")["offset"], 3);
    commit(&mut old.connect(), "ahead", TOPIC, 0, 6);
    site.await_backup("old", "ahead");
    old.kill();
    drop(no_points);

    let settings = ["log.retention.ms=1", "group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1"];
    let mut new =
        Cluster::with_witness(&[], &[&[&site.store(), "offsets.topic.replication.factor=2"], &settings[..]].concat());
    let line = "restore --from ./store --replication-factor 2 --config remote.segment.ms=50 --json";
    until("all brokers are registered", || {
        (site.run(new.broker(1), &format!("{line} --dry-run"), "").0 == 0).then_some(())
    });
    site.ends(new.broker(1), "topic describe table", 4, "");
    site.ok(new.broker(1), &format!("{line} --topic table"));
    let report: Value = serde_json::from_str(&site.ok(new.broker(2), line)).expect("JSON");
    let first = &report["partitions"][0];
    assert_eq!(json!([first["end"], report["groups"], report["offsets_cut"]]), json!([3, 2, 1]), "{report}");
    assert_eq!((site.records(new.broker(1), TOPIC), site.records(new.broker(1), "table")), (numbers.clone(), table));
    assert!(site.records(new.broker(1), "plain").is_empty());

    assert_eq!(site.run(new.broker(1), "produce numbers --partition 0", "new\n").0, 0);
    let go_on =
        |group| site.ok(new.broker(1), &format!("consume numbers --group {group} --exit-at-end --read-committed"));
    assert_eq!((go_on("ahead"), go_on("kept")), ("new\n".to_owned(), "x".repeat(5_000) + "\nnew\n"));
    await_tiered(new.broker(new.leader(TOPIC, 0, None)), TOPIC, 6);
    site.ends(new.broker(1), line, 0, r#""end":3"#);
    assert_eq!(go_on("ahead"), "", "a second run moves no group back");

    for id in [1, 2] {
        new.kill(id);
        new.restart(id);
    }
    let all = site.records(new.broker(1), TOPIC);
    assert_eq!((&all[..2], &all[2]["offset"]), (&numbers[..], &json!(5)));
    site.ends(new.broker(1), "remote check ./store --checksums --no-probes", 0, "errors: 0");
}

/// Leaves the store of a cluster with a topic `t`, the user alice, an ACL and a quota.
fn lose_secured_cluster(site: &Site) {
    let _no_points = site.forbid_points();
    let users = initial_users(site.0.path(), &[("alice", "password")]);
    let old = site.start("old", &[&site.key("a"), &users, "authorizer.class.name=standard", "super.users=ANONYMOUS"]);
    create(&old, "t", 1, &[TIERED, PROMPT]);
    assert_eq!(old.connect().produce("t", 0, &["one"]), Ok(0));
    await_tiered(&old, "t", 1);
    site.ok(&old, "acl add --principal alice --consumer --topic t --group g");
    for rate in 7_770..7_775 {
        site.ok(&old, &format!("quota set --principal alice --produce {rate}"));
        assert!(!site.await_backup("old", &format!("\"{rate}.0")).contains("salt\""));
    }
    until("old backups are deleted", || (site.files("old/backups").len() == 3).then_some(()));
}

#[test]
fn users_return_only_with_the_key_and_only_an_administrator_restores() {
    let site = Site::new();
    lose_secured_cluster(&site);
    let users = initial_users(site.0.path(), &[("root", "password"), ("guest", "password")]);
    let sasl = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT";
    let start =
        |key| site.start("new", &[&site.key(key), &users, sasl, "authorizer.class.name=standard", "super.users=root"]);
    let new = start("b");
    site.ends(&new, "restore --from ./store --user guest", 5, "ALTER");
    site.ends(&new, "restore --from ./store --user root", 5, "no cluster key of the broker opens");
    site.ends(&new, "topic describe t --user root", 4, "");
    site.ends(&new, "restore --from ./store --user root --without-users", 0, "left out: alice");
    new.kill();
    let new = start("a");
    site.ends(&new, "restore --from ./store --user root", 0, "users: 1");
    assert_eq!(site.ok(&new, "consume t --from-beginning --exit-at-end --user alice"), "one\n");
    site.ends(&new, "quota list --user root --json", 0, "7774");
}

#[test]
fn refusals_and_findings_name_their_cause() {
    let site = Site::new();
    let line = "restore --from ./store --without-users";
    lose_secured_cluster(&site);
    // The cluster may have ended before its first sign of life, and then counts as one of an earlier release.
    site.shorten_watch("old");
    site.ends(
        &Broker::start(&site.path("elsewhere"), &[]),
        &format!("{line} --take-over"),
        5,
        "the brokers have another store",
    );
    site.ends(&site.start("old.again", &[]), line, 5, "with another id");
    let other = site.start("other", &[]);
    let new = site.start("new", &[]);
    create(&other, "t", 1, &[TIERED]);
    site.await_backup("other", "");
    site.ends(&other, line, 5, "topic t: the cluster has another topic of this name");
    site.ends(&new, line, 5, "several clusters");
    site.ends(&new, "restore --from ./nothing", 4, "no backup");
    site.ends(&new, &format!("{line} --cluster old --topic u"), 4, "no topic u");
    site.ends(&new, &format!("{line} --cluster old --replication-factor 2"), 5, "topic t: ");
    site.ends(&new, &format!("{line} --cluster old --dry-run"), 0, "nothing has changed");
    let folder = site.files("old").into_iter().find(|path| path.join("0").exists()).expect("the topic's folder");
    let inside = |name: &str| site.files(&folder.join(name).display().to_string());
    assert!(!format!("{:?}", inside("0/manifests")).contains("1048575"), "nothing has claimed the partition");

    let backup: Value = serde_json::from_str(&site.await_backup("old", "")).expect("JSON");
    let step = json!({"topic": {"topic": backup["backup"]["topics"][0], "claimed": 1, "dry_run": false}});
    assert!(new.http("POST", "/api/v1/restore", &step.to_string()).1.contains("not claimed"));
    std::fs::rename(folder.join("0/manifests"), site.path("aside")).expect("moved");
    site.ends(&new, &format!("{line} --cluster old"), 5, "has objects, but no manifest");
    site.ok(&new, &format!("{line} --cluster old --accept-empty --dry-run"));
    site.ends(&new, "remote check ./store --no-probes", 5, "manifests/: ");
    std::fs::rename(site.path("aside"), folder.join("0/manifests")).expect("moved");

    site.ends(&new, "remote check ./store --checksums", 0, "objects: 1");
    let object = inside("0/data").remove(0);
    std::fs::rename(&object, site.path("store/stray")).expect("moved");
    let found = site.ends(&new, "remote check ./store --no-probes", 5, "unknown stray");
    assert!(found.contains("missing old/"), "{found}");
    site.ends(&new, &format!("{line} --cluster old"), 5, "--accept-loss");
    site.ends(&new, &format!("{line} --cluster old --take-over --wait 0"), 3, "has no leader yet");
    new.logged("is missing in the store");
    std::fs::create_dir_all(folder.join("0/data")).expect("created");
    std::fs::rename(site.path("store/stray"), &object).expect("moved");
    site.ok(&new, &format!("{line} --cluster old"));
    assert_eq!(site.records(&new, "t").len(), 1);
}

#[test]
fn a_promoted_topic_is_restored_and_a_mirror_only_by_its_name() {
    let site = Site::new();
    let source = site.start("source", &[]);
    let old = site.start("old", &[]);
    for topic in ["moved", "mirrored"] {
        create(&source, topic, 1, &[]);
        assert_eq!(source.connect().produce(topic, 0, &["theirs"]), Ok(0));
    }
    site.ok(&old, &format!("adopt --from {}", source.address));
    for topic in ["moved", "mirrored"] {
        let line = format!("topic alter {topic} --config remote.storage.enable=true --config remote.segment.ms=50");
        until("the mirror", || (site.run(&old, &line, "").0 == 0).then_some(()));
        await_tiered(&old, topic, 1);
    }
    let order = r#"{"topics": ["moved"], "accept_loss": true}"#;
    assert_eq!(old.json("POST", "/api/v1/adoption/promote", order).0, 200);
    assert_eq!(old.connect().produce("moved", 0, &["ours"]), Ok(1));
    await_tiered(&old, "moved", 2);
    let records = site.records(&old, "moved");
    site.ok(&old, "backup create");
    old.kill();

    let new = site.start("new", &[]);
    let restore = format!("restore --from {} --cluster old", site.path("store").display());
    site.ends(&new, &restore, 0, "mirrors are left out");
    assert_eq!(site.records(&new, "moved"), records);
    assert_eq!(new.connect().produce("moved", 0, &["new"]), Ok(2));
    site.ends(&new, &format!("{restore} --topic mirrored"), 0, "were mirrors");
    assert_eq!(new.connect().produce("mirrored", 0, &["new"]), Ok(1));
}
