//! Hostile schemas and records: each is accepted at its limit, and refused beyond it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::helpers::{check_refusals, decoded, delimited, joined, parse, valid, violations, zigzag};
use crate::format::Format::{self, Avro, Json, Protobuf};
use crate::format::{MAX_REFERENCES, MAX_SCHEMA_BYTES};

const OPTION: &str = "import 'google/protobuf/descriptor.proto'; message R { optional R r = 1; optional string s = 2; }
    extend google.protobuf.MessageOptions { optional R o = 5000; }";

fn nested(open: &str, inside: &str, close: &str, depth: usize) -> String {
    format!("{}{inside}{}", open.repeat(depth), close.repeat(depth))
}

#[test]
fn sizes_are_checked_first() {
    let large = " ".repeat(MAX_SCHEMA_BYTES);
    for format in Format::ALL {
        check_refusals(format, &[(&format!("{large}x"), "1048576 bytes in a schema")]);
        let padded = |bytes: usize| " ".repeat(bytes) + if format == Protobuf { "syntax = 'proto3';" } else { "'int'" };
        let error = |count: usize, text: &str| {
            let names: Vec<String> = (0..count).map(|number| format!("r{number}")).collect();
            parse(format, text, &names.iter().map(|name| (name.as_str(), text)).collect::<Vec<_>>())
                .unwrap_err()
                .to_string()
        };
        assert!(error(MAX_REFERENCES + 1, &padded(0)).contains("100 references"));
        assert!(error(4, &padded(MAX_SCHEMA_BYTES - 20)).contains("with its references"));
    }
}

#[test]
fn the_deepest_json_is_parsed_and_compared() {
    for (format, open, narrow, wide) in [
        (Avro, "{'type':'array','items':", "{'type':'int'}", "{'type':'long'}"),
        (Json, "{'not':", "{'type':'null'}", "{'type':'null','title':'t'}"),
    ] {
        let [narrow, wide] = [narrow, wide].map(|inside| valid(format, &nested(open, inside, "}", 119)));
        assert_eq!(violations(&wide, &narrow), "");
        check_refusals(format, &[(&nested(open, "{}", "}", 120), "120 levels"), (&"[".repeat(100_000), "120 levels")]);
    }
    assert!(decoded(&valid(Json, "{}"), &[b'['; 1000]).contains("120 levels"));
}

#[test]
fn the_deepest_protobuf_is_parsed_behind_the_longest_chain_of_imports() {
    let option = format!("option (o){} = {};", ".r".repeat(11), nested("{ r ", "{ s: 'a' }", "}", 11));
    let deepest = format!("{OPTION} {}", nested("message M { ", &option, "}", 31));
    let texts: Vec<_> =
        (1..=MAX_REFERENCES).map(|next| (format!("{}", next - 1), format!("import '{next}';"))).collect();
    let mut chain: Vec<(&str, &str)> = texts.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    let schema = valid(Protobuf, &deepest);
    assert_eq!(violations(&schema, &schema), "");

    // A descriptor can nest an option more deeply than text.
    let with_option = |depth: usize| {
        let option = (0..depth).fold(Vec::new(), |inside, _| delimited(1, &inside));
        let message = [delimited(1, b"M"), delimited(7, &delimited(5000, &option))].concat();
        let base = STANDARD.decode(valid(Protobuf, OPTION).serialized().unwrap()).unwrap();
        STANDARD.encode([base, delimited(4, &message)].concat())
    };
    let deep_option = with_option(62);
    for last in [&deepest, &deep_option] {
        chain[MAX_REFERENCES - 1].1 = last;
        parse(Protobuf, "import '0';", &chain).unwrap();
    }
    check_refusals(Protobuf, &[(&deep_option, "nesting in an option"), (&with_option(63), "nesting in a descriptor")]);
}

#[test]
fn protobuf_that_would_multiply_memory_or_stack_is_refused() {
    let long = "é".repeat(20_000);
    valid(Protobuf, &format!("// {long}\n/* {long} */ option java_package = '{long}';"));
    let fields = |count, options: &str| joined(count, " ", |n| format!("optional E f{n} = {} {options};", n + 1));
    let option = |value: String| format!("{OPTION} message M {{ option (o){value}; }}");
    check_refusals(
        Protobuf,
        &[
            (&nested("message M { ", "", "}", 5000), "nest"),
            (&format!("message M {{ {} }}", nested("optional group G = 1 { ", "", "}", 2000)), "nest"),
            (&option(format!(" = {{ {} }}", nested("r < ", "", ">", 2000))), "nesting in an option"),
            (&option(format!("{} = {{}}", ".r".repeat(400))), "nesting in an option"),
            (&format!("extend {} {{ }}", "a . ".repeat(1000)), "bytes in a name"),
            (&format!("package {}; message M {{ }}", "a".repeat(511)), "bytes in a full name"),
            ("message M { extensions 1, 2, 3, 4, 5, 6, 7, 8, 9 [a = 1]; }", "share options"),
            (
                &format!("package {}a; message M {{ {} }}", "abcdefghijklmn.".repeat(31), fields(2000, "")),
                "definitions",
            ),
            (&format!("message M {{ {} }}", fields(2000, "[default = A]")), "definitions"),
            (&";".repeat(250_001), "tokens"),
        ],
    );
}

