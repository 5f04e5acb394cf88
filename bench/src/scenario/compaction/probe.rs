//! A light produce load that shows how a compaction affects other clients.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use millrace_client::{ClientError, Delivery, Producer, ProducerConfig, ProducerRecord};
use millrace_driver::clock::now_ns;
use millrace_driver::error::BenchError;
use millrace_driver::tally::Outcome;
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
        let producer = Producer::connect(config).await?;
        let record = ProducerRecord::to(topic).value(vec![b'x'; 100]);
        // The first record waits for metadata and a producer id.
        producer.send(record.clone()).await?.await?;
        let is_over = Arc::<AtomicBool>::default();
        Ok(Self { task: tokio::spawn(produce(producer, record, Arc::clone(&is_over))), is_over })
    }

    /// Stops the load, and records the latencies of the records that were sent in each of the named `spans`.
    pub(super) async fn finish(
        self,
        spans: &[(&'static str, Range<u64>)],
        outcome: &mut Outcome,
    ) -> Result<(), BenchError> {
        self.is_over.store(true, Ordering::Relaxed);
        for (sent, took) in self.task.await.map_err(|_| BenchError::Worker)?? {
            spans.iter().filter(|(_, span)| span.contains(&sent)).for_each(|(what, _)| outcome.latency(what, took));
        }
        Ok(())
    }
}

async fn produce(producer: Producer, record: ProducerRecord, is_over: Arc<AtomicBool>) -> Result<Samples, ClientError> {
    let (deliveries, mut pending) = mpsc::channel::<(u64, Delivery)>(DELIVERIES_MAX);
    let producer = &producer;
    let sending = async move {
        let mut tick = tokio::time::interval(INTERVAL);
        while !is_over.load(Ordering::Relaxed) {
            tick.tick().await;
            if deliveries.send((now_ns(), producer.send(record.clone()).await?)).await.is_err() {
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
