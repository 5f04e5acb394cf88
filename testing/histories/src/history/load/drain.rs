//! The final reads: new consumers read every partition from its beginning to the highest offset in the history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{Consumer, OffsetReset};
use millrace_driver::error::BenchError;
use tokio::time::Instant;

use super::super::event::{Key, Op, Phase};
use super::shared::{Load, key, places};

/// Time that a poll waits for records.
const POLL: Duration = Duration::from_millis(500);
/// Time without a record after which a consumer gives up.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Reads everything once. Returns whether the consumer has reached the end of every partition.
///
/// # Errors
/// The client library refuses the settings.
async fn drain(process: u32, load: &Load) -> Result<bool, BenchError> {
    let recorder = &load.recorder;
    let consumer = Consumer::connect_lazy(load.consumer(OffsetReset::Earliest))?;
    let partitions = load.partitions();
    consumer.assign(&partitions)?;
    let keys: Vec<Key> = partitions.iter().map(|it| key(&it.topic, it.partition)).collect();
    recorder.record(process, Phase::Ok, Op::Assign { keys, from_start: true });
    let highest = recorder.highest();
    let mut reached: BTreeMap<Key, i64> = BTreeMap::new();
    let lacks = |reached: &BTreeMap<Key, i64>| highest.iter().any(|(key, end)| reached.get(key) < Some(end));
    let mut last_record = Instant::now();
    while lacks(&reached) {
        match consumer.poll(POLL).await {
            Ok(records) => {
                let polls = places(&records);
                for (key, records) in &polls {
                    reached.extend(records.last().map(|(offset, _)| (key.clone(), *offset)));
                    last_record = Instant::now();
                }
                recorder.record(process, Phase::Ok, Op::Poll { polls });
            }
            Err(error) => recorder.record_error(process, Phase::Fail, Op::Poll { polls: BTreeMap::new() }, &error),
        }
        if last_record.elapsed() > TIMEOUT {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reads the whole topic once for each process number in `processes`, with a new consumer each time.
///
/// Returns whether all consumers reached the end of every partition, and records that result in the history.
///
/// # Errors
/// The same errors as [`drain`].
pub(crate) async fn drain_all(processes: impl IntoIterator<Item = u32>, load: &Arc<Load>) -> Result<bool, BenchError> {
    let mut is_done = true;
    for process in processes {
        is_done &= drain(process, load).await?;
    }
    let phase = if is_done { Phase::Ok } else { Phase::Info };
    load.recorder.record(super::shared::INJECTOR, phase, Op::Drain);
    Ok(is_done)
}
