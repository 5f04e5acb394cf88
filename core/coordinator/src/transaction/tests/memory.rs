//! Owners that run out of room for their ids.

use super::*;

fn takes(host: &mut Host, user: &str, id: &str) -> bool {
    host.ask(TransactionRequest::Init(init_of(user, id))) != Failed(ErrorCode::CoordinatorNotAvailable)
}

/// Takes ids of the owner of [`ID`] until one is refused.
fn flood(host: &mut Host) {
    assert!((0..1_000).any(|number| !takes(host, "red", &format!("tx-{number}"))));
}

#[test]
fn a_flood_stops_neither_known_ids_nor_other_owners() {
    let mut host = Host::with_memory(100_000);
    host.producer(init(None));
    for other in ["blue-1", "blue-2"] {
        flood(&mut host);
        assert_eq!(["tx-newer", "tx-0", other].map(|id| takes(&mut host, "red", id)), [false, true, true]);
        host.fail_over();
    }
    host.begin(V1);
}

#[test]
fn after_a_flood_an_idle_producer_continues_and_its_zombie_does_not() {
    for flow in [V1, V2] {
        let mut host = Host::with_memory(100_000);
        let zombie = host.producer(init(None));
        let commit = end(host.begin(flow), Commit, flow, 1);
        let live = host.producer(commit.clone());
        host.write_markers();
        for _ in 0..2 {
            flood(&mut host);
            host.advance(3_600_000);
            flood(&mut host);
            host.fail_over();
        }
        assert_eq!(host.ask(init(Some(zombie))), Failed(ErrorCode::ProducerFenced));
        assert_eq!(host.producer(commit), live);
        assert_eq!(host.ask(TransactionRequest::Add(partitions(live, &[0], flow, 1))), Done);
    }
}

#[test]
fn random_names_stop_no_other_user_after_any_number_of_loads() {
    let of_one_prefix: fn(u32) -> String = |number| format!("{number:08x}-1b");
    let of_many: fn(u32) -> String = |number| number.to_string().bytes().map(|digit| char::from(digit + 60)).collect();
    for name in [of_one_prefix, of_many] {
        let mut host = Host::with_memory(100_000);
        for round in 0..10 {
            assert!((0..1_000).any(|number| !takes(&mut host, "red", &name(number))));
            assert!(takes(&mut host, "blue", &name(1_000 + round)));
            host.fail_over();
        }
    }
}

#[test]
fn loads_do_not_let_a_flood_grow_without_end() {
    let mut host = Host::with_memory(20_000);
    let mut numbers = 0..1_000;
    for _ in 0..30 {
        assert!(numbers.any(|number| !takes(&mut host, "red", &format!("tx-{number}"))));
        host.fail_over();
    }
    assert!(host.config.pools.ids.used() < 20_000);
}
