//! Tests that each kind of mismatch is found.

use serde_json::json;

use super::response::mismatches;

#[test]
fn each_kind_of_mismatch_is_found() {
    let base = json!({"type": "object", "required": ["id"], "properties": {"id": {"type": "integer"}}});
    let state = json!({"oneOf": [{"type": "null"}, {"enum": ["up"]}]});
    let more = json!({"properties": {"states": {"type": ["array", "null"], "items": state}}});
    let schema = json!({"allOf": [{"$ref": "#/components/schemas/Base"}, more]});
    let declared = json!({"headers": {"ETag": {}}, "content": {"application/json": {"schema": schema}}});
    let item = json!({"get": {"responses": {"200": declared, "default": declared}}});
    let document = json!({"paths": {"/a/{name}": item}, "components": {"schemas": {"Base": base}}});
    let good =
        "HTTP/1.1 200 OK\r\netag: 7\r\ncontent-type: application/json\r\n\r\n{\"id\":5,\"states\":[\"up\",null]}";
    assert_eq!(mismatches(&document, "GET", "/%61/b?c=/", good).concat(), "");
    assert_eq!(mismatches(&document, "GET", "/b", good).concat(), "GET /b 200: the status is not declared");
    for (from, to, expected) in [
        ("200", "201", "the status"),
        ("etag", "location", "the header location"),
        ("application/json", "text/plain", "the media type"),
        ("5", "null", "body.id is no"),
        ("5", "5.5", "body.id is no"),
        ("id", "other", "body.id is missing"),
        ("states", "other", "body.other is not declared"),
        ("up", "down", "body.states[] must fit one"),
        ("}", "", "body is no"),
    ] {
        let found = mismatches(&document, "GET", "/a/b", &good.replace(from, to)).concat();
        assert!(found.contains(expected), "{from} -> {to}: {found}");
    }
}

#[test]
fn bounds_and_the_keys_of_maps_are_checked() {
    for (schema, good, bad) in [
        (json!({"minimum": 0}), json!(0), json!(-1)),
        (json!({"propertyNames": {"enum": ["a"]}}), json!({"a": 1}), json!({"b": 1})),
        (json!({"additionalProperties": false}), json!({}), json!({"a": 1})),
    ] {
        assert_eq!([good, bad].map(|it| super::schema::mismatches(&json!({}), &schema, &it, "").len()), [0, 1]);
    }
}

#[test]
#[should_panic(expected = "lacks the keyword maxLength")]
fn an_unknown_keyword_fails() {
    super::schema::mismatches(&json!({}), &json!({"oneOf": [{}, {"type": "string", "maxLength": 1}]}), &json!(1), "");
}
