//! Tests with a store that fails, and with manifests that are out of date (rules B7, B9, B10 and B16).

use super::scene::{Scene, batch};
use crate::{Failure, Response, StoreError};

const OBJECT: &str = "f/0/data/0000000001-0000000001";
const MANIFEST: &str = "f/0/manifests/0000000001-0000000002";

fn flip(scene: &mut Scene, path: &str, position: usize) {
    let mut bytes = scene.store.objects[path].to_vec();
    bytes[position] ^= 1;
    scene.store.objects.insert(path.to_owned(), bytes.into());
}

#[test]
fn the_pauses_grow_while_the_store_is_down() {
    let mut scene = Scene::new(1 << 20, 8);
    scene.injected = vec![Err(StoreError { failure: Failure::Unavailable, cause: "no route".to_owned() }); 4].into();
    for (calls, pause) in (1..).zip([100, 200, 400, 800]) {
        for step in [pause - 1, 1] {
            assert_eq!(scene.failure(0), "cannot read f/0/manifests/: no route");
            assert_eq!(scene.calls.len(), calls);
            scene.pass(step);
        }
    }
    assert!(scene.read(0, 1).is_ok());
}

#[test]
fn a_corrupt_block_is_fetched_once_more_and_spares_its_neighbours() {
    let mut scene = Scene::new(1 << 20, 8);
    scene.read(0, 1).unwrap();
    scene.injected.push_back(Ok(Response::Bytes(batch(2, 1))));
    assert!(scene.read(2, 1).is_ok());
    assert_eq!(scene.reader.stats().failures, 0);
    // No batch's checksum covers this bit of a base offset.
    flip(&mut scene, OBJECT, 5 * batch(0, 1).len() + 7);
    scene.calls.clear();
    assert!(scene.failure(4).contains(&format!("{OBJECT}: the block at offset 4 is corrupt")));
    assert_eq!((scene.calls.len(), scene.reader.stats().corrupt_blocks), (2, 1));
    assert!(scene.read(6, 1).is_ok());
}

#[test]
fn corrupt_indexes_and_an_empty_folder_are_named() {
    for (path, position, cause) in [(OBJECT, 8 * batch(0, 1).len() + 9, "the footer"), (MANIFEST, 9, "the manifest")] {
        let mut scene = Scene::new(1 << 20, 8);
        flip(&mut scene, path, position);
        assert!(scene.failure(0).contains(&format!("{path}: {cause} is unreadable")));
    }
    let mut scene = Scene::new(1 << 20, 8);
    scene.store.objects.remove(MANIFEST);
    assert!(scene.failure(0).contains("no manifest"));
}

#[test]
fn a_replaced_object_is_found_by_a_new_listing() {
    let mut scene = Scene::new(1 << 20, 8);
    scene.read(0, 1).unwrap();
    scene.manifest.entries.clear();
    scene.append((0..8).map(|offset| batch(offset, 1)));
    scene.store.objects.remove(OBJECT);
    assert_eq!(scene.read(4, 1).unwrap().0.bytes, batch(4, 1));
    assert_eq!(scene.reader.stats().failures, 0);
}

#[test]
fn a_lost_object_is_reported() {
    let mut scene = Scene::new(1 << 20, 16);
    scene.store.objects.remove(OBJECT);
    scene.now = scene.read(0, 1).unwrap_err().retry;
    assert!(scene.failure(0).ends_with(&format!("{OBJECT} does not exist")));
    assert!(scene.read(8, 1).is_ok());
}

#[test]
fn a_manifest_that_ends_too_early_is_read_again() {
    let mut scene = Scene::new(1 << 20, 8);
    scene.read(0, 1).unwrap();
    scene.append((8..16).map(|offset| batch(offset, 1)));
    assert!(scene.read(8, 1).is_ok());
    scene.offsets.end = 24;
    assert!(scene.failure(16).ends_with("no records at offset 16"));
    scene.append((16..24).map(|offset| batch(offset, 1)));
    scene.pass(1_000);
    assert!(scene.read(16, 1).is_ok());
}

#[test]
fn records_of_a_lost_history_are_never_served() {
    let mut scene = Scene::new(1 << 20, 8);
    scene.read(6, 1).unwrap();
    scene.second_epoch = 5;
    scene.read(6, 1).unwrap_err();
    assert!(scene.failure(6).contains("another epoch"));
    scene.recover(5, 8);
    scene.pass(2_000);
    scene.read(6, 1).unwrap_err();
    assert_eq!(scene.read(6, 1).unwrap().0.bytes, batch(6, 2));
}
