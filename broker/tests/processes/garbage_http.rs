//! Tests HTTP requests that exceed a limit inside a library. The broker must refuse them, and go on.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;

use crate::common::Broker;

#[test]
fn a_part_of_the_head_above_64_kib_is_refused() {
    let folder = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(folder.path(), &[]);
    let long = "a".repeat(70_000);
    let heads = [
        format!("GET /api/v1/topics HTTP/1.0\r\n{long}: 1"),
        format!("GET /api/v1/topics/{long}/partitions/0 HTTP/1.0"),
        format!("GET /api/v1/topics?{long} HTTP/1.0"),
    ];
    for head in heads {
        let mut stream = TcpStream::connect(broker.admin).expect("the admin interface listens");
        let mut status = [0; 12];
        stream.write_all(format!("{head}\r\n\r\n").as_bytes()).expect("sent");
        stream.read_exact(&mut status).unwrap_or_else(|error| panic!("{head:.40}: {error}"));
        assert!(status.ends_with(b" 400"), "{head:.40}: {}", status.escape_ascii());
    }
    assert_eq!(broker.http("GET", "/api/v1/topics", "").0, 200);
}

/// The JSON library parses the text under this key as JSON again. Each layer stays below its limit of 128 levels.
#[test]
fn a_schema_that_hides_its_depth_in_strings_is_refused() {
    let folder = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(folder.path(), &["schema.registry.enable=true"]);
    let schema = (0..200).fold("1".to_owned(), |inner, _| {
        let text = format!("{}{inner}{}", "[".repeat(120), "]".repeat(120));
        let text = text.replace('\\', "\\u005c").replace('"', "\\u0022");
        format!(r#"{{"$serde_json::private::RawValue":"{text}"}}"#)
    });
    for kind in ["AVRO", "JSON"] {
        let body = json!({"schemaType": kind, "schema": schema}).to_string();
        assert_eq!(broker.http("POST", "/registry/subjects/s/versions", &body).0, 422, "{kind}");
    }
    assert_eq!(broker.http("GET", "/registry/subjects", "").0, 200);
}
