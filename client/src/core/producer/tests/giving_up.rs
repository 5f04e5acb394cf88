//! A randomised test with a leader that responds late or never. Some batches time out, and the outcome that the
//! producer reports for each batch must agree with the leader's log.

use super::*;

/// A leader that checks sequence numbers like Kafka.
#[derive(Default)]
struct Leader {
    /// The producer epoch and sequence number that the leader expects in the next batch.
    next: Option<(i16, i32)>,
    log: Vec<String>,
}

impl Leader {
    fn append(&mut self, sent: &Sent) -> ErrorCode {
        let (_, epoch, first) = stamps(sent)[0];
        let (known, next) = self.next.unwrap_or((epoch, first));
        match epoch.cmp(&known) {
            std::cmp::Ordering::Less => return ErrorCode::InvalidProducerEpoch,
            std::cmp::Ordering::Greater if first != 0 => return ErrorCode::OutOfOrderSequenceNumber,
            std::cmp::Ordering::Equal if first < next => return ErrorCode::DuplicateSequenceNumber,
            std::cmp::Ordering::Equal if first > next => return ErrorCode::OutOfOrderSequenceNumber,
            _ => {}
        }
        let values = values(sent);
        self.next = Some((epoch, first + i32::try_from(values.len()).expect("small")));
        self.log.extend(values);
        ErrorCode::None
    }
}

#[test]
fn the_reported_outcome_of_each_batch_matches_the_log() {
    let mut given_up = 0;
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let mut net = Net::new(&[("t", &[(1, 1)])]);
        let mut config = config();
        config.linger = Duration::ZERO;
        config.batch_size = 1;
        config.client.request_timeout = 300 * MILLI;
        config.delivery_timeout = 400 * MILLI;
        let mut core = start(config, &mut net);
        send(&mut core, &net, 0, "0");
        net.run(&mut core);
        identify(&mut core, &mut net, 7);
        let mut leader = Leader::default();
        let mut reported = BTreeMap::new();
        for number in 1..80 {
            if number < 60 {
                send(&mut core, &net, 0, &number.to_string());
            }
            net.run(&mut core);
            for _ in 0..random.below(4) {
                let Some(sent) = net.next_of(ApiKey::Produce) else { break };
                let code = leader.append(&sent);
                match random.below(10) {
                    0 => net.cut(&mut core, sent.connection),
                    _ => net.answer(&mut core, &sent, reply(&sent, code, 5)),
                }
                net.run(&mut core);
            }
            net.pass(&mut core, MILLI * u32::try_from(random.below(120)).expect("small"));
            reported.extend(outcomes(&mut core));
            if let Some(sent) = net.next_of(ApiKey::InitProducerId) {
                panic!("the producer id is lost: {sent:?}, seed {seed}");
            }
        }
        net.pass(&mut core, Duration::from_secs(2));
        reported.extend(outcomes(&mut core));
        assert_eq!((reported.len(), core.buffered_bytes()), (60, 0), "seed {seed}");
        for (id, result) in &reported {
            let copies = leader.log.iter().filter(|value| **value == id.to_string()).count();
            let may = match result {
                Ok(_) => 1..=1,
                Err(error) if error.possibly_written() => 0..=1,
                Err(_) => 0..=0,
            };
            given_up += usize::from(result.is_err());
            assert!(may.contains(&copies), "batch {id} is in the log {copies} times: {result:?}, seed {seed}");
        }
        let numbers: Vec<u64> = leader.log.iter().map(|value| value.parse().expect("a number")).collect();
        assert!(numbers.is_sorted(), "{numbers:?}, seed {seed}");
    }
    assert!(given_up > 100, "{given_up}");
}
