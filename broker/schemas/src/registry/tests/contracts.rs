//! Tests of metadata, rules, GUIDs and settings.

use millrace_types::schema::{Part, SchemaId};

use super::*;
use crate::registry::{Choice, Wanted};

fn rules(names: &[&str]) -> Value {
    json!({"domainRules": names.iter().map(|name| json!({"name": name, "type": "CEL_FIELD", "mode": "WRITE"})).collect::<Vec<_>>()})
}

fn latest(scene: &mut Scene) -> Value {
    scene.read(&Query::Version("t-value".to_owned(), Selector::Latest, Deleted::Without)).unwrap()
}

#[test]
fn a_version_inherits_rules_until_a_request_states_others() {
    let mut scene = Scene::default();
    let mut copied = rules(&["mask"]);
    copied["domainRules"][0]["disabled"] = false.into();
    scene.copy([json!({"subject": "t-value", "version": 1, "id": 1, "schema": record("x").schema, "ruleSet": copied})]);
    for draft in [record("x"), Draft { rule_set: Some(rules(&["mask"])), ..record("x") }] {
        let found = scene.read(&Query::Lookup("t-value".to_owned(), draft.clone(), Deleted::Without)).unwrap();
        let registered = scene.register("t-value", draft).unwrap();
        assert_eq!((&found["id"], &registered["id"], &registered["ruleSet"]), (&json!(1), &json!(1), &copied));
    }
    let refusal = scene.registry.view().encoder("t", Part::Value, &Choice::default(), &everything).err().unwrap();
    assert!(refusal.to_string().contains("(mask)"), "{refusal}");
    scene.register("t-value", record("x y?")).unwrap();
    assert_eq!(latest(&mut scene)["ruleSet"], copied);
    assert_eq!(scene.register("other", record("x")), placed(3, 1), "a schema without the rules has another id");
    assert_eq!(scene.register("t-value", Draft { rule_set: Some(json!({})), ..Draft::default() }), placed(4, 3));
    assert_eq!(
        latest(&mut scene),
        json!({"subject": "t-value", "version": 3, "id": 4, "schema": record("x y?").schema})
    );
}

#[test]
fn settings_lie_below_and_above_a_versions_own_and_change_one_by_one() {
    let mut scene = Scene::default();
    let properties = |all: Value| json!({"properties": all});
    scene.set("", json!({"compatibility": "full", "defaultRuleSet": rules(&["a", "b"])})).unwrap();
    assert_eq!(scene.set("", json!({"normalize": true})), Ok(json!({"normalize": true})));
    scene
        .set("t-value", json!({"overrideMetadata": properties(json!({"owner": "ops"})), "compatibilityGroup": "major"}))
        .unwrap();
    scene.restart();
    assert_eq!(scene.read(&Query::Level(Some("t-value".to_owned()), true)).unwrap()["compatibilityLevel"], "FULL");
    let with = |major: &str, fields| Draft {
        metadata: Some(properties(json!({"owner": "me", "major": major}))),
        rule_set: Some(rules(&["a"])),
        ..record(fields)
    };
    scene.register("t-value", with("1", "x")).unwrap();
    assert_eq!(
        (&latest(&mut scene)["ruleSet"], &latest(&mut scene)["metadata"]["properties"]["owner"]),
        (&rules(&["b", "a"]), &json!("ops"))
    );
    assert_eq!(scene.register("t-value", record("x")).unwrap()["version"], 1);
    assert_eq!(code(scene.register("t-value", with("1", "y"))), Code::Incompatible);
    assert_eq!(scene.register("t-value", with("2", "y")).unwrap()["version"], 2);
    let first = Query::WithMetadata("t-value".to_owned(), vec![("major".to_owned(), "1".to_owned())], Deleted::Without);
    assert_eq!(scene.read(&first).unwrap()["version"], 1);
    scene.set("short", json!({"alias": "t-value"})).unwrap();
    assert_eq!(scene.read(&version("short", 2)).unwrap()["subject"], "t-value");
    assert!(scene.set("", json!({"validateFields": true})).unwrap_err().to_string().contains("'validateFields'"));
}

#[test]
fn a_guid_is_the_stated_one_or_else_the_md5_of_the_schema() {
    let mut scene = Scene::default();
    scene.copy([
        json!({"subject": "a", "version": 1, "id": 1, "schema": "abc"}),
        json!({"subject": "b", "version": 1, "id": 2, "schema": "\"int\"", "md5": "AQEBAQEBAQEBAQEBAQEBAQ=="}),
    ]);
    scene.change(&delete("b", Some(1), false)).unwrap();
    scene.restart();
    for (guid, id) in [("90015098-3cd2-4fb0-d696-3f7d28e17f72", 1), ("01010101-0101-0101-0101-010101010101", 2)] {
        let guid = SchemaId::Guid(guid.parse().unwrap());
        assert_eq!(scene.read(&Query::IdsOf(guid)), Ok(json!([{"context": ".", "id": id}])));
        assert_eq!(
            code(scene.read_as(&|_, _| false, &Query::Schema(Wanted::Id(guid, String::new())))),
            Code::SchemaNotFound
        );
    }
}

#[test]
fn the_producer_of_a_version_from_before_the_rules_goes_on_but_that_version_is_not_their_removal() {
    let mut scene = Scene::default();
    scene.register("t-value", record("x")).unwrap();
    scene.register("t-value", Draft { rule_set: Some(rules(&["a"])), ..record("x") }).unwrap();
    assert_eq!(scene.register("t-value", record("x")), placed(1, 1));
    for _ in 0..2 {
        assert_eq!(scene.register("t-value", Draft { rule_set: Some(json!({})), ..record("x") }), placed(1, 3));
    }
    let tagged = Draft { schema_tags_to_add: Some(vec![json!({})]), ..record("x") };
    assert!(scene.register("t-value", tagged).unwrap_err().to_string().contains("schemaTagsToAdd"));
}
