//! A job that takes a new id for each checkpoint.

use super::*;

/// The shard has every third number, and room for about 100 ids.
fn small_host() -> Host {
    let mut host = Host::with_memory(100_000);
    host.config.shard_of = |id, _| Some(id.rsplit_once('-')?.1.parse::<i32>().ok()? % 3);
    reload(&mut host);
    host
}

fn reload(host: &mut Host) {
    host.commit(usize::MAX);
    host.fail_over();
    host.shard.set_folds_ids(true);
}

fn name(at: usize) -> Arc<str> {
    format!("sink-0-{}", 3 * at).into()
}

fn start(at: usize, current: Option<Producer>) -> TransactionRequest {
    TransactionRequest::Init(InitProducer { current, ..init_of("red", &name(at)) })
}

fn add(at: usize, producer: Producer, topic: &str, flow: TransactionFlow) -> TransactionRequest {
    let partitions = vec![(topic.into(), 0)];
    TransactionRequest::Add(AddPartitions { id: name(at), producer, partitions, flow, connection: None })
}

fn finish(at: usize, producer: Producer, outcome: TransactionOutcome, flow: TransactionFlow) -> TransactionRequest {
    TransactionRequest::End(EndTransaction { id: name(at), producer, outcome, flow, connection: 1 })
}

/// Takes 400 ids. The odd ones stay empty, and number 20 aborts.
fn run(host: &mut Host, flow: TransactionFlow) -> Vec<Producer> {
    let checkpoint = |at: usize| {
        let producer = host.producer(start(at, None));
        if at.is_multiple_of(2) {
            assert_eq!(host.ask(add(at, producer, "t", flow)), Done);
            host.producer(finish(at, producer, if at == 20 { Abort } else { Commit }, flow));
            host.write_markers();
        }
        host.advance(10_000);
        producer
    };
    (0..400).map(checkpoint).collect()
}

#[test]
fn folded_ids_repeat_their_commits_and_idle_ones_continue() {
    for flow in [V1, V2] {
        let mut host = small_host();
        let producers = run(&mut host, flow);
        for idle in [51, 151] {
            reload(&mut host);
            for at in (0..400).step_by(2) {
                assert_eq!(matches!(host.ask(finish(at, producers[at], Commit, flow)), Failed(_)), at == 20, "{at}");
            }
            let stranger = Producer { id: 7, epoch: 1 };
            assert_eq!(host.ask(add(idle, stranger, "t", flow)), Failed(ErrorCode::InvalidProducerIdMapping));
            assert!(matches!(host.ask(add(idle, Producer { epoch: 0, ..stranger }, "t", flow)), Failed(_)));
            assert_eq!(host.ask(add(idle, producers[idle], "t", flow)), Done);
            host.producer(finish(idle, producers[idle], Commit, flow));
            assert_eq!(host.write_markers()[0].marker.producer.id, producers[idle].id);
        }
    }
}

#[test]
fn a_job_that_starts_over_sees_its_used_ids_and_fences_their_producers() {
    let mut host = small_host();
    let zombies = run(&mut host, V1);
    assert!(run(&mut host, V1).iter().all(|producer| producer.epoch == 1));
    assert_eq!(host.producer(start(400, None)).epoch, 0);
    reload(&mut host);
    for (at, zombie) in zombies.into_iter().enumerate() {
        for request in [add(at, zombie, "t", V1), finish(at, zombie, Commit, V1), start(at, Some(zombie))] {
            assert_eq!(host.ask(request), Failed(ErrorCode::ProducerFenced));
        }
    }
}

#[test]
fn an_unproven_producer_id_is_replaced_before_it_commits_offsets() {
    for flow in [V1, V2] {
        let mut host = small_host();
        let old = run(&mut host, flow)[51];
        assert!(matches!(host.ask(add(51, old, "__consumer_offsets", flow)), Failed(_)));
        let new = host.producer(if flow == V1 { start(51, Some(old)) } else { finish(51, old, Abort, flow) });
        assert!(new.id != old.id && new.epoch == 1);
        assert_eq!(host.ask(add(51, new, "__consumer_offsets", flow)), Done);
    }
}

#[test]
fn ids_from_before_the_finalization_are_folded_after_a_load_and_expire() {
    let mut host = small_host();
    host.shard.set_folds_ids(false);
    for at in (0..400).filter(|at| *at != 9) {
        host.producer(start(at, None));
    }
    assert_eq!(host.shard.counts().ids, 399);
    reload(&mut host);
    (0..5).for_each(|_| host.advance(10));
    assert!(host.shard.counts().ids < 100);
    assert_eq!([8, 9].map(|at| host.producer(start(at, None)).epoch), [1, 0], "a fold has no unused id");
    host.advance(7 * 24 * 3_600_000);
    assert_eq!(host.config.pools.ids.used(), 0);
}

#[test]
fn an_unproven_producer_that_only_aborts_is_told_again_at_its_next_partition() {
    let mut host = small_host();
    let old = run(&mut host, V1)[51];
    assert_eq!(host.ask(add(51, old, "t", V1)), Done);
    host.producer(finish(51, old, Abort, V1));
    host.write_markers();
    assert_eq!(host.ask(add(51, old, "t", V1)), Failed(ErrorCode::UnknownProducerId));
    let new = host.producer(start(51, Some(old)));
    assert_eq!(host.ask(add(51, new, "__consumer_offsets", V1)), Done);
}
