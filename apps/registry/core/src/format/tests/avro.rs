//! Avro: identity, refusals, schema resolution and decoding.

use super::helpers::{check_changes, check_refusals, decoded, parse, quoted, valid, violations, zigzag};
use crate::format::Format::Avro;
use crate::format::{Schema, Strictness};

pub(super) const USER: &str = "{'type':'record','name':'User','namespace':'a.b','doc':'d','fields':[
    {'name':'id','type':'long','aliases':['key']},
    {'name':'tags','type':{'type':'map','values':{'type':'array','items':'float'}},'default':{'k':[1.5]}},
    {'name':'kind','type':{'type':'enum','name':'Kind','symbols':['A','B'],'default':'A'}},
    {'name':'sum','type':{'type':'fixed','name':'Sum','size':2,'logicalType':'decimal','precision':4,'scale':2}},
    {'name':'at','type':{'type':'long','logicalType':'timestamp-millis'}},
    {'name':'boss','type':['null','User'],'default':null}]}";
pub(super) const USER_RECORD: &[u8] = b"\x02\x02\x02k\x02\0\0\xc0\x3f\0\0\x02\xff\x6a\x02\x02\x04\0\0\0\x01\0\0";

/// A text that starts with `name:` is the inside of a record's only field, and one with `+` its list of fields.
fn schema(text: &str) -> Schema {
    let record = |fields: &str| format!("{{'type':'record','name':'R','fields':[{fields}]}}");
    let text = match (text.strip_prefix("name:"), text.strip_prefix('+')) {
        (Some(field), _) => record(&format!("{{'name':{field}}}")),
        (_, Some(fields)) => record(fields),
        _ => text.to_owned(),
    };
    valid(Avro, &text)
}

#[test]
fn spellings_are_the_same_schema_and_properties_are_not() {
    let base = valid(Avro, USER);
    assert_eq!(valid(Avro, base.canonical()).canonical(), base.canonical());
    for (from, to, same) in [
        ("'name':'User','namespace':'a.b'", " 'name' : 'a.b.User' ", true),
        ("'name':'Kind'", "'namespace':'a.b','name':'Kind'", true),
        ("['null','User']", "[{'type':'null'},'a.b.User']", true),
        ("'name':'id'", "'order':'ascending','name':'\\u0069d'", true),
        ("'doc':'d'", "'doc':'e'", false),
        ("'doc':'d'", "'doc':'d','owner':'x'", false),
        ("[1.5]", "[2.5]", false),
        ("'name':'Kind'", "'namespace':'','name':'Kind'", false),
        ("['key']", "[]", false),
        ("'scale':2", "'scale':1", false),
    ] {
        assert_eq!(valid(Avro, &USER.replace(from, to)).canonical() == base.canonical(), same, "{to}");
    }
}

#[test]
fn invalid_schemas_are_refused_with_the_cause() {
    let edits = [
        ("'type':'long','aliases'", "'type':'Long','aliases'", "the type Long is neither defined"),
        ("'name':'kind'", "'name':'id'", "a.b.User has the field id twice"),
        ("'name':'Kind'", "'name':'User'", "a.b.User is defined twice"),
        ("'name':'id'", "'name':'1-d'", "must have only letters"),
        ("['A','B']", "['A','A']", "symbol A twice"),
        ("'default':'A'", "'default':'C'", "none of its symbols"),
        ("'size':2", "'size':-2", "needs a size"),
        ("[1.5]", "[true]", "the default of a.b.User.tags"),
        ("'default':null", "'default':{'id':1}", "the default of a.b.User.boss"),
        ("'items'", "'item'", "an array needs"),
        ("['key']", "'key'", "aliases are an array"),
    ];
    let texts = edits.map(|(from, to, error)| (USER.replace(from, to), error));
    check_refusals(Avro, &texts.each_ref().map(|(text, error)| (text.as_str(), *error)));
    let rows = [(" ", "empty"), ("{", "not JSON"), ("3", "not 3"), ("['int','int']", "twice"), ("[[]]", "union")];
    check_refusals(Avro, &rows);
    assert!(Schema::parse_as(Strictness::Imported, Avro, &quoted(&USER.replace("[1.5]", "[true]")), &[]).is_ok());
}

