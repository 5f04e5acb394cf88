//! Protobuf: both forms, imports, refusals, the rules of the wire and decoding.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::helpers::{check_changes, check_refusals, decoded, delimited, parse, quoted, valid, violations};
use crate::format::Format::Protobuf;
use crate::format::{Schema, Strictness};

pub(super) const ORDER: &str = include_str!("order.proto");
pub(super) const ORDER_DESCRIPTOR: &str = include_str!("order.base64");
pub(super) const LEGACY: &str = "syntax = 'proto2'; import 'confluent/type/decimal.proto';
    message A { required int32 id = 1 [default = -0x10]; optional bytes b = 2 [default = '\\377\\n'];
      repeated group Item = 3 { optional double d = 4 [default = inf]; } extensions 100 to 199;
      optional confluent.type.Decimal sum = 5 [(confluent.field_meta).params = { key: 'scale' value: '2' }]; }
    enum E { option allow_alias = true; X = 1; Y = 1; reserved -5 to -1; } extend A { optional E e = 100; }";

/// An `Order` as Protobuf for Python writes it, behind the index of the first message.
pub(super) fn order_record() -> Vec<u8> {
    let encoded = "CP/////////v/wESCQoBYRIECgLDqRoECAMQASABKgsBgICAgICAgICAATXNzMw9NQAAgH86AEH//////////1ILCIDiz6oG\
        EMCWsQJaFgj///////////8BEIC2ypH+/////wFiCwj///////////8Bah0KGwoBaxIWMhQKCREAAAAAAAD4PwoCCAAKAxoB\
        c3ICEAM=";
    [vec![0], STANDARD.decode(encoded).unwrap()].concat()
}

/// A text that starts with `+` is the inside of a message, with `2` before it in proto2.
fn schema(text: &str) -> Schema {
    let (syntax, text) = text.strip_prefix('2').map_or(("proto3", text), |text| ("proto2", text));
    let types = "enum E { Z = 0; } message N { } message O { }";
    let body = text.strip_prefix('+').map_or_else(|| text.to_owned(), |text| format!("message M {{ {text} }}"));
    valid(Protobuf, &format!("syntax = '{syntax}'; {body} {types}"))
}

#[test]
fn text_and_descriptor_are_the_same_schema() {
    let order = valid(Protobuf, ORDER);
    let descriptor = valid(Protobuf, ORDER_DESCRIPTOR);
    assert_eq!(descriptor.canonical(), order.canonical());
    assert_eq!((order.text(), descriptor.text()), (ORDER, order.canonical()));
    let note = r#"[(.shop.v1.note) = { text: "größe \"x\"", labels: { key: "a", value: 1 }, labels: { key: "b""#;
    assert!(order.canonical().contains(note), "{}", order.canonical());
    for schema in [order, descriptor, valid(Protobuf, LEGACY)] {
        for form in [schema.canonical(), schema.serialized().unwrap()] {
            assert_eq!(valid(Protobuf, form).canonical(), schema.canonical());
        }
    }
}

#[test]
fn comments_and_spellings_do_not_count_and_all_else_does() {
    for (base, from, to, same) in [
        (ORDER, "State state = 4;", "/* é */ shop.v1.Order.State state=0x4; // it's", true),
        (ORDER, "sku = 1", "sku = 1 [json_name = 'sku']", true),
        (ORDER, "sku = 1", "sku = 1 [json_name = 'Sku']", false),
        (ORDER, "value: 2", "value: 3", false),
        (ORDER, "optional string", "string", false),
        (ORDER, "90 to 99", "90 to 98", false),
        (ORDER, "stream Order", "Order", false),
        (LEGACY, "-0x10", "-16", true),
        (LEGACY, "-0x10", "-17", false),
        (LEGACY, "'2'", "'3'", false),
    ] {
        let changed = valid(Protobuf, &base.replace(from, to));
        assert_eq!(changed.canonical() == valid(Protobuf, base).canonical(), same, "{to}");
    }
}

