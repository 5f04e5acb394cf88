//! The ids of an adoption's source.

use std::collections::BTreeSet;

use millrace_types::{Marker, Timestamp};

use super::TransactionState::{Complete, Empty, Ongoing};
use super::*;

const THEIRS: Producer = Producer { id: 7, epoch: 4 };
const BEFORE: Producer = Producer { id: 7, epoch: 3 };

impl Promotions for Standing {
    fn standing(&self, _: u64, _: ProducerId, _: &BTreeSet<NamedPartition>) -> Standing {
        *self
    }

    fn has_copied_since(&self, _: Timestamp) -> bool {
        *self == Self::Void
    }
}

/// Lets a new coordinator find this standing.
fn stand(host: &mut Host, standing: Standing) {
    host.config.promotions = Some(Arc::new(standing));
    host.fail_over();
}

fn request(id: &str, state: TransactionState, read: u64, is_first: bool) -> TransactionRequest {
    let timeout_ms = TIMEOUT_MS.cast_signed();
    let topics = vec![("t".into(), vec![0, 1])];
    let state = DescribedTransaction { state, producer: THEIRS, timeout_ms, started: 5, topics };
    let ids = vec![ImportedId { id: id.into(), state, is_carried: true }];
    TransactionRequest::Import(
        TransactionImport::decode(&TransactionImport { read, cluster: 3, is_first, ids }.encode()).unwrap(),
    )
}

fn answer(result: IdImport) -> TransactionResponse {
    TransactionResponse::Imported(vec![result])
}

fn imported(state: TransactionState, standing: Standing) -> Host {
    let mut host = Host::new();
    assert_eq!(host.ask(request(ID, state, 10, true)), answer(IdImport::Done));
    stand(&mut host, standing);
    host
}

#[test]
fn an_open_transaction_waits_for_its_promotion_and_then_ends_in_any_way() {
    for (outcome, flow) in [(Some(Commit), V1), (Some(Commit), V2), (Some(Abort), V1), (Some(Abort), V2), (None, V1)] {
        let mut host = imported(Ongoing, Standing::Waiting);
        host.advance(3 * TIMEOUT_MS);
        for early in [end(THEIRS, Commit, flow, 1), init(None)] {
            assert_eq!(host.ask(early), Failed(ErrorCode::ConcurrentTransactions));
        }
        stand(&mut host, Standing::Carried);
        assert_eq!(host.ask(TransactionRequest::Add(partitions(THEIRS, &[2], flow, 1))), Done);
        assert_eq!(host.ask(request(ID, Complete(Abort), 11, false)), answer(IdImport::Used));
        host.advance(TIMEOUT_MS - 1);
        match outcome {
            Some(outcome) => _ = host.producer(end(THEIRS, outcome, flow, 1)),
            None => host.advance(1),
        }
        let read = |one: &MarkerToSend| (one.marker.outcome, one.marker.decided_at.unwrap() >> Marker::OFFSET_BITS);
        assert_eq!(host.write_markers().iter().map(read).collect::<Vec<_>>(), [(outcome.unwrap_or(Abort), 3); 3]);
    }
}

#[test]
fn a_request_gets_the_answer_of_the_source_unless_the_import_is_void() {
    let cases = [
        (Complete(Commit), end(THEIRS, Commit, V1, 1), TransactionResponse::Producer(THEIRS)),
        (Complete(Commit), end(BEFORE, Commit, V2, 1), TransactionResponse::Producer(THEIRS)),
        (Complete(Commit), end(BEFORE, Commit, V1, 1), Failed(ErrorCode::ProducerFenced)),
        (Complete(Commit), init(Some(BEFORE)), Failed(ErrorCode::ProducerFenced)),
        (Complete(Abort), end(THEIRS, Commit, V1, 1), Failed(ErrorCode::InvalidTxnState)),
        (Ongoing, end(BEFORE, Commit, V2, 1), Failed(ErrorCode::ProducerFenced)),
        (Empty, init(None), TransactionResponse::Producer(Producer { id: 7, epoch: 5 })),
    ];
    for (state, asked, expected) in cases {
        assert_eq!(imported(state, Standing::Carried).ask(asked), expected, "{state:?}");
        let void = imported(state, Standing::Void).ask(end(THEIRS, Commit, V1, 1));
        assert_eq!(void, Failed(ErrorCode::InvalidProducerIdMapping));
    }
}

#[test]
fn an_import_replaces_only_an_older_one_or_a_producer_that_has_left() {
    let mut host = imported(Ongoing, Standing::Waiting);
    assert_eq!(host.ask(request(ID, Complete(Commit), 11, true)), answer(IdImport::Done));
    assert_eq!(host.ask(request(ID, Ongoing, 10, true)), Failed(ErrorCode::FencedStateEpoch));
    assert_eq!(host.describe().state, Complete(Commit));
    assert_eq!(host.producer(init(None)).epoch, 0);
    assert_eq!(host.ask(request(ID, Ongoing, 12, true)), answer(IdImport::Used));
    for (is_first, expected) in [(true, IdImport::Done), (false, IdImport::Used)] {
        assert_eq!(Host::at_epoch(1).ask(request(ID, Ongoing, 10, is_first)), answer(expected));
    }
    // After a forced failback, the partitions may have any epoch of the old producer id.
    let mut host = Host::at_epoch(1);
    stand(&mut host, Standing::Void);
    assert_ne!(host.producer(init(None)).id, 7);
}

#[test]
fn idle_imports_leave_room_for_open_transactions_and_new_ids() {
    let mut host = Host::with_memory(1 << 20);
    assert!((0..2_000).any(|at| host.ask(request(&format!("tx-{at}"), Empty, 10, true)) == answer(IdImport::NoRoom)));
    assert_eq!(host.ask(request("tx-open", Ongoing, 10, true)), answer(IdImport::Done));
    host.producer(TransactionRequest::Init(init_of("red", "tx-new")));
}

#[test]
fn a_zombie_of_the_source_stays_fenced() {
    for state in [Empty, Ongoing, Complete(Commit), Complete(Abort)] {
        let mut host = imported(state, Standing::Carried);
        // In the new flow, the epoch before the last belongs to a producer that repeats its request.
        for (zombie, flow) in [(BEFORE, V1), (Producer { id: 7, epoch: 2 }, V2)] {
            let add = TransactionRequest::Add(partitions(zombie, &[2], flow, 1));
            for asked in [init(Some(zombie)), add, end(zombie, Commit, flow, 1), end(zombie, Abort, flow, 1)] {
                assert_eq!(host.ask(asked), Failed(ErrorCode::ProducerFenced), "{state:?}");
            }
        }
    }
}

#[test]
fn a_carried_transaction_takes_an_id_that_a_rehearsal_has_left_idle() {
    for (state, is_carried, is_open_here, expected) in [
        (Ongoing, true, false, IdImport::Done),
        (Ongoing, true, true, IdImport::Used),
        (Ongoing, false, false, IdImport::Used),
        (Complete(Commit), true, false, IdImport::Used),
    ] {
        let mut host = Host::new();
        let ours = if is_open_here { host.begin(V1) } else { host.producer(init(None)) };
        let TransactionRequest::Import(mut import) = request(ID, state, 10, true) else { unreachable!() };
        let one = &mut import.ids[0];
        one.is_carried = is_carried;
        one.state.producer.id = ours.id + 1;
        one.state.started = host.now.wall + 1;
        assert_eq!(host.ask(TransactionRequest::Import(import)), answer(expected));
    }
}
