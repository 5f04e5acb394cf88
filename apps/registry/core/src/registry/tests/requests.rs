//! Tests of the answers and their error codes.

use super::*;
use crate::registry::{Level, Mode, subject};

#[test]
fn a_schema_has_one_id_in_any_spelling_and_under_any_subject() {
    let mut fixture = Fixture::default();
    let text = r#"{ "name": "R", "fields": [{"type": "int", "name": "x"}], "type": "record" }"#;
    let respelled = Draft { schema: Some(text.to_owned()), schema_type: Some("avro".to_owned()), ..Draft::default() };
    assert_eq!(fixture.register("a", record("x")), placed(1, 1));
    assert_eq!(fixture.register("a", record("x y?")), placed(2, 2));
    assert_eq!(fixture.register("a", respelled.clone()), placed(1, 1));
    assert_eq!(fixture.register("b", respelled.clone()), placed(1, 1));
    assert_eq!(fixture.log.end(), 3);
    let found = fixture.read(&Query::Lookup("b".to_owned(), respelled, DeletedFilter::Without));
    assert_eq!(found, Ok(json!({"subject": "b", "version": 1, "id": 1, "schema": record("x").schema})));
    assert_eq!(fixture.read(&Query::SubjectsOf(1.into(), DeletedFilter::Without)), Ok(json!(["a", "b"])));
    let lookup = |subject: &str| Query::Lookup(subject.to_owned(), record("z"), DeletedFilter::Without);
    let missing =
        [lookup("c"), lookup("a"), version("a", 3), Query::Schema(3.into())].map(|one| code(fixture.read(&one)) as u32);
    assert_eq!(missing, [40401, 40403, 40402, 40403]);
}

#[test]
fn each_level_compares_in_its_direction_and_depth() {
    // Two versions, and a new one that breaks one direction: with the latest version, or only with the first.
    let cases =
        [(["a", "a b?"], "a b? c"), (["a", "a b"], "a b c?"), (["a?", "a? b"], "a? c?"), (["a b", "a b?"], "a c?")];
    let table = [
        ("none", [true, true, true, true]),
        ("backward", [false, true, true, true]),
        ("backward_transitive", [false, false, true, true]),
        ("forward", [true, true, false, true]),
        ("forward_transitive", [true, true, false, false]),
        ("full", [false, true, false, true]),
        ("full_transitive", [false, false, false, false]),
    ];
    let accepts = |level: &str, versions: [&str; 2], new: &str| {
        let mut fixture = Fixture::default();
        fixture.change(&Change::Level(None, Some(Level::None))).unwrap();
        versions.into_iter().for_each(|fields| _ = fixture.register("s", record(fields)).unwrap());
        fixture.change(&Change::Level(Some("s".to_owned()), Some(Level::parse(level).unwrap()))).unwrap();
        let checked = fixture.read(&Query::Compatibility("s".to_owned(), None, record(new))).unwrap();
        let registered = fixture.register("s", record(new));
        assert_eq!(checked["is_compatible"], registered.is_ok(), "{level} {new}");
        registered.is_ok() || code(registered) != Code::Incompatible
    };
    for (level, expected) in table {
        assert_eq!(cases.map(|(versions, new)| accepts(level, versions, new)), expected, "{level}");
    }
}

#[test]
fn a_deletion_is_soft_before_it_is_permanent() {
    let mut fixture = Fixture::default();
    ["x", "x y?", "x z?"].into_iter().for_each(|fields| _ = fixture.register("a", record(fields)).unwrap());
    fixture.change(&Change::Level(Some("a".to_owned()), Some(Level::Full))).unwrap();
    assert_eq!(code(fixture.change(&delete("a", Some(3), true))), Code::VersionNotSoftDeleted);
    assert_eq!(fixture.change(&delete("a", Some(3), false)), Ok(json!(3)));
    assert_eq!(code(fixture.change(&delete("a", Some(3), false))), Code::VersionSoftDeleted);
    assert_eq!(code(fixture.read(&version("a", 3))), Code::VersionNotFound);
    assert_eq!(code(fixture.change(&delete("a", None, true))), Code::SubjectNotSoftDeleted);
    assert_eq!(fixture.change(&delete("a", None, false)), Ok(json!([1, 2])));
    fixture.restart();
    assert_eq!(code(fixture.change(&delete("a", None, false))), Code::SubjectSoftDeleted);
    assert_eq!(code(fixture.read(&Query::Level(Some("a".to_owned()), false))), Code::LevelNotSet);
    let lists = [DeletedFilter::Without, DeletedFilter::With, DeletedFilter::Only]
        .map(|deleted| fixture.read(&subjects(deleted)).unwrap());
    assert_eq!(lists, [json!([]), json!(["a"]), json!(["a"])]);
    assert!(fixture.read(&Query::Schema(3.into())).is_ok(), "old records stay readable");
    assert_eq!(fixture.change(&delete("a", None, true)), Ok(json!([1, 2, 3])));
    fixture.restart();
    assert_eq!(code(fixture.read(&Query::Schema(3.into()))), Code::SchemaNotFound);
    assert_eq!(fixture.register("a", record("x")), placed(4, 1));
}

