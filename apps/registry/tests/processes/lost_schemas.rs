//! Tests that the registry chooses no id again after `_schemas` has lost it, however far ahead the id was.

use std::collections::BTreeSet;

use serde_json::json;

use crate::common::site::Site;
use crate::common::{Broker, until};

const ON: &[&str] = &["schema.registry.enable=true", "remote.backup.interval.ms=1h"];
const OFF: &[&str] = &["schema.registry.enable=false", "remote.backup.interval.ms=1h"];

fn schema(size: u8) -> String {
    json!({"type": "fixed", "name": "f", "size": size}).to_string()
}

fn register(broker: &Broker, size: u8, id: Option<i64>) -> i64 {
    let path = format!("/registry/subjects/s{size}/versions");
    let body = json!({"schema": schema(size), "id": id});
    if id.is_some() {
        let mode = || broker.http("PUT", &format!("/registry/mode/s{size}"), r#"{"mode":"IMPORT"}"#).0 == 200;
        until("the mode", || mode().then_some(()));
    }
    until("an id", || broker.json("POST", &path, &body.to_string()).1["id"].as_i64())
}

/// Registers a schema, and checks that its id is in none of the `used` ranges of a million ids.
#[track_caller]
fn register_apart(broker: &Broker, size: u8, used: &mut BTreeSet<i64>) {
    let id = register(broker, size, None);
    assert!(used.insert(id / 1_000_000), "{id} is in one of the ranges {used:?}");
}

#[test]
fn imported_ids_stay_unused_after_an_undo_a_deletion_and_a_restore() {
    let site = Site::new();
    let mut used = BTreeSet::from([0, 1]);
    let broker = site.start("old", ON);
    assert_eq!(register(&broker, 1, None), 1);
    site.ok(&broker, "backup create --name one");
    assert_eq!([register(&broker, 2, Some(1_000_001)), register(&broker, 3, None)], [1_000_001, 1_000_002]);
    broker.kill();

    let with_registry_off = |line: &str| {
        let broker = site.start("old", OFF);
        site.ok(&broker, line);
        broker.kill();
        site.start("old", ON)
    };
    let broker = with_registry_off("topic restore _schemas --point one --replace");
    register_apart(&broker, 4, &mut used);
    assert_eq!([register(&broker, 5, Some(5_000_001)), register(&broker, 6, None)], [5_000_001, 5_000_002]);
    used.insert(5);
    broker.kill();

    let broker = with_registry_off("topic delete _schemas");
    register_apart(&broker, 7, &mut used);
    // The same import runs again, and leads back into a lost range.
    register(&broker, 5, Some(5_000_001));
    register_apart(&broker, 8, &mut used);
    site.ok(&broker, "backup create");
    broker.kill();

    let broker = site.start("new", ON);
    let step = r#"{"schema_ids": {"ranges": {"used": [9]}}}"#;
    assert!(broker.http("POST", "/api/v1/restore", step).1.contains("only during a restore"));
    site.ok(&broker, "restore --from ./store --point one");
    register_apart(&broker, 9, &mut used);
}

#[test]
fn a_directory_from_before_the_first_schema_does_not_begin_at_the_first_id() {
    let site = Site::new();
    let mut used = BTreeSet::from([0]);
    let broker = site.start("old", ON);
    site.ok(&broker, "topic create orders");
    broker.kill();
    std::fs::write(site.path("old").join("restored.json"), "").expect("written");
    register_apart(&site.start("old", ON), 1, &mut used);
}

#[test]
fn moved_ids_stay_unused_although_the_registry_has_only_read_them() {
    let site = Site::new();
    let broker = site.start("old", OFF);
    site.ok(&broker, "topic create _schemas --config cleanup.policy=compact");
    let key = json!({"keytype": "SCHEMA", "subject": "moved", "version": 1, "magic": 1});
    let value = json!({"subject": "moved", "version": 1, "id": 1_000_001, "schema": schema(1), "deleted": false});
    assert_eq!(site.run(&broker, "produce _schemas -k |", &format!("{key}|{value}\n")).0, 0);
    broker.kill();

    let broker = site.start("old", &ON[..1]);
    site.ok(&broker, "backup create");
    site.await_backup("old", r#""used":[1]"#);
    broker.kill();
    let broker = site.start("old", OFF);
    site.ok(&broker, "topic delete _schemas");
    broker.kill();
    register_apart(&site.start("old", ON), 2, &mut [0, 1].into());
}

#[test]
fn an_id_that_the_source_gave_after_the_last_copy_stays_unused_after_the_promotion() {
    let site = Site::new();
    let source = site.start("source", ON);
    let here = site.start("here", ON);
    assert_eq!(register(&source, 1, None), 1);
    site.ok(&here, &format!("adopt --from {}", source.address));
    until("the copy", || (here.http("GET", "/registry/schemas/ids/1", "").0 == 200).then_some(()));
    here.kill();
    assert_eq!(register(&source, 2, None), 2);
    source.kill();
    let here = site.start("here", ON);
    site.ok(&here, "adopt promote --all --accept-loss");
    register_apart(&here, 3, &mut [0].into());
}
