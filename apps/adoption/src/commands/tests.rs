//! Tests of the flags, the end of `--wait`, and the texts about lost records.

use millrace_services::mirrors::{MirrorProgress, MirrorState};
use serde_json::{from_value, json};

use super::{promote, status};
use crate::service::{AdoptionStatus, Promoted};

fn following(state: MirrorState, seconds_left: Option<u64>) -> AdoptionStatus {
    let progress = MirrorProgress {
        state,
        seconds_left,
        copied: 1_000,
        lag: 3_000,
        copied_per_second: 40,
        ..MirrorProgress::default()
    };
    AdoptionStatus {
        link: from_value(json!({"name": "old", "addresses": ["a:1"], "pattern": ".*", "cluster_id": "c"})).unwrap(),
        progress: Some(progress),
        mirrors: 1,
        read_seconds_ago: Some(1),
        offsets_age_seconds: Some(1),
        ..AdoptionStatus::default()
    }
}

#[test]
fn a_promotion_needs_topics_or_all() {
    let parses = |line: &str| {
        millrace_cli::program(&[&crate::App]).try_get_matches_from(format!("millrace adopt {line}").split(' ')).is_ok()
    };
    for line in ["--from a:1,b:2 --plan", "--json status --wait", "promote a b --fence", "promote --all --json"] {
        assert!(parses(line), "{line}");
    }
    for line in [
        "--plan",
        "promote",
        "promote a --all",
        "promote a --fence --accept-loss",
        "promote a --plan",
        "status --waive gaps",
    ] {
        assert!(!parses(line), "{line}");
    }
}

#[test]
fn the_check_waits_only_while_a_backlog_shrinks() {
    let copying = || following(MirrorState::Copying, Some(75));
    assert!(
        !status::is_worth_a_check(&copying()) && !status::is_worth_a_check(&following(MirrorState::Following, None))
    );
    let failing = AdoptionStatus { errors: vec![String::new()], ..copying() };
    for status in [following(MirrorState::Following, Some(0)), following(MirrorState::Stopped, None), failing] {
        assert!(status::is_worth_a_check(&status), "{status:?}");
    }
}

#[test]
fn the_status_has_the_time_left_and_the_next_step() {
    let stopped = from_value(json!([{"topic": "t", "partition": 2, "state": "gone", "cause": "why"}])).unwrap();
    let status = AdoptionStatus { stopped, stopped_count: 3, ..following(MirrorState::Copying, Some(75)) };
    let text = status::text(&status).join("\n");
    assert!(text.contains("copying, 3,000 offsets to copy, 25 % done, 40 a second, 1m15s left"), "{text}");
    assert!(text.contains("  t-2, gone: why\n  and 2 more\n  > `millrace adopt recopy"), "{text}");
}

#[test]
fn a_forced_promotion_names_its_losses() {
    let promoted = json!({"partitions": [
        {"topic": "t", "partition": 0, "cut": 5, "source_end": 5, "aborted": [{"producer_id": 7, "first_offset": 3}]},
        {"topic": "t", "partition": 1, "cut": 5, "source_end": 9, "aborted": []},
    ]});
    let text = promote::text(&from_value::<Promoted>(promoted).unwrap()).join("\n");
    let losses = "arrived:\n  t-1: offsets 5 to 8\n\nAborted transactions:\n  t-0: producer 7, from offset 3\n";
    assert!(text.contains(losses), "{text}");
}
