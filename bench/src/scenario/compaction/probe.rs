//! A light produce load that shows how a compaction affects other clients.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use millrace_client::{ClientError, Delivery, Producer, ProducerConfig, ProducerRecord};
use millrace_driver::clock::{next_due, now_ns};
use millrace_driver::error::BenchError;
use millrace_driver::security::secure;
use millrace_driver::tally::Outcome;
use millrace_driver::values::Values;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Time between two records. The producer does not wait for responses, so a stall delays all records in it.
const INTERVAL: Duration = Duration::from_millis(5);

/// The most records that wait for their acknowledgement.
const DELIVERIES_MAX: usize = 100_000;

/// For each record, when it was sent and the nanoseconds until its acknowledgement.
type Samples = Vec<(u64, u64)>;

pub(super) struct Probe {
    is_over: Arc<AtomicBool>,
    task: JoinHandle<Result<Samples, ClientError>>,
}

impl Probe {
    pub(super) async fn start(bootstrap: &str, topic: &str) -> Result<Self, BenchError> {
        let mut config = ProducerConfig::new(bootstrap);
        config.linger = Duration::ZERO;
        let producer = secure(config).connect().await?;
        let record = ProducerRecord::to(topic);
        // The first record waits for metadata and a producer id.
        producer.send(record.clone()).await?.await?;
        let is_over = Arc::<AtomicBool>::default();
        Ok(Self { task: tokio::spawn(produce(producer, record, Arc::clone(&is_over))), is_over })
    }

    /// Stops the load, and records the latencies of the records that were sent in each of the named `spans`.
    /// Returns the number of acknowledged records.
    pub(super) async fn finish(
        self,
        spans: &[(&'static str, Range<u64>)],
        outcome: &mut Outcome,
    ) -> Result<u64, BenchError> {
        self.is_over.store(true, Ordering::Relaxed);
        let samples = self.task.await.map_err(|_| BenchError::Worker)??;
        for &(sent, took) in &samples {
            spans.iter().filter(|(_, span)| span.contains(&sent)).for_each(|(what, _)| outcome.latency(what, took));
        }
        Ok(1 + samples.len() as u64)
    }
}

async fn produce(producer: Producer, record: ProducerRecord, is_over: Arc<AtomicBool>) -> Result<Samples, ClientError> {
    let (deliveries, mut pending) = mpsc::channel::<(u64, Delivery)>(DELIVERIES_MAX);
    let producer = &producer;
    let sending = async move {
        let mut tick = tokio::time::interval(INTERVAL);
        let mut values = Values::new(1);
        while !is_over.load(Ordering::Relaxed) {
            let due = next_due(&mut tick).await;
            if deliveries.send((due, producer.send(record.clone().value(values.value(100))).await?)).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    let collecting = async {
        let mut samples = Samples::new();
        while let Some((sent, delivery)) = pending.recv().await {
            delivery.await?;
            samples.push((sent, now_ns() - sent));
        }
        Ok(samples)
    };
    tokio::try_join!(sending, collecting).map(|((), samples)| samples)
}
