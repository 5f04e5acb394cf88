//! Tests with records that have conditions, and with atomic batches.

use millrace_protocol::conditional::{ABSENT, Condition, TAG, Unmet};

use super::*;

fn record(value: &'static str) -> ProducerRecord {
    ProducerRecord::to("t").partition(0).value(value)
}

#[test]
fn a_failed_condition_fails_its_whole_batch_and_no_other() {
    let mut net = Net::new(&[("t", &[(1, 1), (1, 1)])]);
    let mut core = start(config(), &mut net);
    assert!(core.append_atomic(net.now, &[]).is_err());
    assert!(core.append_atomic(net.now, &[record("x"), record("y").partition(1)]).is_err());
    send(&mut core, &net, 0, "a");
    core.append_atomic(net.now, &[record("b"), record("c").expect_offset(0)]).expect("accepted");
    send(&mut core, &net, 0, "d");
    core.append(net.now, &record("e").expect_offset(2)).expect("accepted");
    net.run(&mut core);
    identify(&mut core, &mut net, 7);

    let unmet = Unmet { record: 1, condition: Condition::Offset, expected: 0, found: 2 };
    let done = ErrorCode::None;
    let gap = ErrorCode::OutOfOrderSequenceNumber;
    for (expected, demands, (epoch, sequence), code) in [
        ("a", false, (0, 0), done),
        ("bc", true, (0, 1), ErrorCode::InvalidRecord),
        ("d", false, (0, 3), gap),
        ("e", true, (0, 4), gap),
        ("d", false, (1, 0), done),
        ("e", true, (1, 1), done),
    ] {
        let sent = net.next_of(ApiKey::Produce).expect(expected);
        let RequestKind::Produce(request) = &sent.request else { panic!("{sent:?}") };
        assert_eq!(request.topic_data[0].partition_data[0].unknown_tagged_fields.contains_key(&TAG), demands);
        assert_eq!((values(&sent).concat(), stamps(&sent)), (expected.into(), vec![(7, epoch, sequence)]));
        let mut answer = reply(&sent, code, 0);
        if let (ResponseKind::Produce(answer), ErrorCode::InvalidRecord) = (&mut answer, code) {
            answer.responses[0].partition_responses[0].unknown_tagged_fields.insert(TAG, unmet.encode());
        }
        net.answer(&mut core, &sent, answer);
        net.pass(&mut core, 150 * MILLI);
    }
    let errors = outcomes(&mut core).into_iter().map(|(_, result)| result.err().map(|error| error.unmet()));
    assert_eq!(errors.collect::<Vec<_>>(), [None, Some(Some(unmet)), None, None]);
}

#[test]
fn a_refusal_after_a_lost_attempt_is_certain_only_if_that_attempt_must_fail_too() {
    for (expected, found, is_certain) in [(3, 5, true), (3, ABSENT, true), (ABSENT, 5, false), (4, ABSENT, false)] {
        let mut net = Net::new(&[("t", &[(1, 1)])]);
        let mut core = start(config(), &mut net);
        send(&mut core, &net, 0, "a");
        core.append(net.now, &record("b").key("k").expect_key_offset(expected)).expect("accepted");
        net.run(&mut core);
        identify(&mut core, &mut net, 7);
        let sent = net.next_of(ApiKey::Produce).expect("the first record");
        net.answer(&mut core, &sent, reply(&sent, ErrorCode::None, 3));
        net.pass(&mut core, 10 * MILLI);
        let lost = net.next_of(ApiKey::Produce).expect("an attempt");
        net.cut(&mut core, lost.connection);
        net.pass(&mut core, 500 * MILLI);

        let sent = net.next_of(ApiKey::Produce).expect("a retry");
        let ResponseKind::Produce(mut answer) = reply(&sent, ErrorCode::InvalidRecord, -1) else { panic!() };
        let unmet = Unmet { record: 0, condition: Condition::KeyOffset, expected, found };
        answer.responses[0].partition_responses[0].unknown_tagged_fields.insert(TAG, unmet.encode());
        net.answer(&mut core, &sent, ResponseKind::Produce(answer));
        net.run(&mut core);
        let error = outcomes(&mut core).pop().expect("ended").1.expect_err("refused");
        assert_eq!((error.unmet().is_some(), error.possibly_written()), (is_certain, !is_certain), "{error}");
    }
}
