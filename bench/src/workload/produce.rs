//! The `produce` workload. It sends prebuilt batches, either as fast as the broker responds, or at a fixed rate.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender};

use millrace_driver::clock::{Window, now_ns, sleep_precisely, sleep_until};
use millrace_driver::error::BenchError;
use millrace_driver::generator::SEND_LAG;
use millrace_driver::raw::connection::CLIENT_ID;
use millrace_driver::raw::{Connection, Sender};
use millrace_driver::tally::{Outcome, Since, Tally};

use super::answers::Answers;
use super::writer::Writer;
use super::{BenchTopic, Produce, on_threads};
use crate::load::{Acks, Load};
use crate::raw::payload::{Prepared, prepare, records_per_batch};
use crate::raw::produce::{Head, error_code};

/// The number of distinct batches that are built in advance. The workload sends them in turn.
const BATCHES: u64 = 4;

/// Runs the workload.
pub(crate) fn run(produce: &Produce, bench_topic: &BenchTopic, tally: &Arc<Tally>) -> Result<Outcome, BenchError> {
    let load = &produce.load;
    let connections = bench_topic.connections(load.connections, false);
    let count = connections.len() as u64;
    let width = usize::from(produce.partitions_per_request);
    // At a rate, a request carries only the records that an application would produce during the linger time.
    let widest = connections.iter().map(|led| led.partitions.len().min(width)).max().unwrap_or(1);
    let lingering = |rate: f64| (rate * load.linger.as_secs_f64() / count as f64 / widest as f64) as u32;
    let records = produce.rate.map_or(u32::MAX, lingering).clamp(1, records_per_batch(load));
    let batches = (0..BATCHES).map(|seed| prepare(load, records, seed)).collect::<Result<Vec<_>, _>>()?;
    let workers: Vec<_> = connections.into_iter().zip(0u64..).collect();
    on_threads(workers, |(led, number)| {
        let mut requests = Requests::new(&bench_topic.topic, &led.partitions, width, load.acks, &batches)?;
        let gap = produce.rate.map(|rate| (requests.size().0 as f64 / (rate / count as f64) * 1e9) as u64);
        let Connection { sender, receiver, .. } = requests.connect(load, bench_topic, &led.address)?;
        let in_flight = load.in_flight(gap.is_some());
        let worker =
            Worker { sender, answers: Answers::new(receiver, tally), requests, acks: load.acks, in_flight, tally };
        match gap {
            // Stagger the connections' start times over one send interval, so that they do not all send at once.
            Some(gap) => worker.paced(gap, tally.window.start + gap * number / count),
            None => Ok(worker.unpaced()),
        }
    })
}

/// Sends requests over one connection.
struct Worker<'a> {
    sender: Sender,
    answers: Answers<'a>,
    requests: Requests<'a>,
    acks: Acks,
    in_flight: usize,
    tally: &'a Tally,
}

/// The requests of one connection, which go to each of its partitions in turn.
struct Requests<'a> {
    /// One request for each of `batches`.
    heads: Vec<Head>,
    batches: &'a [Prepared],
    partitions: &'a [i32],
    /// Partitions in one request.
    width: usize,
    sent: usize,
    /// If set, it builds batches of the same size instead of `batches`.
    writer: Option<Writer<'a>>,
}

impl<'a> Requests<'a> {
    fn new(
        topic: &str,
        partitions: &'a [i32],
        width: usize,
        acks: Acks,
        batches: &'a [Prepared],
    ) -> Result<Self, BenchError> {
        let first = partitions.get(..width).unwrap_or(partitions);
        let heads = batches.iter().map(|batch| Head::of_client(CLIENT_ID, topic, first, acks, &batch.bytes));
        Ok(Self {
            heads: heads.collect::<Result<_, _>>()?,
            batches,
            partitions,
            width: first.len(),
            sent: 0,
            writer: None,
        })
    }

    /// Opens the connection, and adds a writer if prepared batches cannot carry the load.
    fn connect(&mut self, load: &'a Load, to: &'a BenchTopic, address: &str) -> Result<Connection, BenchError> {
        let mut connection = Connection::open(address)?;
        if load.keys.is_some() || load.is_idempotent() {
            self.writer = Some(Writer::new(load, to, &mut connection)?);
        }
        Ok(connection)
    }

    /// Returns the record count and the value bytes of one request. Both are the same for all prepared batches.
    fn size(&self) -> (u64, u64) {
        let width = self.width as u64;
        self.batches.first().map_or((0, 0), |batch| (batch.records * width, batch.value_bytes * width))
    }

    /// Sends the next request. Its correlation id is the number of requests before it.
    fn send(&mut self, to: &mut Sender) -> Result<(), BenchError> {
        let first = self.sent * self.width;
        let count = self.partitions.len().max(1);
        let kind = (first / count + first % count) % self.batches.len().max(1);
        let correlation = correlation(self.sent);
        self.sent += 1;
        let (Some(head), Some(batch), 1..) = (self.heads.get_mut(kind), self.batches.get(kind), self.width) else {
            return Err(BenchError::Options("a connection has no partitions".to_owned()));
        };
        let partitions = (first..first + self.width).filter_map(|at| self.partitions.get(at % count).copied());
        if let Some(writer) = &mut self.writer {
            return writer.send(to, correlation, partitions, batch.records, None);
        }
        head.redirect(partitions, batch.bytes.len());
        head.send(to, correlation, &batch.bytes)
    }
}

