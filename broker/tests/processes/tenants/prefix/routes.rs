//! Tries each route as each kind of user, and compares the outcomes with `routes.txt`.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};

use serde_json::json;

use super::super::rig::{PASSWORD, Teams};
use super::{REGISTRY, acl};

const USERS: [&str; 7] = ["", "nobody", "red", "reader", "monitor", "blue", "admin"];

/// Creates the users and blue's resources, and returns the GUID of its schema.
fn prepare(teams: &Teams) -> String {
    for name in ["nobody", "reader", "monitor"] {
        teams.must("admin", "POST", "users", &json!({"name": name, "password": PASSWORD}).to_string());
    }
    acl(teams, "reader", "ALLOW", "READ", "TOPIC", "blue.");
    acl(teams, "reader", "ALLOW", "DESCRIBE", "GROUP", "blue.");
    acl(teams, "monitor", "ALLOW", "DESCRIBE", "CLUSTER", "kafka-cluster");
    let quota = json!({"entity": {"user": "blue", "client-id": "blue.own"}, "quotas": {"producer_byte_rate": 1e9}});
    teams.must("admin", "PATCH", "quotas", &quota.to_string());
    teams.topic("blue", "blue.own", 1, &[]);
    teams.must("blue", "PUT", "queues/blue.own", "{}");
    teams.must("blue", "POST", "/registry/subjects/blue.own-value/versions", r#"{"schema": "\"int\""}"#);
    let mut stream = std::net::TcpStream::connect(teams.broker.admin).expect("the interface listens");
    let request = format!(
        "GET /registry/schemas/ids/1 HTTP/1.0\r\nHost: {}\r\n{}Confluent-Accept-Unknown-Properties: true\r\n\r\n",
        teams.broker.admin,
        Teams::authorization("blue")
    );
    std::io::Write::write_all(&mut stream, request.as_bytes()).expect("sent");
    let response = std::io::read_to_string(stream).expect("a response");
    response.split('"').skip_while(|part| *part != "guid").nth(2).expect("a GUID").to_owned()
}

fn path_of(template: &str, guid: &str) -> String {
    let values = [
        ("brokers/{id}", "brokers/9"),
        ("ids/{id}", "ids/1"),
        ("{guid}", guid),
        ("{subject}", "blue.own-value"),
        ("{version}", "1"),
        ("{number}", "9"),
        ("{partition}", "0"),
        ("{folder}/{file}", "shared/api.js"),
        ("{key}", "k"),
        ("{name}", "blue.own"),
        ("{id}", "blue.own"),
    ];
    values.iter().fold(template.to_owned(), |path, (name, value)| path.replace(name, value))
}

/// Returns the status and the response. A stream of events has no end, so only its head is read.
fn ask(teams: &Teams, user: &str, method: &str, path: &str, body: &str) -> (u16, String) {
    let lines = BufReader::new(teams.send(user, method, path, body)).split(b'\n').map_while(Result::ok);
    let lines = lines.map(|line| String::from_utf8_lossy(&line).into_owned());
    let text: String = lines.take_while(|line| !line.starts_with("content-type: text/event-stream")).collect();
    (text.split(' ').nth(1).map_or(0, |status| status.parse().expect("a status")), text)
}

#[test]
fn each_route_admits_exactly_its_users() {
    let teams = Teams::start(&[REGISTRY]);
    let guid = prepare(&teams);
    let (_, table) = teams.cli("admin", "docs routes");
    let mut untried: BTreeSet<_> = table.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();
    let mut differences = Vec::new();
    for row in include_str!("routes.txt").lines().filter(|row| !row.starts_with('#')) {
        let mut words = row.splitn(4, ' ');
        let [marks, method, template, body] = std::array::from_fn(|_| words.next().unwrap_or_default());
        let route = format!("{method} {}", template.split('?').next().unwrap_or_default());
        if !untried.remove(route.as_str()) || marks.len() != USERS.len() {
            differences.push(format!("{route}: the route is unknown or repeated, or lacks a mark"));
        }
        let body = if body.is_empty() && method.starts_with('P') { "0" } else { body };
        for (user, mark) in USERS.into_iter().zip(marks.chars()) {
            let (status, text) = ask(&teams, user, method, &path_of(template, &guid), body);
            let has_passed = !matches!(status, 0 | 401 | 403 | 429);
            let is_right = match mark {
                '-' => status == if user.is_empty() { 401 } else { 403 },
                '?' => status == 404,
                'o' => has_passed && !text.contains("blue.own"),
                _ => has_passed && !(marks.contains('?') && status == 404),
            };
            if !is_right {
                let body = text.split_once("\r\r").unwrap_or_default().1;
                differences.push(format!("{route} as '{user}': expected {mark}, got {status} {body:.200}"));
            }
        }
    }
    differences.extend(untried.iter().map(|route| format!("{route}: routes.txt lacks it")));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
