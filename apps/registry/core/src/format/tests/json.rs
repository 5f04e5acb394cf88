//! JSON Schema: identity, refusals, references and compatibility.

use super::helpers::{check_changes, check_refusals, decoded, joined, parse, valid, violations};
use crate::format::Format::Json;

pub(super) const TREE: &str = "{'$id':'https://example.com/a/tree.json','type':'object','required':['id'],
    'properties':{'id':{'type':'integer','minimum':0,'multipleOf':2},'kind':{'enum':['a',1,null]},
      'name':{'anyOf':[{'type':'null'},{'$ref':'#/$defs/a~1b%20c'}]},'not':{'not':{'const':3}},
      'children':{'type':'array','items':{'$ref':'#'},'maxItems':9},'pair':{'items':[{'$ref':'#leaf'},true]}},
    'patternProperties':{'^x-':{'oneOf':[{'type':'string'},{'$ref':'tree.json#leaf'}]}},'additionalProperties':false,
    'dependencies':{'kind':['name']},'allOf':[{'if':{'required':['kind']},'then':{'minProperties':3}}],
    '$defs':{'a/b c':{'type':'string','pattern':'^a{2}'},'leaf':{'$anchor':'leaf','type':'number'}}}";

#[test]
fn whitespace_and_key_order_do_not_count_and_annotations_do() {
    let canonical = |text| valid(Json, text).canonical().to_owned();
    assert_eq!(canonical("{'type':'string','title':'a'}"), canonical(" {'title': 'a',\n'type': 'string'}"));
    assert_ne!(canonical("{'type':'string','title':'a'}"), canonical("{'type':'string','title':'b'}"));
}

#[test]
fn malformed_schemas_are_refused_with_the_place() {
    check_refusals(
        Json,
        &[
            ("[]", "#: expected a schema"),
            ("{'properties':{'a':{'type':'text'}}}", "#/properties/a/type: expected null, boolean"),
            ("{'properties':[]}", "expected an object of schemas"),
            ("{'required':'a'}", "expected an array of names"),
            ("{'minLength':-1}", "0 or more"),
            ("{'multipleOf':0}", "above 0"),
            ("{'oneOf':[]}", "one or more schemas"),
            ("{'enum':3}", "expected an array"),
            ("{'$defs':{'a':3}}", "#/$defs/a: "),
            ("{'$ref':'#/$defs/none'}", "neither in the schema nor referenced"),
            ("{'$ref':'other.json'}", "\"other.json\" is neither"),
            ("{'$schema':'http://json-schema.org/draft-03/schema#'}", "older than draft 4"),
            ("{'$schema':'http://json-schema.org/draft-04/schema#','exclusiveMinimum':1}", "true or false"),
            ("{'$schema':'http://json-schema.org/draft-07/schema#','exclusiveMinimum':true}", "a number"),
            ("{'$schema':'https://json-schema.org/draft/2020-12/schema','items':[{}]}", "expected a schema"),
        ],
    );
}

#[test]
fn references_resolve_by_name_or_id_and_are_compared() {
    for target in ["../b/zip.json#/$defs/zip", "https://example.com/b/zip.json#z", "zip#/$defs/zip"] {
        let with = |kind: &str| {
            let zip = format!("{{'$id':'https://example.com/b/zip.json','$defs':{{'zip':{{'$anchor':'z',{kind}}}}}}}");
            let text = format!("{{'$id':'https://example.com/a/x.json','properties':{{'zip':{{'$ref':'{target}'}}}}}}");
            parse(Json, &text, &[("zip", &zip)]).unwrap()
        };
        let integer = with("'type':'integer'");
        let number = with("'type':'number'");
        assert_eq!(violations(&number, &integer), "");
        assert_eq!(
            violations(&integer, &number),
            "zip#/$defs/zip: the reader's type excludes a number with a fraction"
        );
    }
}

