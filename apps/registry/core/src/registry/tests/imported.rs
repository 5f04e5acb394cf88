//! Tests with the records of another registry.

use bytes::Bytes;

use super::*;
use crate::registry::Record;

fn imported(lines: &[(&'static str, &'static str)]) -> Fixture {
    let mut fixture = Fixture::default();
    let record = |(key, value): &(&'static str, &'static str)| Record {
        key: Bytes::from_static(key.as_bytes()),
        value: (!value.is_empty()).then(|| Bytes::from_static(value.as_bytes())),
    };
    fixture.log.append(lines.iter().map(record).collect());
    fixture.log.commit();
    fixture
}

#[test]
fn the_records_are_those_of_confluent() {
    let plan = Registry::default().view().plan(&Change::Register("s".to_owned(), record("")), &everything).unwrap();
    assert_eq!(plan.records[0].key, r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#);
    let value: Value = serde_json::from_slice(plan.records[0].value.as_ref().unwrap()).unwrap();
    assert_eq!(value, json!({"subject": "s", "version": 1, "id": 1, "schema": record("").schema, "deleted": false}));
}

#[test]
fn a_copied_log_is_an_import() {
    let mut fixture = imported(&[
        (r#"{"keytype":"NOOP","magic":0}"#, ""),
        ("no JSON", "{}"),
        (r#"{"keytype":"CONTEXT","tenant":"default","context":".c","magic":0}"#, "{}"),
        (r#"{"keytype":"CONFIG","subject":null,"magic":0}"#, r#"{"compatibilityLevel":"FULL","normalize":true}"#),
        (
            r#"{"keytype":"SCHEMA","subject":":.c:a","version":1,"magic":1}"#,
            r#"{"subject":":.c:a","version":1,"id":5,"schema":"\"long\"","deleted":false}"#,
        ),
        (
            r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#,
            r#"{"subject":"a","version":1,"id":5,"references":null,"ruleSet":{"x":1},"schema":"\"int\"","ts":1}"#,
        ),
        (
            r#"{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}"#,
            r#"{"subject":"b","version":1,"id":9,"schemaType":"AVRO","schema":"no schema","deleted":false}"#,
        ),
        (r#"{"keytype":"DELETE_SUBJECT","subject":"a","magic":0}"#, r#"{"subject":"a","version":1}"#),
    ]);
    assert_eq!(fixture.read(&subjects(DeletedFilter::Without)), Ok(json!(["b"])));
    assert_eq!(fixture.read(&Query::Schema(5.into())), Ok(json!({"schema": "\"int\"", "ruleSet": {"x": 1}})));
    assert_eq!(fixture.read(&Query::Level(None, false)), Ok(json!({"compatibilityLevel": "FULL", "normalize": true})));
    let unparsed = Draft { schema: Some("no schema".to_owned()), ..Draft::default() };
    assert_eq!(fixture.register("b", unparsed), placed(9, 1), "its producers go on");
    assert_eq!(fixture.register("c", record("x")), placed(10, 1));
}

#[test]
fn a_deleted_schema_does_not_return_under_another_spelling_of_its_key() {
    let value = r#"{"subject":"a","version":1,"id":1,"schema":"\"int\"","deleted":false}"#;
    let mut fixture = imported(&[
        (r#"{"subject":"a","version":1,"magic":0,"keytype":"SCHEMA"}"#, value),
        (r#"{"keytype": "SCHEMA", "subject": "a", "version": 1, "magic": 1}"#, value),
    ]);
    fixture.change(&delete("a", Some(1), false)).unwrap();
    fixture.change(&delete("a", Some(1), true)).unwrap();
    fixture.restart();
    assert_eq!(fixture.read(&subjects(DeletedFilter::With)), Ok(json!([])));
}

#[test]
fn an_id_that_another_registry_has_deleted_is_recorded_with_the_next_change() {
    let key = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;
    let mut fixture = imported(&[(key, r#"{"subject":"a","version":1,"id":7,"schema":"\"int\""}"#), (key, "")]);
    fixture.change(&Change::Level(None, Some(crate::registry::Level::Full))).unwrap();
    fixture.restart();
    assert_eq!(fixture.register("a", record("x")), placed(8, 1));
}

#[test]
fn a_record_with_too_many_values_is_skipped() {
    let mut fixture = Fixture::default();
    let rows = [("few", 1, 10), ("many", 2, 10_000)].map(|(subject, id, count)| {
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1});
        let value = json!({"subject": subject, "version": 1, "id": id, "schema": "{}", "metadata": vec![0; count]});
        crate::registry::Record { key: key.to_string().into(), value: Some(value.to_string().into()) }
    });
    fixture.log.append(rows.into());
    fixture.log.commit();
    assert_eq!(fixture.read(&subjects(DeletedFilter::With)), Ok(json!(["few"])));
}

#[test]
fn a_survey_names_all_that_is_not_served() {
    let mut fixture =
        imported(&[(r#"{"keytype":"CONFIG","subject":"a"}"#, r#"{"validateFields":true,"normalize":true}"#)]);
    fixture.copy([
        json!({"subject": "a", "version": 1, "id": 1, "schema": "\"int\"", "metadata": {"properties": {"__enc__": "true"}}}),
        json!({"subject": "b", "version": 1, "id": 2, "schema": "\"int\"", "ruleSet": {"domainRules": [{"type": "ENCRYPT"}]}}),
        json!({"subject": "c", "version": 1, "id": 3, "schemaType": "PROTOBUF", "schema": "edition = '2023';"}),
        json!({"subject": ":.eu:d", "version": 1, "id": 3, "schema": "\"int\""}),
    ]);
    let (lines, next) = fixture.registry.view().survey(0).unwrap();
    assert_eq!((lines.len(), next), (4, None), "{lines:?}");
    for (line, word) in
        lines.iter().zip(["validateFields", "encrypted", "dek-registry", "schema 3 of c: only its text"])
    {
        assert!(line.contains(word), "{line}");
    }
    assert_eq!(code(fixture.read(&Query::Schema(1.into()))), Code::NotPermitted);
}

#[test]
fn an_import_may_reuse_an_id_that_the_other_registry_has_cleared() {
    let version = |subject| format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1}}"#).leak() as &str;
    let mut fixture = imported(&[
        (version("a"), r#"{"subject":"a","version":1,"id":9,"schema":"\"int\"","deleted":true}"#),
        (r#"{"keytype":"CLEAR_SUBJECT","subject":null,"magic":0}"#, "{}"),
        (version("b"), r#"{"subject":"b","version":1,"id":9,"schema":"\"double\""}"#),
    ]);
    assert_eq!(fixture.read(&Query::Schema(9.into())), Ok(json!({"schema": "\"double\""})));
}
