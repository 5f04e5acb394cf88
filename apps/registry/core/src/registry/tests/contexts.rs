//! Tests of contexts, each of which has ids of its own, and of the schemas that records name.

use millrace_types::schema::{Part, SchemaId, SchemaUse, Strategy};

use super::*;
use crate::registry::{Listing, SchemaSelector};

fn fixture() -> Fixture {
    let mut fixture = Fixture::default();
    let one = |subject: &str, id: i32, fields: &str| json!({"subject": subject, "version": 1, "id": id, "schema": record(fields).schema});
    let references = json!([{"name": "R", "subject": "refunds-value", "version": 1}]);
    let outer = json!({"subject": ":.eu:outer", "version": 1, "id": 2, "references": references, "schema": referring("", 1).schema});
    fixture.copy([one("stock-value", 1, "pieces"), one(":.eu:refunds-value", 1, "cents"), outer]);
    fixture
}

#[test]
fn an_id_names_the_schema_of_the_context_that_the_subject_or_the_topic_tells() {
    let mut fixture = fixture();
    let by_subject = |subject: &str| SchemaSelector::Id(SchemaId::Number(1), subject.to_owned());
    let by_topic = |topic: &str| SchemaSelector::InRecord(SchemaId::Number(1), topic.to_owned(), Part::Value);
    for (wanted, expected) in [
        (by_subject(""), "pieces"),
        (by_subject("other"), "pieces"),
        (by_subject("refunds-value"), "cents"),
        (by_subject(":.eu:"), "cents"),
        (by_subject(":.eu:stock-value"), "cents"),
        (by_subject(":.us:stock-value"), "not found"),
        (by_topic("stock"), "pieces"),
        (by_topic("refunds"), "cents"),
        (by_topic("other"), "Several contexts"),
    ] {
        let found = format!("{:?}", fixture.read(&Query::Schema(wanted.clone())));
        assert!(found.contains(expected), "{wanted:?}: {found}");
    }
    assert_eq!(code(fixture.read(&Query::Schema(2.into()))), Code::SchemaNotFound);
    let outer = SchemaSelector::InRecord(SchemaId::Number(2), "any".to_owned(), Part::Key);
    let (_, schema) = fixture.registry.view().schema(&outer, &everything).unwrap();
    assert_eq!(schema.decode(b"\x54").unwrap(), r#"{"inner":{"cents":42}}"#);
    assert_eq!(fixture.read(&version("outer", 1)).unwrap()["references"][0]["subject"], ":.eu:refunds-value");
}

#[test]
fn a_context_takes_changes_and_shares_no_id_and_no_setting() {
    let mut fixture = fixture();
    fixture.set("", json!({"compatibility": "none"})).unwrap();
    assert_eq!(code(fixture.register(":.eu:refunds-value", record("other"))), Code::Incompatible);
    assert_eq!(fixture.register(":.eu:stock-value", record("pieces")), placed(3, 1));
    assert_eq!(fixture.register(":.eu:more", record("cents")), placed(1, 1));
    assert_eq!(code(fixture.change(&delete(":.eu:refunds-value", None, false))), Code::ReferenceExists);
    fixture.change(&delete("stock-value", None, false)).unwrap();
    fixture.change(&delete("stock-value", None, true)).unwrap();
    fixture.restart();
    assert_eq!(fixture.read(&Query::Contexts), Ok(json!([".", ".eu"])));
    assert_eq!(
        fixture.read(&Query::Subjects(":*:re".to_owned(), DeletedFilter::With)),
        Ok(json!([":.eu:refunds-value"]))
    );
    let listing = Listing {
        prefix: ":.eu:".to_owned(),
        deleted: DeletedFilter::Without,
        is_latest_only: true,
        rule_type: None,
        window: (1, 1),
    };
    let listed = fixture.read(&Query::Schemas(listing)).unwrap();
    assert_eq!((listed.as_array().map(Vec::len), &listed[0]["subject"]), (Some(1), &json!(":.eu:outer")));
}

#[test]
fn validation_takes_a_live_version_under_the_subject_of_its_strategy() {
    let mut fixture = fixture();
    for subject in ["R", "orders-R", "gone-value"] {
        assert_eq!(fixture.register(subject, record("x")), placed(3, 1));
    }
    fixture.change(&delete("gone-value", None, false)).unwrap();
    fixture.log.follow(&mut fixture.registry);
    for (id, topic, part, strategy, is_taken) in [
        (1, "stock", Part::Value, Strategy::Topic, true),
        (1, "refunds", Part::Value, Strategy::Topic, true),
        (1, "stock", Part::Key, Strategy::Topic, false),
        (1, "stock", Part::Value, Strategy::Record, false),
        (3, "gone", Part::Value, Strategy::Topic, false),
        (3, "any", Part::Key, Strategy::Record, true),
        (3, "orders", Part::Value, Strategy::TopicRecord, true),
        (3, "any", Part::Value, Strategy::TopicRecord, false),
        (4, "stock", Part::Value, Strategy::Topic, false),
    ] {
        let used = SchemaUse { id: SchemaId::Number(id), part, strategy, topic: topic.into() };
        assert_eq!(fixture.registry.view().objection(&used).unwrap().is_none(), is_taken, "{used:?}");
    }
}

#[test]
fn a_context_is_no_way_around_a_subject_and_no_hint_for_a_topic_with_a_similar_name() {
    let mut fixture = fixture();
    assert_eq!(fixture.register(":.x:stock-value", record("other")), placed(3, 1));
    fixture.register(":.eu:orders-refunds-value", record("cents")).unwrap();
    let by_topic = SchemaSelector::InRecord(SchemaId::Number(1), "orders".to_owned(), Part::Value);
    assert_eq!(code(fixture.read(&Query::Schema(by_topic))), Code::SubjectNotFound);
    let used =
        SchemaUse { id: SchemaId::Number(3), part: Part::Value, strategy: Strategy::Topic, topic: "stock".into() };
    assert!(fixture.registry.view().objection(&used).unwrap().is_some());
    fixture.set(":.__GLOBAL:", json!({"compatibility": "none"})).unwrap();
    assert_eq!(fixture.register(":.x:stock-value", record("any")), placed(4, 2));
}