#[test]
fn invalid_schemas_are_refused_with_the_cause() {
    let extend = "import 'google/protobuf/descriptor.proto'; extend google.protobuf.FileOptions";
    let entry = "option map_entry = true; optional int32 k = 1; optional int32 v = 2;";
    check_refusals(
        Protobuf,
        &[
            ("syntax = 'proto3';\n/*\n*/ message A { int32 a 1; }", "line 3:"),
            ("syntax = 'proto3';\nmessage A {\n B b = 1; }", "line 3: name 'B' is not defined"),
            ("syntax = 'proto3'; message A { int32 a = 1; int32 b = 1; }", "'1' is already used"),
            ("edition = '2023';", "edition"),
            ("import '../up.proto';", "path of an import"),
            ("import 'other.proto';", "\"other.proto\" is neither built in nor referenced"),
            ("option a = 'b;\n';", "line 1: a string does not end"),
            ("message A { option map_entry = true; }", "needs a valid key"),
            ("message A { reserved 1 to 5, 5; }", "overlap"),
            ("package google.protobuf; message FileOptions { optional string deprecated = 23; }", "built in"),
            (&format!("{extend} {{ optional int32 a = 5000; repeated bool b = 5000; }}"), "two extensions"),
            (&format!("{extend} {{ repeated group G = 5000 {{ {entry} }} }} option (g) = {{ k: 1 }};"), "both a group"),
            ("nonsense", "neither Protobuf text nor a descriptor"),
        ],
    );
    let field = |rest: &[u8]| {
        let field = [&delimited(1, b"f")[..], b"\x18\x01", rest].concat();
        delimited(4, &[delimited(1, b"M"), delimited(2, &field)].concat())
    };
    for (descriptor, error) in [
        (delimited(12, b"editions"), "\"editions\" is not supported"),
        ([&delimited(3, b"")[..], b"\x50\x00"].concat(), "neither built in nor referenced"),
        (b"\x50\x07".to_vec(), "none of the imports"),
        (field(&[&b"\x28\x0c"[..], &delimited(7, b"\\777")].concat()), "invalid escape"),
        (field(&[&b"\x28\x0c"[..], &delimited(7, "\\xaé".as_bytes())].concat()), "invalid escape"),
        (field(&[&b"\x28\x0a"[..], &delimited(6, b".M")].concat()), "another scope"),
        ([field(b"\x20\x02"), delimited(12, b"proto3")].concat(), "required"),
        (field(&delimited(2, b".M")), "claims to be an extension"),
        (delimited(8, &delimited(999, b"")), "uninterpreted"),
    ] {
        check_refusals(Protobuf, &[(&STANDARD.encode(descriptor), error)]);
    }
}

#[test]
fn imports_are_referenced_or_built_in() {
    let with = |zip: &str| {
        let address = valid(Protobuf, &format!("syntax = 'proto3'; package geo; message Address {{ {zip} zip = 1; }}"));
        let references = [
            ("c.proto", address.serialized().unwrap()),
            ("b.proto", "import public 'c.proto';"),
            ("a.proto", "import public 'b.proto';"),
        ];
        parse(Protobuf, "import 'a.proto'; message P { optional geo.Address home = 1; }", &references).unwrap()
    };
    assert_eq!(violations(&with("int64"), &with("int32")), "");
    assert!(violations(&with("string"), &with("int32")).starts_with("geo.Address.zip: field 1 is string"));
    assert_eq!(decoded(&with("int32"), b"\0\x0a\x02\x08\x2a"), "{'home':{'zip':42}}");
    let circle = [("a", "import 'b'; message A { }"), ("b", "import 'a'; message B { optional A a = 1; }")];
    let error = parse(Protobuf, "import 'a';", &circle).unwrap_err().to_string();
    assert_eq!(error, "in the reference b: the import \"a\" is neither built in nor referenced");

    let google = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text \
        money month phone_number postal_address quaternion timeofday";
    let imports: String = google.split(' ').map(|name| format!("import 'google/type/{name}.proto';")).collect();
    let confluent = "import 'confluent/meta.proto'; import 'confluent/types/decimal.proto';
        import 'confluent/type/variant.proto'; package io.confluent.example;
        message M { optional .confluent.type.Decimal d = 1 [(confluent.field_meta) = { tags: ['a', 'b'] }]; }";
    valid(Protobuf, &(imports + confluent));
    // With `skip.known.types=false`, the Python client registers these files too.
    for file in prost_reflect::DescriptorPool::global().files() {
        valid(Protobuf, &STANDARD.encode(file.encode_to_vec()));
    }
}

