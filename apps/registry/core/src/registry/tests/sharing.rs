//! Tests of the parser's work and memory, and of the search by fingerprints.

use std::sync::Arc;

use super::*;
use crate::format::Schema;
use crate::registry::{Mode, ResponseOptions, TextFormat};

fn protobuf(text: &str) -> Draft {
    Draft {
        schema: Some(format!("syntax = 'proto3'; {text}")),
        schema_type: Some("PROTOBUF".to_owned()),
        ..Draft::default()
    }
}

fn lend(fixture: &Fixture, id: i32) -> Result<Arc<Schema>, RegistryError> {
    fixture.registry.view().schema(&id.into(), &everything).map(|(_, schema)| schema)
}

#[test]
fn a_hundred_schemas_hold_one_copy_of_their_import_in_each_format() {
    let many = |one: &dyn Fn(usize) -> String, separator| (0..2_000).map(one).collect::<Vec<_>>().join(separator);
    let avro = many(&|n| format!(r#"{{"type":"record","name":"T{n}","fields":[{{"name":"a","type":"int"}}]}}"#), ",");
    let json = many(&|n| format!(r#""T{n}":{{"type":"object","properties":{{"a":{{}}}}}}"#), ",");
    for (kind, shared, own, payload) in [
        ("AVRO", format!("[{avro}]"), r#"["null","T7"]"#, &b"\x02\x02"[..]),
        ("JSON", format!(r#"{{"$defs":{{{json}}}}}"#), r#"{"$ref":"common#/$defs/T7"}"#, br#"{"a":1}"#),
        (
            "PROTOBUF",
            many(&|n| format!("message T{n} {{ optional int32 a = 1; }}"), ""),
            "import 'common'; message M { optional T7 t = 1; }",
            b"\0\x0a\x02\x08\x01",
        ),
    ] {
        let mut fixture = Fixture::default();
        let references = json!([{"name": "common", "subject": "s1", "version": 1}]);
        let one = |id: i32, text: &str| json!({"subject": format!("s{id}"), "version": 1, "id": id, "schemaType": kind, "schema": text});
        fixture.copy([one(1, &shared)]);
        fixture.copy((2..102).map(|id| one(id, own)).map(|mut version| {
            version["references"] = references.clone();
            version
        }));
        // The import alone exceeds this budget.
        fixture.registry.within(1);
        let lent: Vec<_> = (2..102).map(|id| lend(&fixture, id).unwrap()).collect();
        assert!(
            lent.iter().all(|schema| schema.memory() < 4_000 && schema.decode(payload).unwrap().contains(r#""a":1"#)),
            "{kind}"
        );
        assert_eq!(
            Arc::strong_count(&lend(&fixture, 1).unwrap()),
            102,
            "{kind}: the referrers, the library and this test"
        );
    }
}

#[test]
fn schemas_in_use_count_against_the_budget() {
    let mut fixture = Fixture::default();
    let text = format!(r#"{{"type":"int","doc":"{}"}}"#, "d".repeat(500_000));
    fixture.copy((1..=4).map(|id| json!({"subject": "s", "version": id, "id": id, "schema": text})));
    fixture.registry.within(1);
    let lent = [1, 2].map(|id| lend(&fixture, id).unwrap());
    assert_eq!((lend(&fixture, 3).err(), lend(&fixture, 2).err()), (Some(RegistryError::NoMemory), None));
    drop(lent);
    assert!(lend(&fixture, 3).is_ok());
}

#[test]
fn reads_and_lookups_of_the_stored_text_need_no_parser() {
    let mut fixture = Fixture::default();
    let draft = protobuf("message M { }");
    fixture.register("a", draft.clone()).unwrap();
    fixture.log.follow(&mut fixture.registry);
    let quick = fixture.registry.view().without_parser();
    let by_id = Query::Schema(1.into());
    for query in [by_id.clone(), version("a", 1), Query::Lookup("a".to_owned(), draft, DeletedFilter::Without)] {
        assert!(quick.read(&query, ResponseOptions::default(), &everything).is_ok(), "{query:?}");
    }
    let options = ResponseOptions { spelling: TextFormat::Descriptor, ..ResponseOptions::default() };
    assert_eq!(quick.read(&by_id, options, &everything), Err(RegistryError::NeedsParser));
    assert_eq!(fixture.registry.view().read(&by_id, options, &everything), quick.read(&by_id, options, &everything));
    fixture.register("b", record("x")).unwrap();
    assert!(fixture.read(&Query::Schema(2.into())).is_ok(), "replay goes on beside an older view");
}

#[test]
fn a_registration_after_a_start_finds_its_id_without_parsing_all_others() {
    let mut fixture = Fixture::default();
    fixture.copy((1..=300).map(
        |id| json!({"subject": format!("s{id}"), "version": 1, "id": id, "schema": record(&format!("f{id}x")).schema}),
    ));
    let respelled = |id: i32| Draft {
        schema: record(&format!("f{id}x")).schema.map(|text| text.replace(':', " : ")),
        ..Draft::default()
    };
    assert_eq!(fixture.register("late", respelled(299)), placed(299, 1));
    let view = fixture.registry.view();
    assert!(view.catalog.arrivals.values().filter(|stored| stored.identity.get().is_some()).count() < 50);
    (0..3).for_each(|_| view.prepare());
    assert_eq!(fixture.register("indexed", respelled(200)), placed(200, 1));
}

#[test]
fn the_index_drops_deleted_schemas_and_keeps_those_that_an_older_view_lacks() {
    let mut fixture = Fixture::default();
    fixture.log.follow(&mut fixture.registry);
    let older = fixture.registry.view();
    assert_eq!(fixture.register("kept", record("a")), placed(1, 1));
    for turn in 0..20 {
        fixture.register("scratch", record(&format!("f{turn}"))).unwrap();
        fixture.change(&delete("scratch", None, false)).unwrap();
        fixture.registry.view().prepare();
        fixture.change(&delete("scratch", None, true)).unwrap();
    }
    older.prepare();
    let indexed = older.parsed.as_ref().unwrap().lock().unwrap().index.len();
    assert!((1..=3).contains(&indexed), "{indexed} entries for one schema");
    assert_eq!(fixture.register("same", record("a")), placed(1, 1));
}

#[test]
fn a_lookup_finds_the_forms_that_java_sends() {
    let mut fixture = Fixture::default();
    fixture.register("inner", record("x")).unwrap();
    fixture.register("outer", referring("inner", 1)).unwrap();
    let inlined = referring("", 1).schema.unwrap().replace(r#""R""#, &record("x").schema.unwrap());
    assert_eq!(fixture.register("outer", Draft { schema: Some(inlined), ..Draft::default() }), placed(2, 1));
    let [written, sorted] =
        ["bool b = 2; bool a = 1;", "bool a = 1; bool b = 2;"].map(|all| protobuf(&format!("message M {{ {all} }}")));
    fixture.register("p", written.clone()).unwrap();
    assert_eq!(fixture.register("p", Draft { normalize: true, ..sorted.clone() }), placed(3, 1));
    assert_eq!(fixture.register("p", sorted), placed(4, 2));
    fixture.set("p", json!({"normalize": true})).unwrap();
    let respelled = Draft { schema: written.schema.clone().map(|text| text + " "), ..written };
    assert_eq!(fixture.register("p", respelled), placed(3, 1), "the closest version counts");
}

#[test]
fn removed_ids_free_their_room_and_never_name_another_schema() {
    let mut fixture = Fixture::default();
    for _ in 0..40 {
        fixture.register("s", record("a")).unwrap();
        fixture.change(&delete("s", None, false)).unwrap();
        fixture.change(&delete("s", None, true)).unwrap();
    }
    fixture.restart();
    fixture.log.follow(fixture.registry.within(64 << 10));
    assert_eq!((fixture.registry.view().sizes().len(), fixture.registry.bytes()), (0, 4 << 10));
    assert_eq!(fixture.register("t", record("t")), placed(41, 1));
    fixture.change(&Change::Mode(None, Some(Mode::Import), true)).unwrap();
    for (id, fields, is_taken) in [(1, "b", false), (40, "b", false), (40, "a", true), (99, "c", true)] {
        let draft = Draft { id: Some(id), ..record(fields) };
        assert_eq!(fixture.register(&format!("i{id}"), draft).is_ok(), is_taken, "{id} {fields}");
    }
}

#[test]
fn schemas_within_the_limit_load_whatever_their_history() {
    let mut fixture = Fixture::default();
    for number in 0..30 {
        let schema = json!({"type": "record", "name": format!("R{number}"), "fields": [], "doc": "d".repeat(10_000)});
        let draft = Draft { schema: Some(schema.to_string()), ..Draft::default() };
        fixture.register(&format!("s{number}"), draft).unwrap();
    }
    for (number, is_permanent) in (1..30).flat_map(|number| [(number, false), (number, true)]) {
        fixture.change(&delete(&format!("s{number}"), None, is_permanent)).unwrap();
    }
    let kept = fixture.read(&version("s0", 1));
    let bytes = fixture.registry.bytes();
    assert!(bytes < 100_000, "{bytes}");
    fixture.registry = Registry::default();
    fixture.registry.within(bytes).least_replay_bytes = 0;
    assert_eq!((fixture.read(&version("s0", 1)), fixture.registry.bytes()), (kept, bytes));
    fixture.registry.within(1 << 20);
    assert_eq!(fixture.register("new", record("x")).unwrap()["id"], 31, "no id is given twice");
}

#[test]
fn the_log_keeps_only_a_bit_of_an_old_removed_id() {
    let mut fixture = Fixture::default();
    for id in 1..=200 {
        assert_eq!(fixture.register("s", record("a")), placed(id, 1));
        fixture.change(&delete("s", None, false)).unwrap();
        fixture.change(&delete("s", None, true)).unwrap();
        fixture.log.follow(fixture.registry.within(64 << 10));
        fixture.log.append(fixture.registry.view().plan_fold().map(|plan| plan.records).unwrap_or_default());
        fixture.log.commit();
        fixture.log.follow(&mut fixture.registry);
        assert!(fixture.registry.view().plan_fold().is_none());
        if id % 50 == 0 {
            fixture.restart();
        }
    }
    assert!(fixture.log.kept() <= 32 + 4, "{} digests and words", fixture.log.kept());
    fixture.change(&Change::Mode(None, Some(Mode::Import), true)).unwrap();
    for id in 1..=201 {
        assert_eq!(fixture.register("i", Draft { id: Some(id), ..record("b") }).is_ok(), id == 201, "{id}");
    }
}
