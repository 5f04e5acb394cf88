//! Tests of the audit log: its lines, its bounds and its files.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{Instant, Now, Principal};
use serde_json::{Value, json};

use super::queue::{Entry, MAX_REFUSALS, REFUSALS_PER_HOST, WAITING, WINDOW};
use super::*;

const BROKER: BrokerId = BrokerId(7);

fn event(host: &str, decision: Decision) -> AuditEvent {
    let principal = Principal::user("alice");
    let client_id = "app".to_owned();
    let request = "Fetch".to_owned();
    AuditEvent { principal, host: host.into(), listener: "PUBLIC".into(), client_id, request, decision }
}

fn access(allowed: bool, name: impl ToString) -> Decision {
    let resource_name = name.to_string();
    Decision::Access { allowed, operation: Operation::Read, resource_type: ResourceType::Topic, resource_name }
}

fn changed(change: impl ToString) -> Decision {
    Decision::Changed { change: change.to_string() }
}

fn failed(user: impl ToString) -> Decision {
    Decision::LoginFailed { mechanism: "PLAIN", user: Some(user.to_string()), reason: "wrong password".to_owned() }
}

fn at(millis: u64) -> Now {
    Now { instant: Instant::from_micros(millis * 1_000), wall: millis.cast_signed() }
}

fn text(decision: Decision) -> String {
    line::of_entry(BROKER, &Entry { time: 1_500, event: line::shortened(event("10.0.0.1", decision)), count: 1 })
}

fn read(path: &Path) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines().map(|line| serde_json::from_str(line).unwrap_or(Value::Null)).collect()
}

fn start(path: &Path) -> Result<AuditLog, StartError> {
    let config = BrokerConfig::new([("audit.log.file", path.to_str().unwrap())]).unwrap();
    AuditLog::start(&config, BROKER, Clock::start())
}

#[test]
fn a_reader_of_records_cannot_fill_the_files_of_changes() {
    let reading = text(access(true, "t"));
    assert!(!line::is_administrative(&reading) && line::is_administrative(&reading.replace("READ", "DELETE")));
}

#[test]
fn client_text_is_escaped_and_cut() {
    let name = "a\"}\n{\"decision\":\"changed\"\\\u{1b}[2J\u{202e}\u{1f980}";
    let line = text(access(false, name));
    assert!(line.trim_end().bytes().all(|byte| (b' '..=b'~').contains(&byte)) && !line::is_administrative(&line));
    let expected = json!({
        "time": "1970-01-01T00:00:01.500Z", "broker": 7, "principal": "User:alice", "host": "10.0.0.1",
        "listener": "PUBLIC", "client_id": "app", "request": "Fetch", "decision": "denied", "operation": "READ",
        "resource_type": "TOPIC", "resource_name": name, "count": 1,
    });
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), expected);
    let long: Value = serde_json::from_str(&text(failed("€".repeat(100_000)))).unwrap();
    assert_eq!(long["user"], format!("{}...", "€".repeat(line::NAME_MAX / 3)));
}

#[test]
fn a_flood_of_refusals_displaces_neither_changes_nor_other_clients() {
    let mut queue = Queue::default();
    let kept = (0..20_000).filter(|user| queue.push(at(0), event("10.0.0.1", failed(user)))).count();
    assert_eq!(kept, REFUSALS_PER_HOST);
    assert!(queue.push(at(0), event("10.0.0.2", failed("bob"))));
    let kept = (0..20_000).filter(|host| queue.push(at(0), event(&host.to_string(), access(false, "t")))).count();
    assert_eq!(kept, MAX_REFUSALS);
    let kept = (0..=WAITING).filter(|name| queue.push(at(0), event("10.0.0.1", access(true, name)))).count();
    assert_eq!(kept, WAITING);
    assert!(queue.push(at(0), event("10.0.0.1", changed("deleted bob"))));
}

