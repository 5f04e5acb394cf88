//! The workloads.

mod answers;
mod arrivals;
mod consume;
mod end_to_end;
mod library;
mod options;
mod produce;
mod writer;

use std::sync::Arc;

use millrace_driver::error::BenchError;
use millrace_driver::raw::Led;
use millrace_driver::tally::{Outcome, Tally};

use crate::load::Client;

pub(crate) use options::{Consume, EndToEnd, Produce, Workload};

/// The topic under load.
#[derive(Debug, Clone)]
pub(crate) struct BenchTopic {
    /// Bootstrap addresses of the cluster.
    pub(crate) bootstrap: String,
    /// Name of the topic.
    pub(crate) topic: String,
    /// The topic's partitions, grouped by leader.
    pub(crate) leaders: Vec<Led>,
}

impl BenchTopic {
    /// Spreads each leader's partitions over `per_broker` connections, and returns one entry per connection. If a
    /// leader has fewer partitions than connections, each surplus connection shares a partition with another
    /// connection. With `is_exclusive`, surplus connections are left out instead.
    fn connections(&self, per_broker: u32, is_exclusive: bool) -> Vec<Led> {
        let count = usize::try_from(per_broker).unwrap_or(usize::MAX);
        let mut spread = Vec::new();
        for led in &self.leaders {
            for at in 0..count {
                let own = led.partitions.iter().skip(at).step_by(count).copied().collect::<Vec<_>>();
                if own.is_empty() && is_exclusive {
                    continue;
                }
                let shared = || led.partitions.iter().cycle().skip(at % led.partitions.len().max(1)).take(1);
                let partitions = if own.is_empty() { shared().copied().collect() } else { own };
                spread.push(Led { address: led.address.clone(), partitions });
            }
        }
        spread
    }
}

/// Fills the topic with records if the workload is `consume` and the topic was just created (`is_new`).
pub(crate) fn prepare(workload: &Workload, bench_topic: &BenchTopic, is_new: bool) -> Result<(), BenchError> {
    match workload {
        Workload::Consume(consume) if is_new => consume::fill(consume, bench_topic),
        _ => Ok(()),
    }
}

/// Runs a workload for the period `tally.window`, and counts its records and bytes in `tally`.
pub(crate) fn drive(workload: &Workload, bench_topic: &BenchTopic, tally: &Arc<Tally>) -> Result<Outcome, BenchError> {
    match (workload, workload.load().map(|load| load.client)) {
        (Workload::Produce(it), Some(Client::Raw)) => produce::run(it, bench_topic, tally),
        (Workload::Consume(it), Some(Client::Raw)) => consume::run(it, bench_topic, tally),
        (Workload::EndToEnd(it), Some(Client::Raw)) => end_to_end::run(it, bench_topic, tally),
        _ => library::run(workload, bench_topic, tally),
    }
}

/// Runs one worker per item, each on its own thread, and adds up their results. Returns the first error if a worker
/// fails.
fn on_threads<T: Send>(
    items: Vec<T>,
    work: impl Fn(T) -> Result<Outcome, BenchError> + Sync,
) -> Result<Outcome, BenchError> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        let mut sum = Outcome::default();
        let mut first = None;
        for thread in threads {
            match thread.join() {
                Ok(Ok(outcome)) => sum.merge(outcome),
                Ok(Err(error)) => first = first.or(Some(error)),
                Err(_) => first = first.or(Some(BenchError::Worker)),
            }
        }
        first.map_or(Ok(sum), Err)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spread(partitions: &[i32], per_broker: u32, is_exclusive: bool) -> Vec<Vec<i32>> {
        let led = Led { address: "a:1".to_owned(), partitions: partitions.to_vec() };
        let bench_topic = BenchTopic { bootstrap: String::new(), topic: String::new(), leaders: vec![led] };
        bench_topic.connections(per_broker, is_exclusive).into_iter().map(|led| led.partitions).collect()
    }

    #[test]
    fn every_partition_has_a_connection_and_every_connection_a_partition() {
        assert_eq!(spread(&[0, 1, 2, 3, 4], 2, false), [vec![0, 2, 4], vec![1, 3]]);
        assert_eq!(spread(&[5, 6], 5, true), [vec![5], vec![6]]);
        assert_eq!(spread(&[5, 6], 5, false), [vec![5], vec![6], vec![5], vec![6], vec![5]]);
    }

    #[test]
    fn the_first_error_of_a_worker_is_returned() {
        let result = on_threads(vec![1, 2, 3], |item| match item {
            2 => Err(BenchError::Options("two".to_owned())),
            _ => Ok(Outcome::default()),
        });
        assert!(matches!(result, Err(BenchError::Options(message)) if message == "two"));
    }
}