#[test]
#[rustfmt::skip]
fn changes_follow_schema_resolution() {
    let list = "{'type':'record','name':'L','fields':[{'name':'v','type':'int'},{'name':'n','type':['null','L']}]}";
    let named = |name: &str| format!("{{'type':'record',{name},'fields':[]}}");
    let symbols = |rest: &str| format!("{{'type':'enum','name':'E','symbols':{rest}}}");
    let fixed = |size: u8| format!("{{'type':'fixed','name':'F','size':{size}}}");
    check_changes(schema, &[
        ("'int'", "'long'", "", "/: the reader`s int cannot read the writer`s long"),
        ("'long'", "'float'", "", "cannot read"),
        ("'float'", "'double'", "", "cannot read"),
        ("'string'", "'bytes'", "", ""),
        ("'int'", "'boolean'", "cannot read", "cannot read"),
        ("'int'", "{'type':'int','logicalType':'date'}", "", ""),
        ("'int'", "['null','long']", "", "cannot read the writer`s null"),
        ("['int','string']", "['string','null','int']", "", "no branch for the writer`s null"),
        ("['int','float']", "'double'", "", "no branch"),
        ("[]", "'int'", "", "no branch"),
        ("{'type':'array','items':'int'}", "{'type':'array','items':'long'}", "", "/*: "),
        ("{'type':'map','values':'int'}", "{'type':'array','items':'int'}", "map", "map"),
        ("+", "name:'a','type':'int'", "/a: the reader`s field has no default", ""),
        ("+", "name:'a','type':['null','int']", "no default", ""),
        ("+", "name:'a','type':['null','int'],'default':null", "", ""),
        ("name:'a','type':'int'", "name:'b','type':'int','aliases':['a']", "", "/a: "),
        ("name:'a','type':'int'", "name:'b','type':'null','aliases':['a'],'default':null", "/b: ", "/a: "),
        (&named("'name':'A'"), &named("'name':'B'"), "no alias", "no alias"),
        (&named("'name':'x.A'"), &named("'name':'y.A'"), "", ""),
        (&named("'name':'x.A'"), &named("'name':'x.B','aliases':['A']"), "", "no alias"),
        (&named("'name':'x.A'"), &named("'name':'y.B','aliases':['A']"), "no alias", "no alias"),
        (&named("'name':'x.A'"), &format!("['null',{}]", named("'name':'y.B','aliases':['x.A']")), "", "y.B"),
        (&symbols("['A']"), &symbols("['B','A']"), "", "enum E lacks B"),
        (&symbols("['A'],'default':'A'"), &symbols("['B','A']"), "", ""),
        (&fixed(4), &fixed(8), "8 bytes and the writer`s 4", "4 bytes"),
        (list, &list.replace("int", "long"), "", "/v: "),
    ]);
}

#[test]
fn referenced_types_are_compared_by_their_contents() {
    let with = |zip: &str| {
        let address = format!("{{'type':'record','name':'x.Address','fields':[{{'name':'zip','type':'{zip}'}}]}}");
        let person = "{'type':'record','name':'x.Person','fields':[{'name':'home','type':'Address'}]}";
        parse(Avro, "['null','x.Person']", &[("x.Address", &address), ("x.Person", person)]).unwrap()
    };
    assert_eq!(violations(&with("long"), &with("int")), "");
    assert!(violations(&with("int"), &with("long")).starts_with("/home/zip: "));
    assert_eq!(decoded(&with("int"), b"\x02\x54"), "{'home':{'zip':42}}");
    assert!(parse(Avro, "'int'", &[("x", "{")]).unwrap_err().to_string().starts_with("in the reference x: "));
}