#[test]
#[rustfmt::skip]
fn changes_follow_the_wire() {
    check_changes(schema, &[
        ("+int32 a = 1;", "+int32 renamed = 1; string b = 2;", "", ""),
        ("+int32 a = 1;", "+optional uint64 a = 1;", "", ""),
        ("+bool a = 1;", "+E a = 1;", "", ""),
        ("+int32 a = 1;", "+sint32 a = 1;", "M.a: field 1 is sint32 for the reader and int32", "field 1"),
        ("+fixed32 a = 1;", "+sfixed32 a = 1;", "", ""),
        ("+fixed32 a = 1;", "+float a = 1;", "float", "float"),
        ("+string a = 1;", "+repeated bytes a = 1;", "", ""),
        ("+int32 a = 1;", "+repeated int32 a = 1;", "repeated only for the reader", "only for the writer"),
        ("+N a = 1;", "+O a = 1;", "O for the reader and N", "N for the reader"),
        ("+N a = 1;", "+bytes a = 1;", "bytes", "bytes"),
        ("+map<string, int32> a = 1;", "+map<string, int64> b = 1;", "", ""),
        ("+map<string, int32> a = 1;", "+map<string, N> a = 1;", "AEntry.value", "AEntry.value"),
        ("+map<string, int32> a = 1;", "+", "", ""),
        ("+M next = 1; int32 a = 2;", "+M next = 1; string a = 2;", "M.a", "M.a"),
        ("+", "+message Inner { }", "", "M.Inner: the reader lacks this message"),
        ("message A { } message B { }", "message B { } message A { }", "", ""),
        ("enum F { A = 0; B = 1; }", "enum F { C = 0; }", "", ""),
        ("package a;", "package b;", "package is 'b'", "package is 'a'"),
        ("+int32 a = 1;", "+oneof o { int32 a = 1; int32 b = 2; }", "", ""),
        ("+int32 a = 1; int32 b = 2;", "+oneof o { int32 a = 1; int32 b = 2; }", "can set both", ""),
        ("+oneof o { int32 a = 1; }", "+oneof o { int32 a = 1; int32 b = 2; }", "", "M.b: the reader`s oneof o lacks"),
        ("+oneof o { int32 a = 1; } int32 b = 2;", "+oneof o { int32 a = 1; int32 b = 2; }", "can set both", ""),
        ("+oneof o { int32 a = 1; int32 b = 2; }", "+oneof p { int32 a = 1; int32 b = 2; }", "", ""),
        ("+oneof o { int32 a = 1; int32 b = 2; }", "+oneof p { int32 a = 1; }", "M.b: the reader`s oneof p lacks", ""),
        ("+optional int32 a = 1;", "+", "", ""),
        ("2+", "2+required int32 a = 1;", "the reader requires", "lacks this required field"),
        ("2+optional int32 a = 1;", "2+required int32 a = 1;", "the reader requires", ""),
    ]);
    assert!(violations(&schema("+"), &valid(crate::format::Format::Json, "{}")).contains("format is PROTOBUF"));
}

