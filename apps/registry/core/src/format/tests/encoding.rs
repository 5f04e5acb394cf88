//! JSON as new records, in all three formats.

use std::sync::Arc;

use super::helpers::{decoded, encoded, parse, valid};
use super::{avro, protobuf};
use crate::format::Encoder;
use crate::format::Format::{self, Avro, Json, Protobuf};

/// Each row has a schema, JSON, and the end of that JSON after decoding, or a part of its error.
fn check(format: Format, rows: &[(&str, &str, &str)]) {
    let mut wrong = Vec::new();
    for (text, json, expected) in rows {
        let schema = Arc::new(valid(format, text));
        let (found, fits) = match encoded(&schema, None, json) {
            Ok(payload) => (decoded(&schema, &payload), decoded(&schema, &payload) == *expected),
            Err(error) => (error.clone(), error.contains(expected) && expected.contains(' ')),
        };
        wrong.extend((!fits).then(|| format!("{text:.80} with {json}: expected [{expected}], found [{found}]")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn decoded_records_are_encoded_to_the_bytes_of_other_libraries() {
    let user = Arc::new(valid(Avro, avro::USER));
    let order = Arc::new(valid(Protobuf, protobuf::ORDER));
    assert_eq!(encoded(&user, None, &decoded(&user, avro::USER_RECORD)).as_deref(), Ok(avro::USER_RECORD));
    assert_eq!(encoded(&order, None, &decoded(&order, &protobuf::order_record())), Ok(protobuf::order_record()));
}

#[test]
fn avro_takes_each_usual_form_and_rounds_nothing() {
    let decimal = "{'type':'fixed','name':'D','size':16,'logicalType':'decimal','precision':30,'scale':2}";
    let millis = "{'type':'long','logicalType':'timestamp-millis'}";
    let date = "{'type':'int','logicalType':'date'}";
    let event = |name: &str, field: &str| {
        format!("{{'type':'record','name':'a.{name}','fields':[{{'name':'{field}','type':'int'}}]}}")
    };
    let events = format!("[{},{},{}]", event("A", "n"), event("B", "n"), event("C", "m"));
    let user = "'id':1,'kind':'A','sum':1,'at':0";
    let defaults = "{'type':'record','name':'R','fields':[{'name':'b','type':'bytes','default':'\\u00ff'}]}";
    check(
        Avro,
        &[
            (decimal, "-1234567890123456789012345678.9", "'-1234567890123456789012345678.90'"),
            (decimal, "'1.28e0'", "'1.28'"),
            (decimal, "-1.28", "'-1.28'"),
            (decimal, "-0.0", "'0.00'"),
            (decimal, "0.001", "more than 2 digits after the point"),
            (decimal, "1e28", "more than 28 digits before the point"),
            (decimal, "1e999999999", "more than 28 digits before the point"),
            (&format!("['double',{decimal}]"), "12345678901234567890.12", "'12345678901234567890.12'"),
            (&format!("[{decimal},'long']"), "7", "7"),
            (&format!("['null',{date},'long']"), "5", "5"),
            ("['double','long']", "9007199254740993", "{'long':9007199254740993}"),
            ("['double','string']", "{'double':'NaN'}", "{'double':'NaN'}"),
            ("['double','string']", "'NaN'", "'NaN'"),
            ("{'type':'string','logicalType':'uuid'}", "'23'", "expected a UUID"),
            (millis, "'2026-01-31 15:30:00.5+01:00'", "'2026-01-31T14:30:00.5Z'"),
            (millis, "'-292275055-05-16T16:47:04.192Z'", "'-292275055-05-16T16:47:04.192Z'"),
            (millis, "'2026-01-31T14:30:00'", "expected a time such as"),
            (millis, "'2026-01-31T14:30:00.0001Z'", "at most 3 digits"),
            (date, "'2026-02-29'", "expected a date"),
            (date, "'2026-13-01'", "expected a date"),
            ("'long'", "9007199254740993", "9007199254740993"),
            ("'int'", "1e3", "1000"),
            ("'int'", "2147483648", "expected int, found 2147483648"),
            ("'float'", "1e39", "expected float"),
            ("['null','string']", "{'string':'a'}", "'a'"),
            ("['null','string']", "3", "expected string, found 3"),
            ("['bytes','string']", "'abcd'", "{'string':'abcd'}"),
            ("['float','double']", "0.1", "{'double':0.1}"),
            ("['string',{'type':'map','values':'string'}]", "{'string':'a'}", "{'string':'a'}"),
            (&events, "{'m':1}", "{'a.C':{'m':1}}"),
            (&events, "{'B':{'n':1}}", "{'a.B':{'n':1}}"),
            (&events, "{'n':1}", "it fits a.A and a.B"),
            (defaults, "{}", "{'b':'/w=='}"),
            (
                avro::USER,
                &format!("{{{user},'boss':{{{user},'tags':{{'k':[1,'x']}}}}}}"),
                "field boss.tags.k[1]: expected float",
            ),
            (avro::USER, &format!("{{{user},'bos':null}}"), "field bos: the record a.b.User has no such field"),
            (avro::USER, "{'id':1}", "field kind: it is missing"),
            (avro::USER, "{'id':1,'id':2}", "stands twice"),
        ],
    );
}

#[test]
fn protobuf_takes_the_json_mapping_and_names_its_message() {
    let text = "syntax = 'proto3'; import 'confluent/type/decimal.proto'; enum E { Z = 0; Y = 1; }
        message M { int64 big_id = 1; oneof o { E e = 2; confluent.type.Decimal d = 3; } repeated N.O all = 4; }
        message N { map<bool, bytes> m = 1; message O { uint32 n = 1; } }";
    check(
        Protobuf,
        &[
            (text, "{'bigId':'-9007199254740993','e':'Z','all':null}", "{'big_id':-9007199254740993,'e':'Z','all':[]}"),
            (text, "{'d':-1.50}", "{'big_id':0,'d':'-1.50','all':[]}"),
            (text, "{'e':'X'}", "field e: expected one of Z, Y"),
            (text, "{'e':1,'d':1}", "field d: it is in one oneof with e"),
            (text, "{'all':[{},{'n':-1}]}", "field all[1].n: expected uint32, found -1"),
            (text, "{'big_id':1,'bigId':2}", "field bigId: the message M has no such field"),
            (protobuf::LEGACY, "{'id':0,'item':[{'d':1}]}", "{'id':0,'item':[{'d':1.0}]}"),
            (protobuf::LEGACY, "{}", "field id: it is missing"),
        ],
    );
    let schema = Arc::new(valid(Protobuf, text));
    assert_eq!(encoded(&schema, Some("N.O"), "{'n':1}"), Ok(vec![4, 2, 2, 8, 1]));
    assert_eq!(decoded(&schema, &encoded(&schema, Some("N"), "{'m':{'true':'YQ'}}").unwrap()), "{'m':{'true':'YQ=='}}");
    assert!(encoded(&schema, Some("O"), "{}").unwrap_err().contains("[M, N, N.O]"));
}

#[test]
fn json_is_validated_and_stays_as_it_is() {
    let order = "{'type':'object','required':['id'],'additionalProperties':false,'properties':{'id':{'type':'integer','minimum':1},
        'tags':{'items':{'type':'string','pattern':'^[a-z]+$'},'uniqueItems':true},'next':{'oneOf':[{'type':'null'},{'$ref':'#'}]}}}";
    let late = "{'allOf':[{'properties':{'a':{}}}],'if':{'required':['a']},'then':{'required':['b']},'properties':{'b':{'enum':[1]}},'unevaluatedProperties':false}";
    check(
        Json,
        &[
            (
                order,
                "{'id':123456789012345678901234567890,'next':null}",
                "{'id':123456789012345678901234567890,'next':null}",
            ),
            (order, "{}", "field id: it is missing"),
            (order, "{'id':1.5}", "field id: expected an integer"),
            (order, "{'id':1,'next':{'id':0}}", "field next.id: minimum is 1, found 0"),
            (order, "{'id':1,'tags':['a','B']}", "field tags[1]: it does not match"),
            (order, "{'id':1,'tags':['a','a']}", "field tags[1]: it repeats"),
            (order, "{'id':1,'x':1}", "field x: the schema allows no value"),
            (late, "{'a':1,'b':1.0}", "{'a':1,'b':1.0}"),
            (late, "{'a':1}", "field b: it is missing"),
            (late, "{'c':1}", "field c: the schema allows no value"),
            ("{'contains':{'const':1},'maxContains':1}", "[1,1]", "maxContains is 1"),
            ("{'not':{'pattern':'(?=a)'}}", "'b'", "cannot be checked"),
            ("{'pattern':'^[\\\\w-.]+[^[].{1,4096}$'}", "'a-.bc'", "'a-.bc'"),
            ("{'enum':[{'a':1.0}]}", "{'a':1}", "{'a':1}"),
            ("{'$ref':'#'}", "1", "levels of subschemas"),
        ],
    );
    let referring =
        parse(Json, "{'items':{'$ref':'m.json#/$defs/n'}}", &[("m.json", "{'$defs':{'n':{'maxLength':1}}}")]);
    assert_eq!(
        encoded(&Arc::new(referring.unwrap()), None, "['é','ab']"),
        Err("field [1]: maxLength is 1, found 2".to_owned())
    );
}

#[test]
fn a_word_needs_no_quotes_but_broken_json_is_no_word() {
    let encoder = Encoder::new(Arc::new(valid(Avro, "'string'")), 1, None).unwrap();
    for (text, expected) in
        [("ab", Some("ab")), ("12", Some("12")), ("\"ab\"", Some("ab")), ("{\"a\":", None), ("null", None)]
    {
        assert_eq!(
            encoder.encode_text(text.as_bytes()).ok().as_ref().map(|bytes| &bytes[6..]),
            expected.map(str::as_bytes)
        );
    }
    for (format, text, input) in [
        (Json, "{'type':['integer','string'],'maximum':5}", "7"),
        (Json, "{}", "a: 1}"),
        (Avro, "['int','string']", "2147483648"),
    ] {
        assert!(
            Encoder::new(Arc::new(valid(format, text)), 1, None).unwrap().encode_text(input.as_bytes()).is_err(),
            "{input}"
        );
    }
}

#[test]
fn json_text_is_a_string_only_for_a_schema_that_describes_strings() {
    let order = "{'properties':{'id':{'type':'integer'}},'required':['id']}";
    let referring = format!("{{'$ref':'#/$defs/o','$defs':{{'o':{order}}}}}");
    let encoder = |schema: &str| Encoder::new(Arc::new(valid(Json, schema)), 1, None).unwrap();
    for (schema, text, expected) in [
        (order, r#"{"id": 42}"#, Some(r#"{"id": 42}"#)),
        (order, r#"{"wrong": 1}"#, None),
        (order, r#"{"id": 42"#, None),
        (referring.as_str(), "{}", None),
        ("{'items':{'type':'string'}}", "[1]", None),
        ("{'minimum':5}", "3", None),
        ("{}", "[1]", Some("[1]")),
        ("{}", "3", Some("\"3\"")),
        ("{'type':'string'}", "{}", Some("\"{}\"")),
        ("{'maxLength':5}", "{}", Some("\"{}\"")),
    ] {
        let found = encoder(schema).encode_member(&serde_json::to_string(text).unwrap()).ok();
        assert_eq!(found.as_ref().map(|bytes| &bytes[5..]), expected.map(str::as_bytes), "{schema} {text}");
    }
    assert!(encoder(order).encode_text(b"word").is_err());
}

#[test]
fn avro_bytes_are_letters_only_on_request() {
    let plain = || Encoder::new(Arc::new(valid(Avro, "['null','bytes']")), 1, None).unwrap();
    assert_eq!(&plain().encode(br#"{"bytes":"test"}"#).unwrap()[5..], b"\x02\x06\xb5\xeb\x2d");
    assert_eq!(&plain().with_avro_json(true).encode(br#"{"bytes":"te\u00ff"}"#).unwrap()[5..], b"\x02\x06te\xff");
    assert!(plain().with_avro_json(true).encode(br#""\u0100""#).is_err());
}

#[test]
fn protobuf_takes_the_json_mapping_of_any_and_field_mask() {
    let text = "syntax = 'proto3'; import 'google/protobuf/any.proto'; import 'google/protobuf/field_mask.proto';
        message M { google.protobuf.Any a = 1; google.protobuf.FieldMask m = 2; } message N { int32 big_id = 1; }";
    let packed = "{'a':{'type_url':'x/N','value':'CAE='}}";
    check(
        Protobuf,
        &[
            (text, "{'m':'user.displayName,photo'}", "{'m':{'paths':['user.display_name','photo']}}"),
            (text, "{'m':''}", "{'m':{'paths':[]}}"),
            (text, "{'a':{'@type':'x/N','bigId':1}}", packed),
            (text, packed, packed),
            (
                text,
                "{'a':{'@type':'x/google.protobuf.Duration','value':'1s'}}",
                "{'a':{'type_url':'x/google.protobuf.Duration','value':'CAE='}}",
            ),
            (text, "{'a':{'@type':'x/O'}}", "field a.@type: expected the URL"),
            (text, "{'a':{'@type':'x/N','n':1}}", "field a.n: the message N has no such field"),
            (text, "{'@type':'x/M'}", "the message M has no such field"),
        ],
    );
}
