//! Tests of the cache's bound, of its queue and of read-ahead (rules B11 and B12).

use std::sync::mpsc::sync_channel;

use super::scene::{Scene, batch};

#[test]
fn a_hundred_partitions_advance_together_in_any_cache() {
    for capacity in [5_000, 20_000, 200_000, 2_000_000] {
        let (mut scene, mut positions) = (Scene::new(capacity, 16), [0; 100]);
        while !positions.contains(&16) {
            let before = positions;
            for (topic, position) in (0..).zip(&mut positions) {
                scene.topic = topic;
                *position = scene.read_cached(*position).map_or(*position, |slice| slice.next);
            }
            assert!(scene.download() || positions != before, "{capacity} bytes: stuck at {positions:?}");
        }
        assert!(positions.iter().all(|position| *position >= 4), "{capacity} bytes: {positions:?}");
    }
}

#[test]
fn a_response_holds_its_room_until_it_is_dropped() {
    let mut scene = Scene::new(8_000, 8);
    let response = scene.read(0, usize::MAX).unwrap();
    scene.consumer = 1;
    for _ in 0..14 {
        assert!(scene.read(2, 1).is_err());
        scene.pass(5_000);
        scene.reader.sweep(scene.now);
    }
    assert!(scene.failure(2).contains("slow clients"));
    drop(response);
    assert!(scene.read(2, 1).is_ok());
    scene.pass(61_000);
    scene.reader.sweep(scene.now);
    assert_eq!(scene.reader.stats().used, 0);
}

#[test]
fn a_consumer_that_holds_its_responses_starves_no_other() {
    let (mut scene, mut held) = (Scene::new(100_000, 16), Vec::new());
    for topic in (0..100).cycle().take(1_000) {
        scene.topic = topic;
        held.extend(scene.read_cached(0).ok());
        scene.download();
    }
    assert!(!held.is_empty());
    (scene.consumer, scene.topic) = (1, 100);
    (0..16).for_each(|offset| assert!(scene.read(offset, 1).is_ok(), "offset {offset}"));
}

#[test]
fn a_download_takes_its_room_first_and_keeps_it_for_ten_seconds() {
    let mut scene = Scene::new(8_000, 8);
    scene.read(0, usize::MAX).unwrap();
    assert!(scene.read_cached(2).is_err());
    scene.consumer = 1;
    assert!(scene.read_cached(4).is_err());
    let [call] = scene.reader.calls(scene.now).try_into().expect("room for one");
    assert!((call.done)(scene.now, scene.store.call(&call.request)).is_empty());
    scene.pass(9_999);
    assert!(scene.read(4, 1).is_err());
    scene.pass(1);
    assert!(scene.read(4, 1).is_ok());
}

#[test]
fn a_download_that_nobody_wants_any_more_leaves_the_queue() {
    let mut scene = Scene::new(8_000, 8);
    scene.read_cached(0).unwrap_err();
    scene.pass(10_000);
    assert_eq!((scene.download(), scene.reader.stats().queued), (false, 0));
}

#[test]
fn a_block_larger_than_the_cache_names_the_key() {
    assert!(Scene::new(4_000, 8).failure(0).ends_with("raise remote.cache.bytes"));
}

#[test]
fn requests_share_a_download_and_each_is_woken_once() {
    let (mut scene, (wake, woken)) = (Scene::new(1 << 20, 8), sync_channel(8));
    let awaited = [scene.read_cached(0).unwrap_err().awaited.unwrap()];
    for waiter in [1, 2, 1] {
        let wake = wake.clone();
        assert_eq!(scene.read_cached(0).unwrap_err().awaited, Some(awaited[0]));
        assert!(scene.reader.wait(waiter, &awaited, move || wake.send(waiter).unwrap()));
    }
    scene.download();
    assert_eq!((woken.try_iter().collect::<Vec<_>>(), scene.reader.stats().downloads), (vec![1, 2], 1));
    assert!(!scene.reader.wait(1, &awaited, || ()), "the download has ended");
}

#[test]
fn a_sequential_consumer_rarely_waits_and_nothing_is_downloaded_twice() {
    let (mut scene, mut next, mut waits) = (Scene::new(1 << 20, 2_000), 0, 0);
    while next < 2_000 {
        match scene.read_cached(next) {
            Ok(slice) => {
                assert_eq!(slice.bytes, (next..slice.next).map(|at| batch(at, 1)).collect::<Vec<_>>().concat());
                next = slice.next;
            }
            Err(_) => waits += 1,
        }
        scene.download();
        scene.pass(1);
    }
    let stats = scene.reader.stats();
    assert!(waits < 10 && stats.downloads < 600, "{waits} waits, {stats:?}");
    assert_eq!(stats.downloaded_bytes, scene.manifest.bytes());
}

#[test]
fn read_ahead_goes_on_in_the_middle_of_a_part() {
    let mut scene = Scene::new(1 << 20, 100);
    for offset in [0, 2, 4] {
        scene.read(offset, usize::MAX).unwrap();
    }
    // This gets the footer of the next object, but none of its blocks.
    while scene.download() {}
    assert_eq!(scene.read(6, 1).unwrap().0.next, 7);
    scene.download();
    assert!(scene.read_cached(8).is_ok());
}

#[test]
fn a_consumer_that_jumps_never_waits_for_its_own_read_ahead() {
    let mut scene = Scene::new(100_000, 2_000);
    for start in (0..2_000).step_by(100) {
        for offset in (start..start + 16).step_by(2) {
            assert!(scene.read(offset, usize::MAX).is_ok(), "offset {offset}");
            scene.download();
        }
    }
}

#[test]
fn a_single_read_causes_no_read_ahead() {
    let mut scene = Scene::new(1 << 20, 100);
    scene.read(40, usize::MAX).unwrap();
    assert!(!scene.download());
}