#[test]
#[rustfmt::skip]
fn changes_of_types_ranges_and_enums() {
    check_changes(|text| valid(Json, &format!("{{{text}}}")), &[
        ("'type':'string'", "'title':'t'", "", "#: the reader`s type excludes null"),
        ("'type':'integer'", "'type':'number'", "", "a number with a fraction"),
        ("'type':'string'", "'type':['null','string'],'format':'email'", "", "null"),
        ("'minimum':1,'maximum':5", "'minimum':0.5,'maximum':5", "", "minimum of 1"),
        ("'exclusiveMaximum':5", "'maximum':5", "", "exclusiveMaximum of 5"),
        ("'maximum':5,'exclusiveMaximum':true", "'exclusiveMaximum':5", "", ""),
        ("'type':'integer','exclusiveMinimum':0", "'type':'integer','minimum':1", "", ""),
        ("'type':'integer','maximum':2.5", "'type':'integer','exclusiveMaximum':3", "", ""),
        ("'maximum':9007199254740992", "'maximum':9007199254740993", "", "maximum"),
        ("'multipleOf':0.3", "'multipleOf':0.1", "", "multipleOf"),
        ("'multipleOf':4", "'multipleOf':6", "multipleOf", "multipleOf"),
        ("'minLength':2,'maxLength':3", "'minLength':0", "", "minLength of 2"),
        ("'maxItems':3,'uniqueItems':true", "'maxItems':4", "", "uniqueItems"),
        ("'pattern':'a'", "", "", "pattern 'a' is new or changed"),
        ("'enum':['a',1]", "'enum':[1.0,'b','a']", "", "enum or const lacks 'b'"),
        ("'const':'ab'", "'type':'string','maxLength':2,'pattern':'^a'", "", "has an enum or const"),
        ("'enum':['ab','b']", "'pattern':'^a'", "pattern", "enum"),
        ("'enum':[1,7]", "'maximum':5", "maximum", "enum"),
        ("'enum':[true,false]", "'type':'boolean'", "", ""),
    ]);
}

#[test]
#[rustfmt::skip]
fn changes_of_content_models() {
    let ab = "'properties':{'a':{'type':'string'},'b':{'type':'null'}}";
    let a = "'properties':{'a':{'type':'string'}}";
    let closed = |text: &str| format!("{text},'additionalProperties':false");
    let partly = |text: &str| format!("{text},'additionalProperties':{{'type':['null','integer']}}");
    check_changes(|text| valid(Json, &format!("{{{text}}}")), &[
        (a, ab, "#/properties/b: the writer`s open content model allows any value", ""),
        (&closed(a), &closed(ab), "", "closed content model excludes the property 'b'"),
        (&closed(a), a, "", "excludes further properties"),
        (&closed(a), &format!("{a},'unevaluatedProperties':false"), "", ""),
        (&partly(a), &partly(ab), "#/properties/b: the reader`s type excludes an integer", ""),
        (a, "'properties':{'a':{'type':'string'},'b':{}}", "", ""),
        (&closed(a), &closed("'patternProperties':{'^a':{'type':'string'}}"), "", "excludes the pattern '^a'"),
        (&closed(a), "'patternProperties':{'(?=a)':{}}", "not decided", "closed"),
        (a, &format!("{a},'required':['a']"), "requires 'a' without a default", ""),
        ("'properties':{'a':{}}", "'properties':{'a':{'default':1}},'required':['a']", "", ""),
        ("'dependencies':{'a':['b','c']}", "'dependentRequired':{'a':['b']}", "", "requires 'c' with 'a'"),
        ("'dependencies':{'a':{'required':['b']}}", "'dependentSchemas':{'a':{}}", "", "requires 'b'"),
        ("'propertyNames':{'maxLength':3}", "'propertyNames':{'maxLength':4}", "", "maxLength"),
        ("", "'propertyNames':{'type':'string'}", "", ""),
        ("'items':{'type':'integer'}", "'items':{'type':'number'}", "", "#/items: "),
        ("'items':[{}],'additionalItems':false", "'prefixItems':[{},{'type':'null'}],'items':false", "", "item 1"),
        ("'items':[{}]", "'items':[{},{'type':'null'}]", "any value for item 1", ""),
    ]);
}

