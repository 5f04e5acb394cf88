//! The differences that `verify` names, and those that it must not name.

use kafka_protocol::messages::RequestKind;
use millrace_protocol::legacy::{legacy_message, upgrade};

use super::world::{World, remove};
use crate::job::verify::KEYS_MAX;
use crate::job::{Progress, verify};
use crate::readiness::Condition;

/// An empty text expects no difference.
#[track_caller]
fn expect(world: &World, expected: &str) {
    let outcome = world.run(verify).unwrap();
    let is_longer = world.theirs.borrow().ends("t") > world.ours.borrow().ends("t");
    assert!(
        outcome.is_ok() || is_longer || outcome.as_ref().is_err_and(|error| error.to_string().starts_with("[stray]")),
        "{outcome:?}"
    );
    let mut found = String::new();
    let mut left = 0;
    for step in &*world.steps.borrow() {
        match step {
            Progress::Difference(text) => found += text,
            Progress::Planned(offsets) => left += offsets,
            Progress::Passed(offsets) => left -= offsets,
            _ => {}
        }
    }
    assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{found:?} for {expected:?}");
    assert_eq!(left, 0);
}

#[test]
fn every_batch_counts_without_compaction() {
    for (ours, theirs, expected) in [
        ("a1 !b1 | c1+d1 e1", "a1 !b1 | c1+d1 e1 f1", ""),
        ("a1 b1 c1 d1+e1 f1", "a1 b1 c1 d1+e2 f2", "t-0: the batches differ at offset 4"),
        ("a1 ?b1", "a1 b1", "differ at offset 1"),
        ("a1 b1", "a1+b1", "differ at offset 0"),
        ("?a1 . b1", "?a1 | b1", "only the source has the batch at offset 1"),
        ("a1 a2", ". a2", "only this cluster has the batch at offset 0"),
        ("a1 b1", "a1", "the source ends at offset 1"),
    ] {
        expect(&World::new("delete", ours, theirs, None), expected);
    }
    expect(&World::new("delete", "a1 b1 c1", "a1 b2", Some(1)), "");
}

#[test]
fn last_values_count_with_compaction() {
    for (ours, theirs, expected) in [
        ("a1 . a2 b2", ". b1 a2 b2", ""),
        ("a1 b1", ". b1 a2", ""),
        ("a1 a- b1", ". . b1", ""),
        ("a1 !a2 | b1", "a1 . . b1", ""),
        ("a1 a2", "a3 a2", "differ at offset 0"),
        ("a1 . b1", ". . b1", "only this cluster has the record at offset 0"),
        ("a1 . b1", "a1 a- b1", "only this cluster has the record at offset 0"),
        ("a1 . b1", "a1 a2 b1", "only the source has the record at offset 1"),
        (". !a2 | b1", "a1 !a2 | b1", "only the source has the record at offset 0"),
        ("!a1 | ?a2 | b1", ". . . . b1", "only this cluster has the record at offset 2"),
    ] {
        expect(&World::new("compact", ours, theirs, None), expected);
    }
    expect(&World::new("compact", ". b1 a2", "a1 b1", Some(2)), "");
    expect(&World::new("compact", ". b1 . c1", "a1 b1", Some(2)), "only the source has the record at offset 0");
    let purged = World::new("compact", "a1 b1", ". b1 . c1", Some(2));
    expect(&purged, "");
    assert!(purged.has_warned("may have been deleted"));
}

#[test]
fn more_keys_than_fit_take_more_passes() {
    let keys = || ('a'..='z').take(3 * KEYS_MAX);
    let old: String = keys().flat_map(|key| [key, '1', ' ']).collect();
    for (at, lost) in keys().enumerate() {
        let new = old.replace(lost, "X");
        let world = World::new("compact", &(". ".repeat(keys().count()) + &new), &format!("{old}{new}"), None);
        expect(&world, &format!("only the source has the record at offset {at} "));
    }
}

#[test]
fn records_that_go_meanwhile_are_no_difference() {
    for policy in ["delete", "compact,delete"] {
        let mut world = World::new(policy, "a1 b1 c1 d1 e1 f1", "a1 b1 c1 d1 e1 f1", None);
        world.theirs.get_mut().meanwhile = Some(|kafka, request| {
            if matches!(request, RequestKind::Fetch(fetch) if fetch.topics[0].partitions[0].fetch_offset > 0) {
                kafka.log("t", 0).start = 5;
            }
        });
        expect(&world, "");
    }
    let mut world = World::new("compact", "a1 b1 c1 a- d1", "a1 b1 c1 a- d1", None);
    world.theirs.get_mut().meanwhile = Some(|kafka, request| {
        if matches!(request, RequestKind::Fetch(fetch) if fetch.topics[0].partitions[0].fetch_offset > 0) {
            [0, 3].into_iter().for_each(|last| remove(kafka, last));
        }
    });
    expect(&world, "");
}

#[test]
fn records_that_were_not_compared_fail_the_job_unless_they_are_waived() {
    for (cut, condition, case) in
        [(None, Condition::Behind, "t-0 is at offset 1 of 3"), (Some(1), Condition::Stray, "offsets 2 to 2")]
    {
        let mut world = World::new("delete", "a1", "a1 | b1", cut);
        assert!(world.run(verify).unwrap().unwrap_err().to_string().contains(case));
        world.waived.push(condition);
        assert_eq!(world.run(verify), Some(Ok(())));
        assert!(matches!(world.steps.borrow().last(), Some(Progress::Unmet(one)) if one.details.contains(case)));
    }
    assert_eq!(World::new("delete", "?a1", "?a1 |", Some(1)).run(verify), Some(Ok(())), "an abort is no stray write");
}

#[test]
fn a_converted_message_equals_its_original() {
    for (value, expected) in [(b"1", ""), (b"2", "differ at offset 0")] {
        let mut world = World::new("delete", ".", ".", None);
        let message = |value| legacy_message(0, (0, 0), -1, [Some(b"a"), Some(value)]).into();
        world.ours.get_mut().log("t", 0).batches.insert(0, upgrade(message(b"1")));
        world.theirs.get_mut().log("t", 0).batches.insert(0, message(value));
        expect(&world, expected);
    }
}
