//! Owners that run out of room for their ids.

use super::*;

fn takes(host: &mut Host, id: &str) -> bool {
    let init = InitProducer { id: id.into(), timeout_ms: 60_000, current: None };
    host.ask(TransactionRequest::Init(init)) != Failed(ErrorCode::CoordinatorNotAvailable)
}

fn has(host: &mut Host, id: &str) -> bool {
    host.ask(TransactionRequest::Describe(id.into())) != Failed(ErrorCode::TransactionalIdNotFound)
}

/// Takes ids of the owner of [`ID`] until one is refused.
fn flood(host: &mut Host) {
    assert!((0..1_000).any(|number| !takes(host, &format!("tx-{number}"))));
}

#[test]
fn a_flood_stops_neither_known_ids_nor_other_owners() {
    let mut host = Host::with_memory(100_000);
    host.producer(init(None));
    flood(&mut host);
    for other in ["blue-1", "blue-2"] {
        assert_eq!(["tx-newer", "tx-0", other].map(|id| takes(&mut host, id)), [false, true, true]);
        host.fail_over();
    }
    host.begin(V1);
}

#[test]
fn only_the_owners_idle_ids_expire_and_only_after_their_timeout() {
    let mut host = Host::with_memory(100_000);
    // The markers of this transaction are never written.
    host.begin(V1);
    assert!(takes(&mut host, "blue"));
    flood(&mut host);
    host.advance(59_999);
    assert!(!takes(&mut host, "tx-newer"));
    host.advance(1);
    host.shard.set_clock_doubt(1);
    assert!(!takes(&mut host, "tx-newer"));
    host.shard.set_clock_doubt(0);
    assert!(takes(&mut host, "tx-newer"));
    host.config.pools.ids.sized(1 << 20);
    host.fail_over();
    assert_eq!(["tx-0", "tx-9", ID, "blue"].map(|id| has(&mut host, id)), [false, true, true, true]);
}

#[test]
fn a_shard_makes_room_for_another_one() {
    let mut host = Host::with_memory(100_000);
    let mut other = Host::with_config(host.config.clone());
    flood(&mut host);
    assert!(!takes(&mut other, "tx-newer"));
    host.advance(60_000);
    assert!(takes(&mut other, "tx-newer"));
}

#[test]
fn a_job_with_an_id_for_each_checkpoint_outlasts_a_smaller_pool() {
    let mut host = Host::with_memory(1 << 20);
    for number in 0..1_000 {
        if number == 500 {
            host.config.pools = Host::with_memory(100_000).config.pools;
            host.fail_over();
        }
        let factor = if (500..600).contains(&number) { 2 } else { 1 };
        assert!(host.config.pools.ids.used() <= factor * host.config.pools.ids.size());
        host.advance(2_000);
        assert!(takes(&mut host, &format!("sink-{number}")));
        assert!(number < 29 || has(&mut host, &format!("sink-{}", number - 29)));
    }
}

#[test]
fn a_load_deletes_the_ids_that_it_skips_unless_they_have_a_newer_record() {
    let mut host = Host::new();
    for number in (0..170).chain([0]) {
        host.advance(2_000);
        assert!(takes(&mut host, &format!("sink-{number}")));
    }
    for bytes in [100_000, 1 << 20] {
        host.config.pools = Host::with_memory(bytes).config.pools;
        host.fail_over();
        assert_eq!(["sink-0", "sink-1", "sink-169"].map(|id| has(&mut host, id)), [true, false, true]);
    }
}

#[test]
fn an_early_expiry_keeps_a_zombie_fenced() {
    let mut host = Host::with_memory(100_000);
    let zombie = host.producer(init(None));
    host.producer(init(None));
    flood(&mut host);
    host.advance(60_000);
    assert!(!has(&mut host, ID));
    assert_eq!(host.ask(init(Some(zombie))), Failed(ErrorCode::ProducerFenced));
}