#[test]
fn values_are_exact_and_readable() {
    let boss = "{'id':2,'tags':{},'kind':'A','sum':'0.01','at':'1970-01-01T00:00:00Z','boss':null}";
    let user = "{'id':1,'tags':{'k':[1.5]},'kind':'B','sum':'-1.50','at':'1970-01-01T00:00:00.001Z','boss':";
    assert_eq!(decoded(&valid(Avro, USER), USER_RECORD), format!("{user}{boss}}}"));
    let wide = [&[32][..], &i128::MIN.to_be_bytes()].concat();
    for (kind, payload, expected) in [
        ("'long'", zigzag(i64::MIN), "-9223372036854775808"),
        ("'int'", zigzag(1 << 31), "an int is 2147483648"),
        ("'int'", vec![0, 0], "1 bytes follow the value"),
        ("'double'", f64::NAN.to_le_bytes().to_vec(), "'NaN'"),
        ("'bytes'", b"abc".to_vec(), "'YWJj'"),
        ("'string'", b"\x02\xff".to_vec(), "not UTF-8"),
        ("'array','items':'int'", vec![3, 4, 2, 4, 2, 6, 0], "[1,2,3]"),
        ("'int','logicalType':'date'", zigzag(-1), "'1969-12-31'"),
        ("'int','logicalType':'time-millis'", zigzag(3_723_004), "'01:02:03.004'"),
        ("'long','logicalType':'timestamp-micros'", zigzag(-1), "'1969-12-31T23:59:59.999999Z'"),
        ("'long','logicalType':'timestamp-millis'", zigzag(i64::MAX), "'+292278994-08-17T07:12:55.807Z'"),
        ("'long','logicalType':'timestamp-millis'", zigzag(253_402_300_799_999), "'9999-12-31T23:59:59.999Z'"),
        ("'int','logicalType':'date'", zigzag(i32::MIN.into()), "'-5877641-06-23'"),
        ("'int','logicalType':'date'", zigzag(11_016), "'2000-02-29'"),
        ("'bytes','logicalType':'decimal','precision':9", vec![1; 1025], "1024 bytes in a decimal is exceeded"),
        ("'long','logicalType':'local-timestamp-nanos'", zigzag(1), "'1970-01-01T00:00:00.000000001'"),
        ("'fixed','name':'U','size':16,'logicalType':'uuid'", vec![1; 16], "'01010101-0101-0101-0101-010101010101'"),
        ("'fixed','name':'D','size':12,'logicalType':'duration'", [1, 0, 0, 0].repeat(3), "'milliseconds':1}"),
        (
            "'array','items':{'type':'bytes','logicalType':'decimal','precision':39,'scale':9}",
            [&[2][..], &wide, &[0]].concat(),
            "['-170141183460469231731687303715.884105728']",
        ),
    ] {
        let found = decoded(&valid(Avro, &format!("{{'type':{kind}}}")), &payload);
        assert!(found.ends_with(expected), "{kind}: {found}");
    }
}

#[test]
fn a_branch_is_named_if_its_value_does_not_tell_it() {
    let event = |name: &str| format!("{{'type':'record','name':'a.{name}','fields':[{{'name':'n','type':'int'}}]}}");
    let events = format!("['null',{},{}]", event("Opened"), event("Closed"));
    for (union, payload, expected) in [
        (&*events, &b"\0"[..], "null"),
        (&events, b"\x02\x02", "{'a.Opened':{'n':1}}"),
        (&events, b"\x04\x02", "{'a.Closed':{'n':1}}"),
        ("['string','bytes']", b"\x02\x02a", "{'bytes':'YQ=='}"),
        ("['null','string','long']", b"\x04\x02", "1"),
    ] {
        assert_eq!(decoded(&valid(Avro, union), payload), expected);
    }
}

#[test]
fn the_resolved_form_is_the_same_wherever_its_types_are_defined() {
    let unit = "{'type':'enum','name':'y.Unit','symbols':['EUR']}";
    let money = |unit: &str| format!("{{'type':'record','name':'x.Money','fields':[{{'name':'u','type':{unit}}}]}}");
    let bill = |money: &str| {
        format!(
            "{{'type':'record','name':'x.Bill','fields':[{{'name':'a','type':['null',{money}]}},{{'name':'b','type':'Money'}},{{'name':'c','type':'y.Unit'}}]}}"
        )
    };
    let referring = parse(Avro, &bill("'Money'"), &[("y.Unit", unit), ("x.Money", &money("'y.Unit'"))]).unwrap();
    let inlined = valid(Avro, &bill(&money(unit)));
    assert_eq!(referring.identity().resolved, inlined.identity().resolved);
    assert_eq!(valid(Avro, &referring.inlined().unwrap()).canonical(), inlined.canonical());
    for (from, to) in [("['EUR']", "['USD']"), ("'name':'u'", "'name':'u','doc':'d'"), ("'name':'b'", "'name':'B'")] {
        assert_ne!(
            valid(Avro, &bill(&money(unit)).replace(from, to)).identity().resolved,
            inlined.identity().resolved,
            "{to}"
        );
    }
    let array = |more: &str| valid(Avro, &format!("{{'type':'array','items':'int'{more}}}")).identity();
    let [plain, named, typed] = ["", ",'name':'dropped by Java'", ",'java-class':'Set'"].map(array);
    assert!(plain.resolved == named.normal && plain.resolved != named.resolved && plain.normal != typed.normal);
}

#[test]
fn comments_are_accepted_and_not_stored() {
    let schema = valid(Avro, "/* Owned by billing. */ {'type':'int', // why\n'doc':'http://a/*b\\\\'}");
    assert_eq!(schema.text(), quoted(" {'type':'int', \n'doc':'http://a/*b\\\\'}"));
}
