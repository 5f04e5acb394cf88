//! The division of the disk, and its outlook.

use millrace_types::acl::{Operation, Permission, ResourceType};

use super::*;
use crate::testing::admin::Admin;

const MIB: u64 = 1 << 20;

/// A broker with the topics `a` and `b`. Each of `writers` is a user and its topic.
fn broker(writers: &[(&str, &str)]) -> Admin {
    let mut admin = Admin::new(if writers.is_empty() { &[] } else { &[("authorizer.class.name", "standard")] });
    admin.world.topic("a", 1, &[]);
    admin.world.topic("b", 1, &[]);
    for (user, topic) in writers {
        admin.world.acl(Permission::Allow, user, Operation::Write, ResourceType::Topic, topic);
    }
    admin
}

fn measure_at(admin: &Admin, second: u64, total: u64, free: u64) -> DiskOutlook {
    let shared = &admin.world.shared;
    shared.directory.space().refresh(total, free);
    shared.logs.refresh(&shared.directory, Instant::ZERO.after(Duration::from_secs(second)));
    shared.logs.outlook().unwrap()
}

/// The number of batches of 2 MiB that `topic` takes, out of 100.
fn admitted(admin: &Admin, topic: &str) -> usize {
    let image = admin.image();
    let batch = Bytes::from(vec![0; 2 << 20]);
    let write = || admin.world.shared.logs.admit(&image, image.topic(topic).unwrap(), &batch);
    std::iter::repeat_with(write).take(100).filter(Result::is_ok).count()
}

#[test]
fn only_the_refusal_of_a_lone_party_is_an_outage_and_it_comes_late() {
    let parties: [(&[_], _, _); 4] = [
        (&[], [97, 2], true),
        (&[("red", "a"), ("red", "b")], [97, 0], true),
        (&[("red", "a"), ("blue", "b")], [87, 10], false),
        (&[("red", "a"), ("red", "b"), ("blue", "not-created")], [87, 0], false),
    ];
    for (writers, expected, is_outage) in parties {
        let admin = broker(writers);
        let state = |second, free| {
            let outlook = measure_at(&admin, second, 1 << 30, free);
            (admin.world.shared.directory.space().is_used_up(), !outlook.refused.is_empty())
        };
        assert_eq!(state(0, 200 * MIB), (false, false));
        assert_eq!(["a", "b"].map(|topic| admitted(&admin, topic)), expected, "{writers:?}");
        let states = [state(1, FULL), state(4, FULL), state(5, 200 * MIB)];
        assert_eq!(states, [(is_outage, false), (is_outage, is_outage), (false, false)], "{writers:?}");
        assert!(admin.world.shared.logs.ledger.lock().logged.is_empty());
    }
}

#[test]
fn a_disk_is_nearly_full_by_its_own_size_and_by_the_part_that_the_broker_has() {
    // The MiB of the disk, of the logs, of those with a `retention.bytes`, of their growth, and of the room.
    for (figures, expected) in [
        ([1_200, 1_000, 0, 0, 101], false),
        ([1_200, 1_000, 0, 0, 99], true),
        ([64_000, 0, 0, 0, 1_000], false),
        ([64_000, 600, 0, 0, 400], true),
        ([64_000, 0, 0, 0, 50], true),
        ([1_200, 1_100, 1_100, 10, 50], false),
        ([1_200, 1_100, 1_100, 60, 50], true),
        ([1_200, 1_100, 1_000, 10, 50], true),
        ([1_200, 1_100, 1_100, 0, 10], true),
    ] {
        let [total, bytes, bounded, growth, room] = figures.map(|mib: u64| mib * MIB);
        let mut ledger = Ledger::default();
        let measured = Measurement { bytes, bounded, growth, ..Measurement::default() };
        ledger.look_ahead(&measured, room, bytes + room, total, Instant::ZERO);
        assert_eq!(ledger.outlook.is_nearly_full, expected, "{figures:?}");
    }
}

#[test]
fn a_log_that_outgrows_its_retention_is_forecast_and_ends_the_quiet() {
    let mut ledger = Ledger::default();
    let mut look = |second: u64| {
        let surplus = second * MIB;
        let bytes = 1_100 * MIB + surplus;
        let measured = Measurement { bytes, bounded: bytes, surplus, ..Measurement::default() };
        let now = Instant::ZERO.after(Duration::from_secs(second));
        ledger.look_ahead(&measured, 1_200 * MIB - bytes, 1_200 * MIB, 1_200 * MIB, now);
        (ledger.outlook.full_in, ledger.outlook.is_nearly_full)
    };
    let all: Vec<_> = (0..=40).map(&mut look).collect();
    assert_eq!(all[39..], [(None, false), (Some(Duration::from_secs(60)), true)]);
}

#[test]
fn retention_is_hurried_only_if_the_room_is_small_and_it_would_free_much() {
    for (surplus, room, expected) in [(500, 99, true), (500, 101, false), (99, 50, false)] {
        let bytes = (1_200 - room) * MIB;
        let measured = Measurement { bytes, bounded: bytes, surplus: surplus * MIB, ..Measurement::default() };
        let mut ledger = Ledger::default();
        ledger.look_ahead(&measured, room * MIB, 1_200 * MIB, 1_200 * MIB, Instant::ZERO);
        assert_eq!(ledger.outlook.awaits_retention, expected, "{surplus} MiB too many, {room} MiB of room");
    }
}

#[test]
fn the_growth_of_other_files_is_forecast() {
    let admin = broker(&[]);
    let all: Vec<_> =
        (0..=40).map(|second| measure_at(&admin, second, 1 << 30, (100 - second) * MIB).full_in).collect();
    assert_eq!(all[39..], [None, Some(Duration::from_secs(60))]);
}
