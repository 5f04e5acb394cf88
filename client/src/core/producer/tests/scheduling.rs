//! Tests that a record costs no work for other partitions.

use super::*;

#[test]
fn records_behind_a_slow_broker_wake_the_producer_once_for_each_partition_at_most() {
    let mut net = Net::new(&[("t", &[(1, 1); 300])]);
    let config = ProducerConfig { idempotence: false, batch_size: 1_000, ..ProducerConfig::new("x:7001") };
    let mut core = ProducerCore::new(config, Random::new(1)).expect("valid");
    let record = |key: u32| ProducerRecord::to("t").key(key.to_string()).value(vec![0; 100]);
    assert_eq!(core.append(net.now, &record(0)), Ok(None));
    net.run(&mut core);
    let mut wakes = 0;
    for key in 0..30_000 {
        if core.append(net.now, &record(key)).expect("room").expect("known").wake {
            wakes += 1;
            net.run(&mut core);
            assert!(core.accumulator.dirty.is_empty());
        }
    }
    // The five requests in flight have emptied the queues that often.
    assert!(wakes <= 300 + 6 * 5, "{wakes}");
    assert_eq!(net.sent.len(), 5);
}