#[test]
fn records_are_decoded_with_the_message_that_they_name() {
    let expected = "{'id':-9007199254740993,'lines':{'a':{'sku':'é','count':0}},'flags':{'-2':true},'state':'PAID',\
        'deltas':[-1,4611686018427387904],'weights':[0.1,'Infinity'],'gift_note':'','card':18446744073709551615,\
        'at':'2023-11-14T22:13:20.005Z','wait':'-1.5s','serial':18446744073709551615,'extra':{'k':[1.5,null,'s']},\
        'price':{'currency_code':'','units':3,'nanos':0}}";
    let printed = valid(Protobuf, ORDER_DESCRIPTOR);
    for order in [&valid(Protobuf, ORDER), &printed, &valid(Protobuf, printed.text())] {
        assert_eq!(decoded(order, &order_record()), expected);
        for (payload, expected) in [
            (&b"\x02\x02\x0a\x01x"[..], "{'text':'x','labels':{}}"),
            (b"\x04\x00\x02\x10\x01\x10\x02\x78\x00", "{'sku':'','count':2,'15':[0]}"),
            (b"\x04\x00\x00", "{'sku':'','count':0}"),
            (b"\x00\x41\0\0\0\0\0\0\0\0\x4a\x01a\x20\x07", "'state':7,'deltas':[],'weights':[],'token':'YQ=='}"),
            (b"\x00\x72\x02\x10\x01\x72\x02\x18\x02", "'units':1,'nanos':2}}"),
            (b"\x02\x04", "name no message of the schema"),
            (b"\x01\x00", "name no message of the schema"),
            (b"\x00\x0a\x00", "shop.v1.Order.id has a value of another type"),
            (b"", "it ends within a value"),
        ] {
            let found = decoded(order, payload);
            assert!(found.ends_with(expected), "{payload:?}: {found}");
        }
    }
    let legacy = decoded(&valid(Protobuf, LEGACY), b"\0\x08\x01\x1b\x1c\x1b\x1c\x2a\x05\x0a\x01\xff\x18\x02");
    assert_eq!(legacy, "{'id':1,'item':[{},{}],'sum':'-0.01'}");
}

#[test]
fn a_message_may_move_to_another_package() {
    let with = |package: &str, zip: &str| {
        let address = format!("package {package}; message Address {{ optional {zip} zip = 1; }}");
        let text = format!("import 'a'; message P {{ optional {package}.Address home = 1; }}");
        parse(Protobuf, &text, &[("a", &address)]).unwrap()
    };
    assert_eq!(violations(&with("new", "int64"), &with("old", "int32")), "");
    assert!(violations(&with("new", "string"), &with("old", "int32")).starts_with("new.Address.zip"));
}

#[test]
fn the_order_that_java_prints_never_counts_and_that_of_fields_only_without_normalizing() {
    for (first, second, is_same, is_normal) in [
        (
            "+int32 a = 1; oneof o { int32 b = 2; } int32 c = 3;",
            "+int32 a = 1; int32 c = 3; oneof o { int32 b = 2; }",
            true,
            true,
        ),
        ("+message L { } map<string, L> all = 1;", "+map<string, L> all = 1; message L { }", true, true),
        (
            "+map<string, bool> all = 1;",
            "+repeated AllEntry all = 1; message AllEntry { option map_entry = true; string key = 1; bool value = 2; }",
            true,
            true,
        ),
        ("+bool b = 2; bool a = 1;", "+bool a = 1; bool b = 2;", false, true),
        (
            "import 'google/type/date.proto'; import 'google/type/money.proto';",
            "import 'google/type/money.proto'; import 'google/type/date.proto';",
            false,
            true,
        ),
        ("+message A { } message B { }", "+message B { } message A { }", false, false),
        ("+oneof o { int32 b = 2; } int32 c = 3;", "+oneof o { int32 b = 2; int32 c = 3; }", false, false),
        ("+bool a = 1 [(x) = 1];", "+bool a = 1 [(x) = 2];", false, false),
        ("+bool a = 1 [(x) = { a: 1, b: 2 }];", "+bool a = 1 [(x) = { a: 1 b: 2 }];", true, true),
    ] {
        let own = schema(first).identity();
        let other = schema(second).identity();
        assert_eq!((own.resolved == other.resolved, own.normal == other.normal), (is_same, is_normal), "{second}");
    }
}