#[test]
fn long_chains_of_named_types_need_no_stack() {
    let avro = |leaf: &str| {
        let link = |index: usize| {
            let inner = index.checked_sub(1).map_or_else(|| leaf.to_owned(), |before| format!("T{before}"));
            let field = |name| format!("{{'name':'{name}','type':'{inner}'}}");
            format!("{{'type':'record','name':'T{index}','fields':[{},{}]}}", field("a"), field("b"))
        };
        let types = format!("[{}]", joined(2000, ",", link));
        move |root: &str| parse(Avro, root, &[("types", &types)]).unwrap()
    };
    assert!(violations(&avro("int")("'T1999'"), &avro("long")("'T1999'")).contains("int cannot read"));
    let empty = avro("null");
    assert!(decoded(&empty("'T1999'"), b"").contains("levels of nesting"));
    assert!(decoded(&empty("'T60'"), b"").contains("bytes in a decoded record"));

    for link in ["{'items':NEXT}", "NEXT", "{'anyOf':[NEXT]}", "{'not':NEXT}", "{'dependencies':{'a':NEXT}}"] {
        let json = |leaf: &str| {
            let next = |index: usize| link.replace("NEXT", &format!("{{'$ref':'#/$defs/{}'}}", index + 1));
            let links = joined(400, ",", |index| format!("'{index}':{}", next(index)));
            valid(Json, &format!("{{'$ref':'#/$defs/0','$defs':{{{links},'400':{{'type':'{leaf}'}}}}}}"))
        };
        let integer = json("integer");
        assert_eq!(violations(&integer, &integer), "");
        let found = violations(&json("number"), &integer);
        assert!(found.contains("cannot be decided: the limit of 200 levels"), "{link}: {found}");
    }
}

#[test]
fn exponential_work_ends_at_the_budget() {
    let choices = joined(40, ",", |index| format!("{{'anyOf':[{{'minimum':{index}}},{{'maximum':{index}}}]}}"));
    let writer = valid(Json, &format!("{{'type':'integer','allOf':[{choices}]}}"));
    assert_eq!(violations(&writer, &writer), "");
    assert!(violations(&valid(Json, "{'type':'number'}"), &writer).contains("steps"));

    let second = "{'type':'record','name':'B','fields':[{'name':'x','type':['A','B']}]}";
    let default = nested("{'x':", "1", "}", 60);
    let field = format!("{{'name':'x','type':['A',{second}],'default':{default}}}");
    check_refusals(Avro, &[(&format!("{{'type':'record','name':'A','fields':[{field}]}}"), "steps")]);
}

#[test]
fn hostile_records_are_refused() {
    let list = valid(Avro, "{'type':'record','name':'L','fields':[{'name':'n','type':['null','L']}]}");
    let chain = |length: usize| [vec![2; length], vec![0]].concat();
    assert!(list.decode(&chain(99)).is_ok());
    assert!(decoded(&list, &chain(100)).contains("100 levels"));
    for count in [i64::MAX, i64::MIN] {
        let payload = [zigzag(count), vec![0]].concat();
        assert!(decoded(&valid(Avro, "{'type':'array','items':'null'}"), &payload).contains("bytes in a decoded"));
        assert!(decoded(&valid(Avro, "'string'"), &payload).contains("does not match"));
    }

    let tree = valid(Protobuf, "syntax = 'proto3'; message T { map<int32, T> m = 1; repeated T r = 2; }");
    let wrap = |depth: usize| {
        let message = (0..depth).fold(Vec::new(), |inside, _| delimited(1, &delimited(2, &inside)));
        [vec![0], message].concat()
    };
    assert!(tree.decode(&wrap(100)).is_ok());
    assert!(decoded(&tree, &wrap(101)).contains("100 levels"));
    assert!(decoded(&tree, &[&[0][..], &[0x1b; 10_000]].concat()).contains("ends within"));
    assert!(decoded(&tree, b"\0\x12\xff\xff\xff\xff\xff\xff\xff\xff\x7f").contains("ends within"));
    let fields = joined(300, " ", |index| format!("int32 field{index} = {};", index + 2));
    let wide = valid(Protobuf, &format!("syntax = 'proto3'; message W {{ repeated W w = 1; {fields} }}"));
    assert!(decoded(&wide, &[vec![0], b"\x0a\0".repeat(200)].concat()).contains("bytes in a decoded"));
}

#[test]
fn json_values_are_counted_before_a_tree_is_built() {
    assert_eq!(millrace_pools::json_values(br#"{"a,[{\"":[1,"\\",2]}"#), 5);
    let half = format!("{{'type':'string','x':[{}0]}}", "{'':0},".repeat(40_000));
    for format in [Avro, Json] {
        valid(format, &half);
        assert!(parse(format, &half, &[("a", &half)]).unwrap_err().to_string().contains("150000 JSON values"));
    }
}