#[test]
fn a_referenced_version_stays_as_long_as_its_referrer() {
    let mut fixture = Fixture::default();
    assert_eq!(code(fixture.register("outer", referring("inner", 1))), Code::InvalidSchema);
    fixture.register("inner", record("x")).unwrap();
    assert_eq!(fixture.register("outer", referring("inner", -1)), placed(2, 1));
    assert_eq!(fixture.read(&Query::Schema(2.into())).unwrap()["references"][0]["version"], 1);
    fixture.register("inner", record("x y?")).unwrap();
    assert_eq!(fixture.register("outer", referring("inner", 2)), placed(4, 2), "the same text with another reference");
    assert_eq!(fixture.read(&Query::ReferencedBy("inner".to_owned(), Selector::Number(1))), Ok(json!([2])));
    assert_eq!(code(fixture.change(&delete("inner", Some(1), false))), Code::ReferenceExists);
    fixture.change(&delete("outer", None, false)).unwrap();
    fixture.change(&delete("inner", None, false)).unwrap();
    assert_eq!(code(fixture.register("other", referring("inner", 1))), Code::InvalidSchema);
    assert_eq!(code(fixture.change(&delete("inner", None, true))), Code::ReferenceExists);
    fixture.change(&delete("outer", None, true)).unwrap();
    assert_eq!(fixture.change(&delete("inner", None, true)), Ok(json!([1, 2])));
}

#[test]
fn an_import_chooses_ids_but_cannot_give_one_to_another_schema() {
    let mut fixture = Fixture::default();
    let with = |id, version, fields| Draft { id: Some(id), version: Some(version), ..record(fields) };
    let mode = |mode, is_forced| Change::Mode(None, Some(mode), is_forced);
    assert_eq!(fixture.register("a", with(-1, 0, "x")), placed(1, 1));
    assert_eq!(code(fixture.register("b", with(7, 1, "y"))), Code::NotPermitted);
    assert_eq!(code(fixture.change(&mode(Mode::Import, false))), Code::NotPermitted);
    fixture.change(&mode(Mode::Import, true)).unwrap();
    assert_eq!(fixture.register("a", with(7, 5, "y")), placed(7, 5));
    fixture.change(&delete("a", Some(5), false)).unwrap();
    fixture.change(&delete("a", Some(5), true)).unwrap();
    fixture.restart();
    for refused in [record("z"), with(1, 6, "z"), with(7, 6, "z"), with(8, 1, "z")] {
        assert_eq!(code(fixture.register("a", refused)), Code::NotPermitted);
    }
    assert_eq!(fixture.register("a", with(7, 5, "y")), placed(7, 5), "an import can be repeated");
    fixture.change(&mode(Mode::ReadOnly, false)).unwrap();
    assert_eq!(fixture.register("a", record("x")), placed(1, 1), "producers go on");
    for refused in [Change::Register("b".to_owned(), record("z")), delete("a", None, false)] {
        assert_eq!(code(fixture.change(&refused)), Code::NotPermitted);
    }
    fixture.change(&Change::Mode(Some("b".to_owned()), Some(Mode::ReadWrite), false)).unwrap();
    assert_eq!(fixture.register("b", record("z")), placed(8, 1));
    fixture.change(&mode(Mode::ReadOnlyOverride, false)).unwrap();
    assert_eq!(code(fixture.register("b", record("z w?"))), Code::NotPermitted);
}

#[test]
fn bad_input_is_refused_by_name() {
    let mut fixture = Fixture::default();
    let text = |text: String| Draft { schema: Some(text), ..Draft::default() };
    let cases = [
        (Draft::default(), 42201, "Empty"),
        (text("{".to_owned()), 42201, "Invalid schema"),
        (text("\"int\"".to_owned() + &" ".repeat(1 << 20)), 42209, "bytes"),
        (Draft { schema_type: Some("XML".to_owned()), ..record("x") }, 42201, "XML"),
        (Draft { rule_set: Some(json!({"domainRules": [{"name": "r"}]})), ..record("x") }, 42201, "ruleSet"),
    ];
    for (draft, expected, word) in cases {
        let refusal = fixture.register("a", draft);
        assert!(refusal.as_ref().unwrap_err().to_string().contains(word), "{refusal:?}");
        assert_eq!(code(refusal) as u32, expected);
    }
    assert_eq!(subject(":.:a/b").as_deref(), Ok("a/b"));
    assert!(["", ":.staging:", "a\n", &"x".repeat(256)].into_iter().all(|name| subject(name).is_err()));
    assert!(["0", "-2", "x", "2147483648"].into_iter().all(|text| Selector::parse(text).is_err()));
}

#[test]
fn no_new_subject_is_named_like_a_dot_segment() {
    let mut fixture = Fixture::default();
    for subject in [".", "..", ":.eu:."] {
        assert!(format!("{:?}", fixture.register(subject, record("a"))).contains("another name"), "{subject}");
    }
    fixture.copy([json!({"subject": ".", "version": 1, "id": 1, "schema": record("a").schema, "deleted": false})]);
    for subject in [".", "..."] {
        fixture.register(subject, record("a b?")).unwrap();
    }
}
