//! Tests of the permissions.

use super::*;
use crate::registry::{Level, Mode, topic_of};

fn only(operation: Operation, topic: Option<&'static str>) -> impl Fn(Operation, Option<&str>) -> bool {
    move |wanted, name| wanted == operation && name.and_then(topic_of) == topic
}

fn is_denied(outcome: Outcome) -> bool {
    matches!(outcome, Err(RegistryError::Denied(..)))
}

/// The ids are 1 for `common`, 2 for `orders-value`, which references it, and 3 for `salaries-value`.
fn fixture() -> Fixture {
    let mut fixture = Fixture::default();
    fixture.register("common", record("x")).unwrap();
    fixture.register("orders-value", referring("common", 1)).unwrap();
    fixture.register("salaries-value", record("secret")).unwrap();
    fixture.register("common", record("x y?")).unwrap();
    fixture
}

#[test]
fn a_consumer_reads_the_schemas_of_its_topic_with_their_references() {
    let mut fixture = fixture();
    let consumer = only(Operation::Read, Some("orders"));
    assert_eq!(fixture.read_as(&consumer, &subjects(DeletedFilter::With)), Ok(json!(["orders-value"])));
    let readable = [1, 2, 3, 4].map(|id| fixture.read_as(&consumer, &Query::Schema(id.into())).is_ok());
    assert_eq!(readable, [true, true, false, false]);
    assert!(
        fixture.registry.view().schema(&2.into(), &consumer).is_ok()
            && fixture.registry.view().schema(&3.into(), &consumer).is_err()
    );
    assert_eq!(
        code(fixture.read_as(&consumer, &Query::VersionsOf(3.into(), DeletedFilter::With))),
        Code::SchemaNotFound
    );
    assert_eq!(fixture.read_as(&consumer, &Query::SubjectsOf(1.into(), DeletedFilter::With)), Ok(json!([])));
    assert!(fixture.read_as(&consumer, &version("common", 1)).is_ok());
    let salaries = || "salaries-value".to_owned();
    let denied = [
        version("common", 2),
        version("salaries-value", 1),
        version("missing-value", 1),
        Query::Version("common".to_owned(), Selector::Latest, DeletedFilter::With),
        Query::Versions(salaries(), DeletedFilter::With),
        Query::ReferencedBy(salaries(), Selector::Latest),
        Query::Lookup(salaries(), record("secret"), DeletedFilter::With),
        Query::Compatibility(salaries(), None, record("other")),
        Query::Compatibility("orders-value".to_owned(), None, referring("salaries-value", 1)),
        Query::Level(Some(salaries()), true),
    ];
    denied.iter().for_each(|query| assert!(is_denied(fixture.read_as(&consumer, query)), "{query:?}"));
    let all = fixture.read_as(&only(Operation::Read, None), &subjects(DeletedFilter::With));
    assert_eq!(all, Ok(json!(["common", "orders-value", "salaries-value"])));
}

#[test]
fn a_producer_registers_but_learns_nothing_of_other_versions() {
    let mut fixture = fixture();
    let producer = only(Operation::Write, Some("salaries"));
    let register = |subject: &str, draft| Change::Register(subject.to_owned(), draft);
    assert_eq!(fixture.change_as(&producer, &register("salaries-value", record("secret"))), placed(3, 1));
    fixture.change(&Change::Level(None, Some(Level::Full))).unwrap();
    let refusal = fixture.change_as(&producer, &register("salaries-value", record("other"))).unwrap_err().to_string();
    assert!(refusal.contains("incompatible") && !refusal.contains("secret"), "{refusal}");
    assert!(fixture.register("salaries-value", record("other")).unwrap_err().to_string().contains("secret"));
    assert!(is_denied(fixture.read_as(&producer, &version("salaries-value", 1))));
    fixture.change(&Change::Mode(Some("salaries-key".to_owned()), Some(Mode::Import), false)).unwrap();
    let denied = [
        register("orders-value", record("x")),
        register("salaries", record("x")),
        register("salaries-value", referring("common", 1)),
        register("salaries-key", Draft { id: Some(99), ..record("x") }),
        delete("salaries-value", None, false),
        Change::Level(Some("salaries-value".to_owned()), Some(Level::None)),
        Change::Mode(Some("salaries-value".to_owned()), Some(Mode::Import), true),
    ];
    denied.iter().for_each(|change| assert!(is_denied(fixture.change_as(&producer, change)), "{change:?}"));
}

#[test]
fn a_schema_of_the_same_structure_does_not_reveal_a_hidden_text() {
    let proto = |comment: &str| Draft {
        schema: Some(format!("syntax = \"proto3\"; /* {comment} */ message M {{ int32 a = 1; }}")),
        schema_type: Some("PROTOBUF".to_owned()),
        ..Draft::default()
    };
    let register = |subject: &str, draft| Change::Register(subject.to_owned(), draft);
    let user = |operation: Operation, subject: Option<&str>| {
        subject.and_then(topic_of) == Some("mine") || operation == Operation::Write
    };
    let mut fixture = Fixture::default();
    assert_eq!(fixture.register("secret-value", proto("hidden")), placed(1, 1));
    assert_eq!(fixture.change_as(&user, &register("mine-value", proto("own"))), placed(2, 1));
    assert_eq!(fixture.read_as(&user, &version("mine-value", 1)).unwrap()["schema"], json!(proto("own").schema));
    assert_eq!(code(fixture.read_as(&user, &Query::Schema(1.into()))), Code::SchemaNotFound);
    assert_eq!(fixture.change_as(&user, &register("readable-value", proto("third"))), placed(2, 1));
    assert_eq!(fixture.change_as(&user, &register("equal-value", proto("hidden"))), placed(1, 1));
    fixture.change(&Change::Mode(Some("mine-key".to_owned()), Some(Mode::Import), false)).unwrap();
    let import = register("mine-key", Draft { id: Some(1), ..proto("own") });
    assert_eq!(code(fixture.change_as(&user, &import)), Code::NotPermitted);
}
