//! Tests with batches that the broker refuses because of some of their records.

use kafka_protocol::messages::produce_response::BatchIndexAndErrorMessage;

use super::*;

/// Returns a producer with one batch of `values` in flight.
fn one_batch(net: &mut Net, values: &[&str]) -> ProducerCore {
    let mut core = start(config(), net);
    for value in values {
        send(&mut core, net, 0, value);
    }
    net.run(&mut core);
    identify(&mut core, net, 7);
    net.pass(&mut core, 10 * MILLI);
    core
}

/// Responds like a topic that accepts batches of up to `limit` bytes. Returns the written values in order.
fn serve(core: &mut ProducerCore, net: &mut Net, limit: usize) -> Vec<String> {
    let mut log: Vec<String> = Vec::new();
    while let Some(sent) = net.next_of(ApiKey::Produce) {
        let bytes: usize = batches(&sent).iter().map(|(_, batch)| batch.header.total_bytes()).sum();
        if bytes > limit {
            net.answer(core, &sent, reply(&sent, ErrorCode::MessageTooLarge, -1));
        } else {
            net.answer(core, &sent, reply(&sent, ErrorCode::None, log.len() as i64));
            log.extend(values(&sent));
        }
        net.pass(core, 10 * MILLI);
    }
    log
}

#[test]
fn a_batch_that_is_too_large_is_sent_in_smaller_ones() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let texts: Vec<String> = (0..20).map(|n| format!("{n:0>50}")).collect();
    let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
    let mut core = one_batch(&mut net, &texts);
    assert_eq!(serve(&mut core, &mut net, 300), texts);
    let reported = outcomes(&mut core);
    assert_eq!(reported, [(0, Ok(Written { base_offset: 0, log_append_time: -1 }))]);
    assert_eq!((core.buffered_bytes(), core.accumulator.outstanding.len()), (0, 0));
    // Send the same records again. The producer remembers the refused size, and builds smaller batches from the start.
    for text in &texts {
        send(&mut core, &net, 0, text);
    }
    net.pass(&mut core, 10 * MILLI);
    let next = net.next_of(ApiKey::Produce).expect("sent");
    assert!(batches(&next)[0].1.header.total_bytes() <= 1000, "{:?}", batches(&next)[0].1.header);
}

#[test]
fn the_batches_behind_a_refused_one_wait_and_time_out_with_its_message() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut config = config();
    config.linger = Duration::ZERO;
    config.batch_size = 1;
    config.client.request_timeout = 300 * MILLI;
    config.delivery_timeout = 400 * MILLI;
    let mut core = start(config, &mut net);
    for value in ["a", "b"] {
        send(&mut core, &net, 0, value);
    }
    net.run(&mut core);
    identify(&mut core, &mut net, 7);
    for _ in 0..50 {
        while let Some(sent) = net.next_of(ApiKey::Produce) {
            assert_eq!(values(&sent), ["a"]);
            let mut answer = reply(&sent, ErrorCode::NotEnoughReplicas, -1);
            if let ResponseKind::Produce(answer) = &mut answer {
                answer.responses[0].partition_responses[0].error_message = Some(crate::wire::text("no room"));
            }
            net.answer(&mut core, &sent, answer);
        }
        net.pass(&mut core, 10 * MILLI);
    }
    let texts: Vec<_> = outcomes(&mut core).into_iter().map(|(_, it)| it.expect_err("late").to_string()).collect();
    assert!(texts.len() == 2 && texts.iter().all(|text| text.contains("no room")), "{texts:?}");
}

#[test]
fn only_a_record_that_is_too_large_fails() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let huge = "x".repeat(900);
    let mut core = one_batch(&mut net, &["a", "b", &huge, "c"]);
    assert_eq!(serve(&mut core, &mut net, 300), ["a", "b", "c"]);
    let mut parts = Vec::new();
    while let Some(event) = core.poll_event() {
        if let ProducerEvent::Batch(id, result) = event {
            assert!(result.is_err_and(|error| error.possibly_written()), "the other records of the batch are written");
            parts = core.parts(id).to_vec();
        }
    }
    let refused: Vec<&Part> = parts.iter().filter(|part| part.result.is_err()).collect();
    assert_eq!((refused.len(), refused[0].first, refused[0].count), (1, 2, 1), "{parts:?}");
    let error = refused[0].result.clone().expect_err("refused");
    assert_eq!((error.code(), error.possibly_written()), (Some(ErrorCode::MessageTooLarge), false));
    assert!(error.to_string().contains("t-0, a record of 9"), "{error}");
    assert!(core.poll_event().is_none() && core.parts(BatchId(0)).is_empty(), "no state remains");
}

#[test]
fn only_a_record_that_the_broker_names_fails() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = one_batch(&mut net, &["a", "bad", "c"]);
    let mut written = Vec::new();
    while let Some(sent) = net.next_of(ApiKey::Produce) {
        let bad = values(&sent).iter().position(|value| value == "bad");
        let mut answer = reply(&sent, bad.map_or(ErrorCode::None, |_| ErrorCode::InvalidRecord), 5);
        if let (ResponseKind::Produce(answer), Some(at)) = (&mut answer, bad) {
            let named = BatchIndexAndErrorMessage::default().with_batch_index(at as i32);
            let named = named.with_batch_index_error_message(Some(crate::wire::text("no key")));
            answer.responses[0].partition_responses[0].record_errors = vec![named];
        } else {
            written.extend(values(&sent));
        }
        net.answer(&mut core, &sent, answer);
        net.pass(&mut core, 10 * MILLI);
    }
    assert_eq!(written, ["a", "c"]);
    let reported = outcomes(&mut core);
    assert!(matches!(&reported[..], [(0, Err(error))] if error.to_string().contains("no key")), "{reported:?}");
}
