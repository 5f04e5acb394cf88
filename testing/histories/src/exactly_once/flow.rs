//! Writes the input of `exactly-once` at a fixed rate, and reads its output.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_client::{ConsumerConfig, Delivery, Isolation, OffsetReset, ProducerConfig};
use millrace_client::{ProducerRecord, TopicPartition};
use millrace_driver::clock::{now_ns, since};
use millrace_driver::error::BenchError;
use millrace_driver::security::secure;
use millrace_driver::stage::Stage;
use millrace_driver::tally::Outcome;
use millrace_types::Offset;
use tokio::sync::oneshot;

use super::ledger::{self, Ledger, VALUE_BYTES};
use super::progress::Progress;

/// The most input records that wait for their acknowledgement.
const DELIVERIES_MAX: usize = 200_000;

/// Time for reading the rest of the output once its end is known.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Writes `rate` records per second during the run. A record that is not acknowledged ends the run.
pub(super) async fn feed(stage: Stage, rate: u64, progress: Arc<Progress>) -> Result<(), BenchError> {
    let producer = secure(ProducerConfig::new(&stage.bootstrap)).connect_lazy()?;
    let empty = ProducerRecord::to(stage.topic.as_str());
    let window = progress.tally.window;
    let mut deliveries = VecDeque::<Delivery>::new();
    for number in 0..(window.seconds() * rate as f64) as u64 {
        let due = window.start + (number as f64 / rate as f64 * 1e9) as u64;
        if let Some(early) = due.checked_sub(now_ns()) {
            tokio::time::sleep(Duration::from_nanos(early).max(Duration::from_millis(5))).await;
        }
        let (key, value) = ledger::input(number, due);
        progress.sent.store(number + 1, Ordering::SeqCst);
        deliveries.push_back(producer.send(empty.clone().key(key).value(value)).await?);
        if deliveries.len() > DELIVERIES_MAX
            && let Some(oldest) = deliveries.pop_front()
        {
            oldest.await?;
        }
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}

/// Reads and checks the committed records of `partitions`, up to the offsets that arrive through `ends`.
pub(super) async fn verify(
    bootstrap: String,
    partitions: Vec<TopicPartition>,
    mut ends: oneshot::Receiver<BTreeMap<TopicPartition, Offset>>,
    progress: Arc<Progress>,
) -> Result<Outcome, BenchError> {
    let mut config = ConsumerConfig::new(&bootstrap);
    config.offset_reset = OffsetReset::Earliest;
    config.isolation = Isolation::ReadCommitted;
    let consumer = secure(config).connect_lazy()?;
    consumer.assign(&partitions)?;
    let mut ledger = Ledger::default();
    let mut outcome = Outcome::default();
    let mut last = None;
    loop {
        for record in consumer.poll(Duration::from_millis(200)).await? {
            let now = now_ns();
            let sent = progress.sent.load(Ordering::SeqCst);
            match ledger.enter(record.value.as_deref().unwrap_or_default(), sent) {
                Ok(written) => outcome.latency("input to committed output", now.saturating_sub(written)),
                Err(fault) => outcome.fault(fault, 1),
            }
            progress.tally.add(now, 1, VALUE_BYTES as u64);
        }
        progress.copied.store(ledger.distinct, Ordering::SeqCst);
        last = last.or_else(|| Some((ends.try_recv().ok()?, now_ns())));
        let Some((ends, known_at)) = &last else { continue };
        let positions = consumer.positions();
        let unread = ends.iter().filter(|(partition, end)| positions.get(partition) < Some(end)).count();
        if unread == 0 || since(*known_at) > TIMEOUT {
            outcome.fault("partitions that could not be read to their end", unread as u64);
            outcome
                .fault("input records missing in the output", progress.sent.load(Ordering::SeqCst) - ledger.distinct);
            outcome.higher_is_better("records checked", ledger.distinct as f64);
            return Ok(outcome);
        }
    }
}