#[test]
#[rustfmt::skip]
fn changes_of_combined_and_recursive_schemas() {
    let tagged = |tags: &[&str]| {
        let branch = |tag: &&str| format!("{{'type':'object','properties':{{'t':{{'const':'{tag}'}}}}}}");
        format!("{{'oneOf':[{}]}}", tags.iter().map(branch).collect::<Vec<_>>().join(","))
    };
    let draft7 = "{'$schema':'http://json-schema.org/draft-07/schema#','definitions':{'a':{}},'$ref':'#/definitions/a'";
    check_changes(|text| valid(Json, text), &[
        ("false", "true", "", "excludes"),
        ("{'type':['string','null']}", "{'oneOf':[{'type':'null'},{'type':'string'}]}", "", ""),
        ("{'type':'string'}", "{'anyOf':[{'type':'null'},{'type':'string'}]}", "", "excludes null"),
        ("{'enum':[1,2]}", "{'oneOf':[{'const':2},{'const':1},{'const':3}]}", "", "lacks 3"),
        (&tagged(&["a", "b"]), &tagged(&["c", "b", "a"]), "", "no branch of the reader`s oneOf accepts an object"),
        ("{'anyOf':[{'minimum':1},{'maximum':5}]}", "{'oneOf':[{'minimum':1},{'maximum':5}]}", "several branches", ""),
        ("{'allOf':[{'minimum':1},{'maximum':5}]}", "{'minimum':1,'maximum':5}", "", ""),
        ("{'allOf':[{'minimum':1}]}", "{'allOf':[{'minimum':1},{'maximum':5}]}", "#/allOf/1: ", ""),
        ("{'not':{'type':'number'}}", "{'not':{'type':'integer'}}", "", "'not' may exclude"),
        ("{'not':{'maxLength':3}}", "{'not':{'maxLength':2}}", "", "'not' may exclude"),
        ("{'contains':{'type':'null'}}", "{}", "", "'contains' is new or changed, which is not decided"),
        ("{'allOf':[{}],'unevaluatedProperties':false}", "{}", "", "unevaluatedProperties is not decided"),
        (&format!("{draft7}}}"), &format!("{draft7},'type':'null'}}"), "", ""),
        (TREE, &TREE.replace("'maxItems':9", "'maxItems':10"), "", "#/properties/children: the reader`s maxItems"),
        (TREE, &TREE.replace("'type':'number'", "'type':'integer'"), "#/$defs/leaf: ", ""),
        (TREE, &TREE.replace("'minProperties':3", "'minProperties':2"), "'if' is new or changed", "'if'"),
    ]);
}

#[test]
fn a_failed_branch_withdraws_the_answers_that_rested_on_it() {
    // In the first branch of `p`, the property of `b` passes only because `n` is assumed to. Then `q` asks again.
    let with = |kind: &str| {
        let a = format!("{{'properties':{{'n':{{'$ref':'#/$defs/b','properties':{{'v':{{'type':'{kind}'}}}}}}}}}}");
        let b = "{'properties':{'a':{'$ref':'#/$defs/a'}}}";
        let first = "{'anyOf':[{'properties':{'x':{'$ref':'#/$defs/a'}}},{'type':'object','maxProperties':KIND}]}";
        let first = first.replace("KIND", &kind.len().to_string());
        let properties = format!("'p':{{'allOf':[{first}],'maxProperties':1}},'q':{{'$ref':'#/$defs/b'}}");
        valid(Json, &format!("{{'$defs':{{'a':{a},'b':{b}}},'properties':{{{properties}}}}}"))
    };
    assert!(violations(&with("integer"), &with("number")).starts_with("#/$defs/a/properties/n/properties/v: "));
}

#[test]
fn large_enums_and_unions_are_decided() {
    let listed =
        |first: &str| valid(Json, &format!("{{'enum':['{first}',{}]}}", joined(8000, ",", |n| format!("'v{n}'"))));
    assert_eq!(violations(&listed("a"), &listed("b")), "#: the reader's enum or const lacks \"b\"");
    let events = |length: usize| {
        let fields = joined(20, ",", |index| format!("'p{index}':{{'type':'string','maxLength':{length}}}"));
        let event = |tag| format!("{{'type':'object','properties':{{'tag':{{'const':{tag}}},{fields}}}}}");
        valid(Json, &format!("{{'oneOf':[{}]}}", joined(120, ",", event)))
    };
    assert_eq!(violations(&events(6), &events(5)), "");
}

#[test]
fn records_keep_their_digits() {
    let schema = valid(Json, "{}");
    assert_eq!(decoded(&schema, b" [0.10000000000000000001] "), "[0.10000000000000000001]");
    assert!(decoded(&schema, b"1,\"a\":2").contains("not JSON"));
}