/// An in-flight request.
#[derive(Debug, Clone, Copy)]
struct Pending {
    /// The request's correlation id.
    correlation: i32,
    since: Since,
}

impl Worker<'_> {
    /// Keeps the allowed number of requests in flight until the end of the run.
    fn unpaced(self) -> Outcome {
        let Self { mut sender, mut answers, mut requests, acks, in_flight, tally } = self;
        let mut pending = VecDeque::new();
        let size = requests.size();
        while now_ns() < tally.window.until && !answers.is_broken {
            pending.push_back(Pending { correlation: correlation(requests.sent), since: Since::Sent(now_ns()) });
            if let Err(error) = requests.send(&mut sender) {
                answers.outcome.fault(&error.to_string(), 1);
                break;
            }
            if (acks == Acks::None || pending.len() >= in_flight)
                && let Some(next) = pending.pop_front()
            {
                complete(&mut answers, next, acks, size, tally);
            }
        }
        for next in pending {
            complete(&mut answers, next, acks, size, tally);
        }
        answers.outcome
    }

    /// Sends a request every `gap` nanoseconds, starting at time `first`. Sending blocks only when the in-flight limit
    /// is reached. Latency is measured from each request's scheduled send time.
    fn paced(self, gap: u64, first: u64) -> Result<Outcome, BenchError> {
        let Self { mut sender, mut answers, mut requests, acks, in_flight, tally } = self;
        let size = requests.size();
        // The channel's capacity limits the requests in flight. It is `in_flight - 1`, because the receiving thread
        // holds one more request while it waits for that response.
        let (waiting, due) = mpsc::sync_channel::<Pending>(in_flight.saturating_sub(1));
        std::thread::scope(|scope| {
            let reading = scope.spawn(move || {
                for next in due {
                    complete(&mut answers, next, acks, size, tally);
                }
                answers.outcome
            });
            let mut outcome = send_paced(&mut requests, &mut sender, &waiting, gap, first, tally.window);
            drop(waiting);
            outcome.merge(reading.join().map_err(|_| BenchError::Worker)?);
            Ok(outcome)
        })
    }
}

/// Sends a request every `gap` nanoseconds from `first`, until the window ends or the connection fails.
fn send_paced(
    requests: &mut Requests<'_>,
    sender: &mut Sender,
    waiting: &SyncSender<Pending>,
    gap: u64,
    first: u64,
    window: Window,
) -> Outcome {
    let mut next = first;
    let mut outcome = Outcome::default();
    sleep_precisely();
    while next < window.until {
        sleep_until(next);
        let pending = Pending { correlation: correlation(requests.sent), since: Since::Due(next) };
        if let Err(error) = waiting.send(pending).map_err(|_| BenchError::Worker).and_then(|()| requests.send(sender)) {
            outcome.fault(&error.to_string(), 1);
            break;
        }
        if window.contains(next) {
            outcome.latency(SEND_LAG, now_ns().saturating_sub(next));
        }
        next = next.saturating_add(gap.max(1));
    }
    outcome
}

/// Counts the records of a request when it is acknowledged, or at once if it needs no acknowledgement.
fn complete(answers: &mut Answers<'_>, pending: Pending, acks: Acks, size: (u64, u64), tally: &Tally) {
    if acks == Acks::None || answers.receive(pending.correlation, pending.since) {
        tally.add(now_ns(), size.0, size.1);
    }
}

/// Returns the correlation id of the next request, after `sent` requests have been sent.
fn correlation(sent: usize) -> i32 {
    i32::try_from(sent & 0x7fff_ffff).unwrap_or(0)
}

/// Fills the topic with at least `bytes` bytes of record values, and waits until all records are acknowledged.
pub(crate) fn fill(load: &Load, bench_topic: &BenchTopic, bytes: u64) -> Result<(), BenchError> {
    let load = &Load { acks: Acks::All, idempotence: Some(load.idempotence == Some(true)), ..load.clone() };
    let batch = [prepare(load, records_per_batch(load), 0)?];
    let total: usize = bench_topic.leaders.iter().map(|led| led.partitions.len()).sum();
    let per_batch = batch[0].value_bytes.max(1) * total.max(1) as u64;
    let rounds = usize::try_from(bytes.div_ceil(per_batch)).unwrap_or(usize::MAX);
    on_threads(bench_topic.connections(1, false), |led| {
        let requests = rounds.saturating_mul(led.partitions.len());
        let mut queue = Requests::new(&bench_topic.topic, &led.partitions, 1, Acks::All, &batch)?;
        let Connection { mut sender, mut receiver, .. } = queue.connect(load, bench_topic, &led.address)?;
        for answered in 0..requests {
            while queue.sent < requests && queue.sent - answered < 5 {
                queue.send(&mut sender)?;
            }
            let code = error_code(receiver.receive(correlation(answered))?);
            match code.map_err(|_| receiver.malformed("Produce"))? {
                0 => {}
                code => {
                    let code = millrace_types::ErrorCode::from_code(code);
                    return Err(BenchError::Refused { operation: format!("filling {}", bench_topic.topic), code });
                }
            }
        }
        Ok(Outcome::default())
    })
    .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_counts_the_batch_of_each_of_its_partitions() {
        let batches = [Prepared { bytes: vec![0; 61].into(), records: 3, value_bytes: 100 }];
        let size = |width| Requests::new("t", &[0, 1, 2], width, Acks::All, &batches).unwrap().size();
        assert_eq!([1, 2, 4].map(size), [(3, 100), (6, 200), (9, 300)]);
    }
}
