//! Tests with a store that fails, and with manifests that are out of date (rules B7, B9, B10 and B16).

use super::fixture::{Fixture, batch};
use crate::{Failure, Response, StoreError};

const OBJECT: &str = "f/0/data/0000000001-0000000001";
const MANIFEST: &str = "f/0/manifests/0000000001-0000000002";

fn flip(fixture: &mut Fixture, path: &str, position: usize) {
    let mut bytes = fixture.store.objects[path].to_vec();
    bytes[position] ^= 1;
    fixture.store.objects.insert(path.to_owned(), bytes.into());
}

#[test]
fn the_pauses_grow_while_the_store_is_down() {
    let mut fixture = Fixture::new(1 << 20, 8);
    fixture.injected = vec![Err(StoreError { failure: Failure::Unavailable, cause: "no route".to_owned() }); 4].into();
    for (calls, pause) in (1..).zip([100, 200, 400, 800]) {
        for step in [pause - 1, 1] {
            assert_eq!(fixture.failure(0), "cannot read f/0/manifests/: no route");
            assert_eq!(fixture.calls.len(), calls);
            fixture.pass(step);
        }
    }
    assert!(fixture.read(0, 1).is_ok());
}

#[test]
fn a_corrupt_block_is_fetched_once_more_and_spares_its_neighbours() {
    let mut fixture = Fixture::new(1 << 20, 8);
    fixture.read(0, 1).unwrap();
    fixture.injected.push_back(Ok(Response::Bytes(batch(2, 1))));
    assert!(fixture.read(2, 1).is_ok());
    assert_eq!(fixture.reader.stats().failures, 0);
    // No batch's checksum covers this bit of a base offset.
    flip(&mut fixture, OBJECT, 5 * batch(0, 1).len() + 7);
    fixture.calls.clear();
    assert!(fixture.failure(4).contains(&format!("{OBJECT}: the block at offset 4 is corrupt")));
    assert_eq!((fixture.calls.len(), fixture.reader.stats().corrupt_blocks), (2, 1));
    assert!(fixture.read(6, 1).is_ok());
}

#[test]
fn corrupt_indexes_and_an_empty_folder_are_named() {
    for (path, position, cause) in [(OBJECT, 8 * batch(0, 1).len() + 9, "the footer"), (MANIFEST, 9, "the manifest")] {
        let mut fixture = Fixture::new(1 << 20, 8);
        flip(&mut fixture, path, position);
        assert!(fixture.failure(0).contains(&format!("{path}: {cause} is unreadable")));
    }
    let mut fixture = Fixture::new(1 << 20, 8);
    fixture.store.objects.remove(MANIFEST);
    assert!(fixture.failure(0).contains("no manifest"));
}

#[test]
fn a_replaced_object_is_found_by_a_new_listing() {
    let mut fixture = Fixture::new(1 << 20, 8);
    fixture.read(0, 1).unwrap();
    fixture.manifest.entries.clear();
    fixture.append((0..8).map(|offset| batch(offset, 1)));
    fixture.store.objects.remove(OBJECT);
    assert_eq!(fixture.read(4, 1).unwrap().0.bytes, batch(4, 1));
    assert_eq!(fixture.reader.stats().failures, 0);
}

#[test]
fn a_lost_object_is_reported() {
    let mut fixture = Fixture::new(1 << 20, 16);
    fixture.store.objects.remove(OBJECT);
    fixture.now = fixture.read(0, 1).unwrap_err().retry;
    assert!(fixture.failure(0).ends_with(&format!("{OBJECT} does not exist")));
    assert!(fixture.read(8, 1).is_ok());
}

#[test]
fn a_manifest_that_ends_too_early_is_read_again() {
    let mut fixture = Fixture::new(1 << 20, 8);
    fixture.read(0, 1).unwrap();
    fixture.append((8..16).map(|offset| batch(offset, 1)));
    assert!(fixture.read(8, 1).is_ok());
    fixture.offsets.end = 24;
    assert!(fixture.failure(16).ends_with("no records at offset 16"));
    fixture.append((16..24).map(|offset| batch(offset, 1)));
    fixture.pass(1_000);
    assert!(fixture.read(16, 1).is_ok());
}

#[test]
fn records_of_a_lost_history_are_never_served() {
    let mut fixture = Fixture::new(1 << 20, 8);
    fixture.read(6, 1).unwrap();
    fixture.second_epoch = 5;
    fixture.read(6, 1).unwrap_err();
    assert!(fixture.failure(6).contains("another epoch"));
    fixture.recover(5, 8);
    fixture.pass(2_000);
    fixture.read(6, 1).unwrap_err();
    assert_eq!(fixture.read(6, 1).unwrap().0.bytes, batch(6, 2));
}