#[test]
fn options_that_confluent_keeps_as_text_are_accepted() {
    let defined =
        "import 'google/protobuf/descriptor.proto'; extend google.protobuf.FieldOptions { int32 size = 5000; }";
    for option in ["(corp.private) = true", "(size) = 'large'", "unknown = 1", "(tags) = ['a', 'b']", "deprecated = 7"]
    {
        let tagged = "(confluent.field_meta).tags = 'PII'";
        let schema = schema(&format!("{defined} message M {{ string mail = 1 [{option}, {tagged}]; }}"));
        assert_eq!(decoded(&schema, b"\0\x0a\x01a"), "{'mail':'a'}");
        assert!(valid(Protobuf, schema.serialized().unwrap()).canonical().contains("PII"), "{option}");
    }
    let imported = parse(
        Protobuf,
        "import 'o'; import 'o'; message M { optional bool a = 1 [(size) = 3]; }",
        &[("o", &format!("syntax = 'proto3'; {defined}"))],
    );
    assert!(imported.unwrap().canonical().contains("[(.size) = 3]"));
}

#[test]
fn a_copied_file_with_flaws_stays_usable_and_can_be_imported() {
    let text = "syntax = 'proto3'; enum A { UNKNOWN = 0; } enum B { UNKNOWN = 0; LAST = 1; } message M { B b = 1; }";
    check_refusals(Protobuf, &[(text, "UNKNOWN")]);
    let copied = |text: &str| Schema::parse_as(Strictness::Stored, Protobuf, &quoted(text), &[]).unwrap();
    assert_eq!(decoded(&copied(text), b"\0\x08\x01"), "{'b':'LAST'}");
    assert!(copied(text).serialized().is_some());
    assert!(copied(&text.replace("b = 1", "b = 1 [(confluent.field_meta).tags = 'PII']")).lacks_descriptor());
    parse(Protobuf, "syntax = 'proto3'; import 'f'; message N { A a = 1; B b = 2; }", &[("f", text)]).unwrap();
    let twice = parse(Protobuf, "syntax = 'proto3'; import 'f'; message M { }", &[("f", text)]);
    assert!(twice.unwrap_err().to_string().contains("'M'"));
}

#[test]
fn each_form_of_confluents_options_reaches_the_descriptor() {
    let with = |options: &str| {
        schema(&format!("message M {{ string mail = 1 [{}]; }}", options.replace('@', "(confluent.field_meta)")))
    };
    let tags = "@ = { tags: ['a', 'b'] }";
    let params = "@ = { params: [{ key: 'scale', value: '2' }] }";
    for (given, plain) in [
        ("@.tags = ['a', 'b']", tags),
        ("@.tags = [\n a,\n 'b',\n ]", tags),
        ("( confluent.field_meta ).tags = ['a', 'b']", tags),
        ("@ = { tags: ['a', 'b',], owner: 'x' }", tags),
        ("@.tags = 'a', @ = { tags: 'b' }, @.tags = []", tags),
        ("@.tags = ['a', 'b'], (level) = corp.Level.HIGH, deprecated = 7", tags),
        ("@.tags = ['a \\' ] é'], @.doc = 'ü x'", "@ = { doc: 'ü x', tags: 'a \\' ] é' }"),
        ("@.params = [{ key: 'scale', value: '2' }]", params),
        ("@ = { params: { scale: 2 } }", params),
        ("@.params.scale = '2'", params),
    ] {
        assert_eq!(valid(Protobuf, with(given).serialized().unwrap()).canonical(), with(plain).canonical(), "{given}");
    }
    let others =
        "option (confluent.file_meta).tags = ['T']; message M { option (confluent.message_meta).tags = ['T']; }
        enum F { option (confluent.enum_meta).tags = ['T']; Y = 0 [(confluent.enum_value_meta).tags = ['T']]; }";
    assert_eq!(schema(others).canonical().matches("tags: \"T\"").count(), 4);
    let deep = format!("option (confluent.file_meta).tags = {}{};", "[".repeat(5_000), "]".repeat(5_000));
    assert!(parse(Protobuf, &deep, &[]).is_err());
}
