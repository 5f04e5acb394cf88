//! Produces records at a fixed rate and consumes them. A record's latency is measured from its scheduled send time
//! until a consumer reads it.
//!
//! A record's value starts with its scheduled send time and its sequence number in the partition. The sequence numbers
//! reveal lost and duplicate records.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc;

use bytes::Bytes;
use millrace_client::record::Batches;
use millrace_driver::clock::{now_ns, sleep_precisely, sleep_until};
use millrace_driver::error::BenchError;
use millrace_driver::generator::SEND_LAG;
use millrace_driver::raw::cluster::{LOG_END, offsets};
use millrace_driver::raw::{Connection, Led, Sender};
use millrace_driver::tally::{Outcome, Since, Tally};
use millrace_types::{ErrorCode, Offset};

use super::answers::Answers;
use super::arrivals::{Account, Arrivals};
use super::writer::Writer;
use super::{BenchTopic, EndToEnd, on_threads};
use crate::raw::fetch::{Fetched, Fetcher, Limits};

/// The minimum time between two requests on a connection, in nanoseconds. If the rate needs more than one record in
/// this time, each request carries several records.
const TICK_NS: f64 = 1e6;
/// Limit for the decompressed size of a batch. This workload sends much smaller ones.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// Runs the workload.
pub(crate) fn run(end_to_end: &EndToEnd, bench_topic: &BenchTopic, tally: &Arc<Tally>) -> Result<Outcome, BenchError> {
    let account = Account::default();
    let mut fetchers = Vec::new();
    for led in &bench_topic.leaders {
        // Look up the log end offsets before producing starts, so that the consumers miss no record.
        fetchers.push(fetcher(&bench_topic.topic, led)?);
    }
    std::thread::scope(|scope| {
        let consuming = scope.spawn(|| on_threads(fetchers, |fetcher| Ok(consume(fetcher, tally, &account))));
        let connections = bench_topic.connections(end_to_end.load.connections, true);
        let rate = end_to_end.rate / connections.len() as f64;
        let produced = on_threads(connections, |led| produce(end_to_end, bench_topic, &led, rate, tally, &account));
        account.is_over.store(true, Ordering::SeqCst);
        let consumed = consuming.join().map_err(|_| BenchError::Worker)?;
        Ok(account.close(produced?, consumed?))
    })
}

/// An in-flight request: its correlation id, its scheduled send time, and its record count.
#[derive(Debug, Clone, Copy)]
struct Pending {
    correlation: i32,
    due: u64,
    records: u64,
}

/// Sends `rate` records per second over one connection, to each of its partitions in turn.
fn produce(
    end_to_end: &EndToEnd,
    bench_topic: &BenchTopic,
    led: &Led,
    rate: f64,
    tally: &Tally,
    account: &Account,
) -> Result<Outcome, BenchError> {
    let mut connection = Connection::open(&led.address)?;
    let writer = Writer::new(&end_to_end.load, bench_topic, &mut connection)?;
    let Connection { sender, receiver, .. } = connection;
    let in_flight = end_to_end.load.in_flight(true);
    let (waiting, due) = mpsc::sync_channel::<Pending>(in_flight.saturating_sub(1));
    std::thread::scope(|scope| {
        let reading = scope.spawn(move || {
            let mut answers = Answers::new(receiver, tally);
            for pending in due {
                if answers.receive(pending.correlation, Since::Due(pending.due)) {
                    account.acknowledged.fetch_add(pending.records, Ordering::SeqCst);
                }
            }
            answers.outcome
        });
        let mut producer = Producer { writer, led, sender, sent: 0 };
        let mut outcome = producer.run(rate, tally, &waiting);
        drop(waiting);
        outcome.merge(reading.join().map_err(|_| BenchError::Worker)?);
        Ok(outcome)
    })
}

struct Producer<'a> {
    writer: Writer<'a>,
    led: &'a Led,
    sender: Sender,
    sent: usize,
}

impl Producer<'_> {
    fn run(&mut self, rate: f64, tally: &Tally, waiting: &mpsc::SyncSender<Pending>) -> Outcome {
        let gap = (1e9 / rate).max(TICK_NS);
        sleep_precisely();
        let mut outcome = Outcome::default();
        let mut tick = 0.0;
        let mut records_sent = 0u64;
        loop {
            tick += 1.0;
            let due = tally.window.start + (tick * gap) as u64;
            if due >= tally.window.until {
                return outcome;
            }
            // Without the margin, a rounding error would put a record off until the next tick.
            let records = ((tick * gap * rate / 1e9 + 1e-6) as u64).saturating_sub(records_sent);
            if records == 0 {
                continue;
            }
            records_sent += records;
            sleep_until(due);
            let pending = Pending { correlation: i32::try_from(self.sent & 0x7fff_ffff).unwrap_or(0), due, records };
            if let Err(error) = waiting.send(pending).map_err(|_| BenchError::Worker).and_then(|()| self.send(pending))
            {
                outcome.fault(&error.to_string(), 1);
                return outcome;
            }
            if tally.window.contains(due) {
                outcome.latency(SEND_LAG, now_ns().saturating_sub(due));
            }
        }
    }

    fn send(&mut self, pending: Pending) -> Result<(), BenchError> {
        let at = self.sent % self.led.partitions.len().max(1);
        let partition = self.led.partitions.get(at).copied().unwrap_or(0);
        self.sent += 1;
        self.writer.send(&mut self.sender, pending.correlation, [partition], pending.records, Some(pending.due))
    }
}

fn fetcher(topic: &str, led: &Led) -> Result<Fetcher, BenchError> {
    let mut connection = Connection::open(&led.address)?;
    let ends = offsets(&mut connection, topic, &led.partitions, LOG_END)?;
    let limits = Limits { wait_ms: 100, min_bytes: 1, partition_bytes: 1 << 20 };
    Ok(Fetcher::new(connection, topic, limits, ends, true))
}

/// Reads until all acknowledged records have been read.
fn consume(mut fetcher: Fetcher, tally: &Tally, account: &Account) -> Outcome {
    let mut arrivals = Arrivals::new(tally, account);
    while arrivals.are_due() {
        if let Err(error) = fetcher.fetch(|fetched| read(&fetched, &mut arrivals)) {
            arrivals.outcome.fault(&error.to_string(), 1);
            break;
        }
    }
    arrivals.outcome
}

/// Counts the fetched records. Returns the next offset to fetch, or `None` if the partition has no batch.
fn read(fetched: &Fetched<'_>, arrivals: &mut Arrivals<'_>) -> Result<Option<Offset>, BenchError> {
    if fetched.error != 0 {
        let operation = format!("fetching partition {}", fetched.partition);
        return Err(BenchError::Refused { operation, code: ErrorCode::from_code(fetched.error) });
    }
    let wrong = |message: String| BenchError::Protocol { address: "fetched records".to_owned(), message };
    let now = now_ns();
    let mut next = None;
    for batch in Batches::new(Bytes::copy_from_slice(fetched.records)) {
        let batch = batch.map_err(|error| wrong(error.to_string()))?;
        for record in batch.records(BATCH_BYTES_MAX).map_err(|error| wrong(error.to_string()))? {
            let record = record.map_err(|error| wrong(error.to_string()))?;
            arrivals.add(fetched.partition, record.value.as_deref().unwrap_or_default(), now);
        }
        next = Some(batch.header.last_offset() + 1);
    }
    Ok(next)
}