/// The model is a count for each event: an occurrence is written once, or else it is reported as dropped.
#[test]
fn every_event_of_a_random_walk_is_written_or_reported_as_dropped() {
    let seed = crate::random::seed();
    println!("seed {seed}");
    let mut rng = millrace_support::SeededRng::xorshift(seed, 0);
    let mut below = |bound| rng.below(bound);
    let mut queue = Queue::default();
    let mut now = 0;
    let mut dropped = 0;
    let mut lines = 0;
    let mut unwritten = BTreeMap::<AuditEvent, u64>::new();
    for step in (0..20_000).rev() {
        now += below(WINDOW.as_secs() / 2);
        let decision = match below(20) {
            0 => changed(below(2)),
            1..5 => access(true, below(5)),
            5..10 => access(false, below(400)),
            _ => failed(below(5)),
        };
        let event = event(&below(3).to_string(), decision);
        match queue.push(at(now), event.clone()) {
            true => *unwritten.entry(event).or_default() += 1,
            false => dropped += 1,
        }
        if below(100) == 0 || step == 0 {
            let batch = queue.take(at(now), step == 0);
            dropped -= batch.dropped;
            lines += batch.entries.len();
            for Entry { event, count, .. } in batch.entries {
                assert!(count == 1 || !matches!(event.decision, Decision::Changed { .. }));
                *unwritten.get_mut(&event).unwrap() -= count;
            }
        }
    }
    assert_eq!((dropped, unwritten.values().sum::<u64>()), (0, 0));
    assert!(lines < 5_000, "repeats have lines of their own: {lines}");
}

#[test]
fn rotations_bound_the_files_and_keep_administrative_lines() {
    let dir = tempfile::tempdir().unwrap();
    let file = AuditFile::new(&dir.path().join("audit"), 4_096).unwrap();
    file.append(&[text(changed("deleted bob"))]).unwrap();
    file.append(&(0..200).map(|user| text(failed(user))).collect::<Vec<_>>()).unwrap();
    let kept = read(&dir.path().join("audit.admin"));
    assert_eq!((kept.len(), &kept[0]["change"]), (1, &json!("deleted bob")));
    assert_eq!(read(&dir.path().join("audit")).last().unwrap()["user"], "199");
    file.append(&(0..100).map(|change| text(changed(change))).collect::<Vec<_>>()).unwrap();
    let files: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().metadata().unwrap()).collect();
    assert_eq!(files.len(), 4);
    assert!(files.iter().all(|file| file.len() <= 4_096 && file.permissions().mode() & 0o777 == 0o600));
}

#[test]
fn a_torn_line_and_a_moved_file_do_not_harm_later_lines() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit");
    let moved = dir.path().join("moved");
    fs::write(&path, r#"{"time":"19"#).unwrap();
    let file = AuditFile::new(&path, 4_096).unwrap();
    file.append(&[text(changed("first"))]).unwrap();
    fs::rename(&path, &moved).unwrap();
    file.append(&[text(changed("second"))]).unwrap();
    let changes = |path: &Path| read(path).iter().map(|line| line["change"].clone()).collect::<Vec<_>>();
    assert_eq!((changes(&moved), changes(&path)), (vec![Value::Null, json!("first")], vec![json!("second")]));
}

#[test]
fn closing_writes_the_counts_of_repeats_and_of_dropped_events() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit");
    let log = start(&path).unwrap();
    (0..50).for_each(|_| log.record(event("10.0.0.1", access(false, "t"))));
    (0..1_000).for_each(|user| log.record(event("10.0.0.1", failed(user))));
    log.close();
    let lines = read(&path);
    let sum = |decision: &str| -> u64 {
        lines.iter().filter(|line| line["decision"] == decision).filter_map(|line| line["count"].as_u64()).sum()
    };
    assert_eq!((sum("denied"), sum("login_failed") + sum("dropped")), (50, 1_000));
    assert!(sum("dropped") > 0);
}

#[test]
fn an_unusable_path_refuses_the_start_and_later_only_fails_the_write() {
    let dir = tempfile::tempdir().unwrap();
    for path in [dir.path().to_owned(), dir.path().join("missing/audit")] {
        assert!(start(&path).unwrap_err().to_string().starts_with("`audit.log.file`: cannot write"));
    }
    let path = dir.path().join("audit");
    let file = AuditFile::new(&path, 4_096).unwrap();
    fs::remove_file(&path).and_then(|()| fs::create_dir(&path)).unwrap();
    assert_eq!(file.append(&[text(changed("lost"))]).unwrap_err().0, 0);
    fs::remove_dir(&path).unwrap();
    file.append(&[text(changed("kept"))]).unwrap();
    assert_eq!(read(&path).len(), 1);
}

#[test]
fn a_flood_of_logins_is_counted_in_few_lines() {
    let mut queue = Queue::default();
    for host in 0..1_000 {
        assert!(queue.push(at(0), event(&host.to_string(), Decision::LoggedIn { mechanism: "PLAIN" })));
    }
    let counts: Vec<u64> = queue.take(at(1), true).entries.iter().map(|entry| entry.count).collect();
    assert_eq!((counts.len(), counts.iter().sum::<u64>()), (super::queue::LOGINS_PER_USER + 2, 1_000));
}
