//! Tests of the cache's bound, of its queue and of read-ahead (rules B11 and B12).

use std::sync::mpsc::sync_channel;

use super::fixture::{Fixture, batch};

#[test]
fn a_hundred_partitions_advance_together_in_any_cache() {
    for capacity in [5_000, 20_000, 200_000, 2_000_000] {
        let mut fixture = Fixture::new(capacity, 16);
        let mut positions = [0; 100];
        while !positions.contains(&16) {
            let before = positions;
            for (topic, position) in (0..).zip(&mut positions) {
                fixture.topic = topic;
                *position = fixture.read_cached(*position).map_or(*position, |slice| slice.next);
            }
            assert!(fixture.download() || positions != before, "{capacity} bytes: stuck at {positions:?}");
        }
        assert!(positions.iter().all(|position| *position >= 4), "{capacity} bytes: {positions:?}");
    }
}

#[test]
fn a_response_holds_its_room_until_it_is_dropped() {
    let mut fixture = Fixture::new(8_000, 8);
    let response = fixture.read(0, usize::MAX).unwrap();
    fixture.consumer = 1;
    for _ in 0..14 {
        assert!(fixture.read(2, 1).is_err());
        fixture.pass(5_000);
        fixture.reader.sweep(fixture.now);
    }
    assert!(fixture.failure(2).contains("slow clients"));
    drop(response);
    assert!(fixture.read(2, 1).is_ok());
    fixture.pass(61_000);
    fixture.reader.sweep(fixture.now);
    assert_eq!(fixture.reader.stats().used, 0);
}

#[test]
fn a_consumer_that_holds_its_responses_starves_no_other() {
    let mut fixture = Fixture::new(100_000, 16);
    let mut held = Vec::new();
    for topic in (0..100).cycle().take(1_000) {
        fixture.topic = topic;
        held.extend(fixture.read_cached(0).ok());
        fixture.download();
    }
    assert!(!held.is_empty());
    fixture.consumer = 1;
    fixture.topic = 100;
    (0..16).for_each(|offset| assert!(fixture.read(offset, 1).is_ok(), "offset {offset}"));
}

#[test]
fn an_owner_with_many_such_consumers_starves_no_other() {
    let mut fixture = Fixture::new(100_000, 16);
    let mut held = Vec::new();
    for consumer in 0..100 {
        fixture.consumer = consumer;
        fixture.topic = consumer.into();
        held.extend(fixture.read(0, usize::MAX).ok());
    }
    assert!((10..20).contains(&held.len()), "{}", held.len());
    fixture.consumer = 1_000;
    fixture.topic = 100;
    (0..16).for_each(|offset| assert!(fixture.read(offset, 1).is_ok(), "offset {offset}"));
}

#[test]
fn a_download_takes_its_room_first_and_keeps_it_for_ten_seconds() {
    let mut fixture = Fixture::new(8_000, 8);
    fixture.read(0, usize::MAX).unwrap();
    assert!(fixture.read_cached(2).is_err());
    fixture.consumer = 1;
    assert!(fixture.read_cached(4).is_err());
    let [call] = fixture.reader.calls(fixture.now).try_into().expect("room for one");
    assert!((call.done)(fixture.now, fixture.store.call(&call.request)).is_empty());
    fixture.pass(9_999);
    assert!(fixture.read(4, 1).is_err());
    fixture.pass(1);
    assert!(fixture.read(4, 1).is_ok());
}

#[test]
fn a_download_that_nobody_wants_any_more_leaves_the_queue() {
    let mut fixture = Fixture::new(8_000, 8);
    fixture.read_cached(0).unwrap_err();
    fixture.pass(10_000);
    assert_eq!((fixture.download(), fixture.reader.stats().queued), (false, 0));
}

#[test]
fn a_block_larger_than_the_cache_names_the_key() {
    assert!(Fixture::new(4_000, 8).failure(0).ends_with("raise remote.cache.bytes"));
}

#[test]
fn requests_share_a_download_and_each_is_woken_once() {
    let mut fixture = Fixture::new(1 << 20, 8);
    let (wake, woken) = sync_channel(8);
    let awaited = [fixture.read_cached(0).unwrap_err().awaited.unwrap()];
    for waiter in [1, 2, 1] {
        let wake = wake.clone();
        assert_eq!(fixture.read_cached(0).unwrap_err().awaited, Some(awaited[0]));
        assert!(fixture.reader.wait(waiter, &awaited, move || wake.send(waiter).unwrap()));
    }
    fixture.download();
    assert_eq!((woken.try_iter().collect::<Vec<_>>(), fixture.reader.stats().downloads), (vec![1, 2], 1));
    assert!(!fixture.reader.wait(1, &awaited, || ()), "the download has ended");
}

#[test]
fn a_sequential_consumer_rarely_waits_and_nothing_is_downloaded_twice() {
    let mut fixture = Fixture::new(1 << 20, 2_000);
    let mut next = 0;
    let mut waits = 0;
    while next < 2_000 {
        match fixture.read_cached(next) {
            Ok(slice) => {
                assert_eq!(slice.bytes, (next..slice.next).map(|at| batch(at, 1)).collect::<Vec<_>>().concat());
                next = slice.next;
            }
            Err(_) => waits += 1,
        }
        fixture.download();
        fixture.pass(1);
    }
    let stats = fixture.reader.stats();
    assert!(waits < 10 && stats.downloads < 600, "{waits} waits, {stats:?}");
    assert_eq!(stats.downloaded_bytes, fixture.manifest.bytes());
}

#[test]
fn read_ahead_goes_on_in_the_middle_of_a_part() {
    let mut fixture = Fixture::new(1 << 20, 100);
    for offset in [0, 2, 4] {
        fixture.read(offset, usize::MAX).unwrap();
    }
    // This gets the footer of the next object, but none of its blocks.
    while fixture.download() {}
    assert_eq!(fixture.read(6, 1).unwrap().0.next, 7);
    fixture.download();
    assert!(fixture.read_cached(8).is_ok());
}

#[test]
fn a_consumer_that_jumps_never_waits_for_its_own_read_ahead() {
    let mut fixture = Fixture::new(100_000, 2_000);
    for start in (0..2_000).step_by(100) {
        for offset in (start..start + 16).step_by(2) {
            assert!(fixture.read(offset, usize::MAX).is_ok(), "offset {offset}");
            fixture.download();
        }
    }
}

#[test]
fn a_single_read_causes_no_read_ahead() {
    let mut fixture = Fixture::new(1 << 20, 100);
    fixture.read(40, usize::MAX).unwrap();
    assert!(!fixture.download());
}
