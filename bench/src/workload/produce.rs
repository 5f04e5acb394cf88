//! The `produce` workload. It sends prebuilt batches, either as fast as the broker responds, or at a fixed rate.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender};

use millrace_driver::clock::{now_ns, sleep_precisely, sleep_until};
use millrace_driver::error::BenchError;
use millrace_driver::raw::connection::CLIENT_ID;
use millrace_driver::raw::{Connection, Receiver, Sender};
use millrace_driver::tally::{Outcome, Since, Tally};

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
    let records = records_per_batch(load);
    let batches = (0..BATCHES).map(|seed| prepare(load, records, seed)).collect::<Result<Vec<_>, _>>()?;
    let count = connections.len() as u64;
    let workers: Vec<_> = connections.into_iter().zip(0u64..).collect();
    on_threads(workers, |(led, number)| {
        let width = usize::from(produce.partitions_per_request);
        let requests = Requests::new(&bench_topic.topic, &led.partitions, width, load.acks, &batches)?;
        let gap = produce.rate.map(|rate| (requests.size().0 as f64 / (rate / count as f64) * 1e9) as u64);
        let Connection { sender, receiver, .. } = Connection::open(&led.address)?;
        let in_flight = load.in_flight(gap.is_some());
        let worker = Worker { sender, receiver, requests, acks: load.acks, in_flight, tally };
        match gap {
            // Stagger the connections' start times over one send interval, so that they do not all send at once.
            Some(gap) => worker.paced(gap, tally.window.start + gap * number / count),
            None => worker.unpaced(),
        }
    })
}

/// Sends requests over one connection.
struct Worker<'a> {
    sender: Sender,
    receiver: Receiver,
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
        Ok(Self { heads: heads.collect::<Result<_, _>>()?, batches, partitions, width: first.len(), sent: 0 })
    }

    /// Returns the record count and the value bytes of one request. Both are the same for all prepared batches.
    fn size(&self) -> (u64, u64) {
        let width = self.width as u64;
        self.batches.first().map_or((0, 0), |batch| (batch.records * width, batch.value_bytes * width))
    }

    /// Sends the next request. Its correlation id is the number of requests before it.
    fn send(&mut self, to: &mut Sender) -> Result<(), BenchError> {
        let (first, count) = (self.sent * self.width, self.partitions.len().max(1));
        let kind = (first / count + first % count) % self.batches.len().max(1);
        let correlation = correlation(self.sent);
        self.sent += 1;
        let (Some(head), Some(batch), 1..) = (self.heads.get_mut(kind), self.batches.get(kind), self.width) else {
            return Err(BenchError::Options("a connection has no partitions".to_owned()));
        };
        let partitions = (first..first + self.width).filter_map(|at| self.partitions.get(at % count).copied());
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
    fn unpaced(mut self) -> Result<Outcome, BenchError> {
        let mut outcome = Outcome::default();
        let mut pending = VecDeque::new();
        let until = self.tally.window.until;
        let size = self.requests.size();
        while now_ns() < until {
            while pending.len() < self.in_flight {
                let correlation = correlation(self.requests.sent);
                pending.push_back(Pending { correlation, since: Since::Sent(now_ns()) });
                self.requests.send(&mut self.sender)?;
                if self.acks == Acks::None {
                    pending.clear();
                    self.tally.add(now_ns(), size.0, size.1);
                    break;
                }
            }
            if let Some(next) = pending.pop_front() {
                receive(&mut self.receiver, next, size, self.tally, &mut outcome)?;
            }
        }
        for next in pending {
            receive(&mut self.receiver, next, size, self.tally, &mut outcome)?;
        }
        Ok(outcome)
    }

    /// Sends a request every `gap` nanoseconds, starting at time `first`. Sending blocks only when the in-flight limit
    /// is reached. Latency is measured from each request's scheduled send time.
    fn paced(self, gap: u64, first: u64) -> Result<Outcome, BenchError> {
        let Self { mut sender, mut receiver, mut requests, acks, in_flight, tally } = self;
        let size = requests.size();
        // The channel's capacity limits the requests in flight. It is `in_flight - 1`, because the receiving thread
        // holds one more request while it waits for that response.
        let (waiting, due) = mpsc::sync_channel::<Pending>(in_flight.saturating_sub(1));
        std::thread::scope(|scope| {
            let reading = scope.spawn(move || {
                let mut outcome = Outcome::default();
                for next in due {
                    if acks == Acks::None {
                        tally.add(now_ns(), size.0, size.1);
                    } else {
                        receive(&mut receiver, next, size, tally, &mut outcome)?;
                    }
                }
                Ok(outcome)
            });
            let sent = send_paced(&mut requests, &mut sender, &waiting, gap, first, tally.window.until);
            drop(waiting);
            let outcome = reading.join().map_err(|_| BenchError::Worker)?;
            sent.and(outcome)
        })
    }
}

/// Sends a request every `gap` nanoseconds from `first` to `until`. Returns `Ok` early if the receiving thread has
/// failed, because that thread reports the error.
fn send_paced(
    requests: &mut Requests<'_>,
    sender: &mut Sender,
    waiting: &SyncSender<Pending>,
    gap: u64,
    first: u64,
    until: u64,
) -> Result<(), BenchError> {
    let mut next = first;
    sleep_precisely();
    while next < until {
        sleep_until(next);
        let pending = Pending { correlation: correlation(requests.sent), since: Since::Due(next) };
        if waiting.send(pending).is_err() {
            return Ok(());
        }
        requests.send(sender)?;
        next = next.saturating_add(gap.max(1));
    }
    Ok(())
}

/// Reads the response to a request and counts it.
fn receive(
    receiver: &mut Receiver,
    pending: Pending,
    size: (u64, u64),
    tally: &Tally,
    outcome: &mut Outcome,
) -> Result<(), BenchError> {
    let code = error_code(receiver.receive(pending.correlation)?);
    match code.map_err(|_| receiver.malformed("Produce"))? {
        0 => tally.acknowledged(pending.since, now_ns(), size.0, size.1, outcome),
        code => outcome.refused(code),
    }
    Ok(())
}

/// Returns the correlation id of the next request, after `sent` requests have been sent.
fn correlation(sent: usize) -> i32 {
    i32::try_from(sent & 0x7fff_ffff).unwrap_or(0)
}

/// Fills the topic with at least `bytes` bytes of record values, and waits until all records are acknowledged.
pub(crate) fn fill(load: &Load, bench_topic: &BenchTopic, bytes: u64) -> Result<(), BenchError> {
    let batch = [prepare(load, records_per_batch(load), 0)?];
    let total: usize = bench_topic.leaders.iter().map(|led| led.partitions.len()).sum();
    let per_batch = batch[0].value_bytes.max(1) * total.max(1) as u64;
    let rounds = usize::try_from(bytes.div_ceil(per_batch)).unwrap_or(usize::MAX);
    on_threads(bench_topic.connections(1, false), |led| {
        let Connection { mut sender, mut receiver, .. } = Connection::open(&led.address)?;
        let requests = rounds.saturating_mul(led.partitions.len());
        let mut queue = Requests::new(&bench_topic.topic, &led.partitions, 1, Acks::All, &batch)?;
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
