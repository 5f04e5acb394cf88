//! Tests of metadata, rules, GUIDs and settings.

use millrace_types::schema::{Part, SchemaId};

use super::*;
use crate::registry::{Choice, SchemaSelector};

fn rules(names: &[&str]) -> Value {
    json!({"domainRules": names.iter().map(|name| json!({"name": name, "type": "CEL_FIELD", "mode": "WRITE"})).collect::<Vec<_>>()})
}

fn latest(fixture: &mut Fixture) -> Value {
    fixture.read(&Query::Version("t-value".to_owned(), Selector::Latest, DeletedFilter::Without)).unwrap()
}

#[test]
fn a_version_inherits_rules_until_a_request_states_others() {
    let mut fixture = Fixture::default();
    let mut copied = rules(&["mask"]);
    copied["domainRules"][0]["disabled"] = false.into();
    fixture
        .copy([json!({"subject": "t-value", "version": 1, "id": 1, "schema": record("x").schema, "ruleSet": copied})]);
    for draft in [record("x"), Draft { rule_set: Some(rules(&["mask"])), ..record("x") }] {
        let found = fixture.read(&Query::Lookup("t-value".to_owned(), draft.clone(), DeletedFilter::Without)).unwrap();
        let registered = fixture.register("t-value", draft).unwrap();
        assert_eq!((&found["id"], &registered["id"], &registered["ruleSet"]), (&json!(1), &json!(1), &copied));
    }
    let refusal = fixture.registry.view().encoder("t", Part::Value, &Choice::default(), &everything).err().unwrap();
    assert!(refusal.to_string().contains("(mask)"), "{refusal}");
    fixture.register("t-value", record("x y?")).unwrap();
    assert_eq!(latest(&mut fixture)["ruleSet"], copied);
    assert_eq!(fixture.register("other", record("x")), placed(3, 1), "a schema without the rules has another id");
    assert_eq!(fixture.register("t-value", Draft { rule_set: Some(json!({})), ..Draft::default() }), placed(4, 3));
    assert_eq!(
        latest(&mut fixture),
        json!({"subject": "t-value", "version": 3, "id": 4, "schema": record("x y?").schema})
    );
}

#[test]
fn settings_lie_below_and_above_a_versions_own_and_change_one_by_one() {
    let mut fixture = Fixture::default();
    let properties = |all: Value| json!({"properties": all});
    fixture.set("", json!({"compatibility": "full", "defaultRuleSet": rules(&["a", "b"])})).unwrap();
    assert_eq!(fixture.set("", json!({"normalize": true})), Ok(json!({"normalize": true})));
    fixture
        .set("t-value", json!({"overrideMetadata": properties(json!({"owner": "ops"})), "compatibilityGroup": "major"}))
        .unwrap();
    fixture.restart();
    assert_eq!(fixture.read(&Query::Level(Some("t-value".to_owned()), true)).unwrap()["compatibilityLevel"], "FULL");
    let with = |major: &str, fields| Draft {
        metadata: Some(properties(json!({"owner": "me", "major": major}))),
        rule_set: Some(rules(&["a"])),
        ..record(fields)
    };
    fixture.register("t-value", with("1", "x")).unwrap();
    assert_eq!(
        (&latest(&mut fixture)["ruleSet"], &latest(&mut fixture)["metadata"]["properties"]["owner"]),
        (&rules(&["b", "a"]), &json!("ops"))
    );
    assert_eq!(fixture.register("t-value", record("x")).unwrap()["version"], 1);
    assert_eq!(code(fixture.register("t-value", with("1", "y"))), Code::Incompatible);
    assert_eq!(fixture.register("t-value", with("2", "y")).unwrap()["version"], 2);
    let first =
        Query::WithMetadata("t-value".to_owned(), vec![("major".to_owned(), "1".to_owned())], DeletedFilter::Without);
    assert_eq!(fixture.read(&first).unwrap()["version"], 1);
    fixture.set("short", json!({"alias": "t-value"})).unwrap();
    assert_eq!(fixture.read(&version("short", 2)).unwrap()["subject"], "t-value");
    assert!(fixture.set("", json!({"validateFields": true})).unwrap_err().to_string().contains("'validateFields'"));
}

#[test]
fn a_guid_is_the_stated_one_or_else_the_md5_of_the_schema() {
    let mut fixture = Fixture::default();
    fixture.copy([
        json!({"subject": "a", "version": 1, "id": 1, "schema": "abc"}),
        json!({"subject": "b", "version": 1, "id": 2, "schema": "\"int\"", "md5": "AQEBAQEBAQEBAQEBAQEBAQ=="}),
    ]);
    fixture.change(&delete("b", Some(1), false)).unwrap();
    fixture.restart();
    for (guid, id) in [("90015098-3cd2-4fb0-d696-3f7d28e17f72", 1), ("01010101-0101-0101-0101-010101010101", 2)] {
        let guid = SchemaId::Guid(guid.parse().unwrap());
        assert_eq!(fixture.read(&Query::IdsOf(guid)), Ok(json!([{"context": ".", "id": id}])));
        assert_eq!(
            code(fixture.read_as(&|_, _| false, &Query::Schema(SchemaSelector::Id(guid, String::new())))),
            Code::SchemaNotFound
        );
    }
}

#[test]
fn the_producer_of_a_version_from_before_the_rules_goes_on_but_that_version_is_not_their_removal() {
    let mut fixture = Fixture::default();
    fixture.register("t-value", record("x")).unwrap();
    fixture.register("t-value", Draft { rule_set: Some(rules(&["a"])), ..record("x") }).unwrap();
    assert_eq!(fixture.register("t-value", record("x")), placed(1, 1));
    for _ in 0..2 {
        assert_eq!(fixture.register("t-value", Draft { rule_set: Some(json!({})), ..record("x") }), placed(1, 3));
    }
    let tagged = Draft { schema_tags_to_add: Some(vec![json!({})]), ..record("x") };
    assert!(fixture.register("t-value", tagged).unwrap_err().to_string().contains("schemaTagsToAdd"));
}
