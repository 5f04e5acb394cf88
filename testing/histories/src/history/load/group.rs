//! A member of a consumer group, which commits its position after each poll.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::TopicPartition;
use millrace_client::{Assignor, Consumer, ConsumerConfig, OffsetAndMetadata, OffsetReset, RebalanceListener};
use millrace_driver::error::BenchError;

use super::super::event::{Key, Op, Phase};
use super::shared::{GROUP, Load, TOPIC, key, places};

/// Time that a poll waits for records.
const POLL: Duration = Duration::from_millis(200);

/// The future that the callbacks of the rebalance listener return.
type Handled<'a> = std::pin::Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

struct Listener {
    process: u32,
    load: Arc<Load>,
}

impl Listener {
    fn record(&self, partitions: &[TopicPartition]) {
        let keys = partitions.iter().map(|it| key(&it.topic, it.partition)).collect();
        self.load.recorder.record(self.process, Phase::Ok, Op::Rebalance { keys });
    }
}

impl RebalanceListener for Listener {
    fn assigned<'a>(&'a self, _: &'a Consumer, partitions: &'a [TopicPartition]) -> Handled<'a> {
        self.record(partitions);
        Box::pin(std::future::ready(()))
    }

    // A revocation need not be recorded, because it is always followed by a call of `assigned`, which records the
    // rebalance.
    fn revoked<'a>(&'a self, _: &'a Consumer, _: &'a [TopicPartition]) -> Handled<'a> {
        Box::pin(std::future::ready(()))
    }

    fn lost<'a>(&'a self, _: &'a Consumer, _: &'a [TopicPartition]) -> Handled<'a> {
        self.record(&[]);
        Box::pin(std::future::ready(()))
    }
}

/// Runs a member until its task is aborted.
///
/// # Errors
/// The client library refuses the settings, or a consumer fails for good.
pub(crate) async fn member(process: u32, load: Arc<Load>) -> Result<(), BenchError> {
    let mut config = ConsumerConfig { group_id: Some(GROUP.to_owned()), ..load.consumer(OffsetReset::Earliest) };
    // The range assignor rebalances eagerly: every member gives up its partitions and gets a new assignment. So the
    // listener is called for every rebalance.
    config.assignors = vec![Assignor::Range];
    config.session_timeout = Duration::from_secs(30);
    config.heartbeat_interval = Duration::from_secs(1);
    let consumer = Consumer::connect_lazy(config)?;
    let listener = Listener { process, load: Arc::clone(&load) };
    let recorder = &load.recorder;
    consumer.subscribe_with(&[TOPIC], Arc::new(listener))?;
    recorder.record(process, Phase::Ok, Op::Subscribe { group: GROUP.to_owned() });
    loop {
        match consumer.poll(POLL).await {
            Ok(records) if records.is_empty() => {}
            Ok(records) => {
                let polls = places(&records);
                let next: BTreeMap<TopicPartition, i64> = records
                    .iter()
                    .map(|record| (TopicPartition::new(Arc::clone(&record.topic), record.partition), record.offset + 1))
                    .collect();
                recorder.record(process, Phase::Ok, Op::Poll { polls });
                commit(process, &load, &consumer, next).await;
            }
            Err(error) => {
                recorder.record_error(process, Phase::Fail, Op::Poll { polls: BTreeMap::new() }, &error);
                if error.is_fatal() {
                    return Err(error.into());
                }
            }
        }
    }
}

async fn commit(process: u32, load: &Load, consumer: &Consumer, next: BTreeMap<TopicPartition, i64>) {
    let offsets: BTreeMap<Key, i64> = next.iter().map(|(it, offset)| (key(&it.topic, it.partition), *offset)).collect();
    let op = || Op::Commit { group: GROUP.to_owned(), offsets: offsets.clone() };
    load.recorder.record(process, Phase::Invoke, op());
    let next = next.into_iter().map(|(partition, offset)| (partition, OffsetAndMetadata::from(offset))).collect();
    match consumer.commit_offsets(&next).await {
        Ok(()) => load.recorder.record(process, Phase::Ok, op()),
        // Record the outcome as unknown, because the commit may have succeeded. The next commit supersedes it.
        Err(error) => load.recorder.record_error(process, Phase::Info, op(), &error),
    }
}
