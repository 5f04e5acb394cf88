//! The checks of due times in a scheduled topic.
//!
//! In a scheduled topic, the retention time of a record counts from its due time.

use millrace_metadata::config::DELIVERY_MAX_DELAY_MS;
use millrace_mutation::mutation;
use millrace_protocol::{BatchError, BatchLimits};
use millrace_types::TopicPartition;

use super::respond::PartitionResult;
use crate::api::Context;

/// Makes the check read the records of a compressed batch too, and correct the greatest timestamp in its header (queues
/// Q4). Fetches and retention rely on that field, and some producers write the last record's time into it.
#[mutation(TrustDueTimeOfHeader => limits.distrust_headers = false)]
pub(super) fn read_all_timestamps(limits: &mut BatchLimits) {
    // Any limit of the age has that effect, whatever `compressed.batch.check.enable` is.
    limits.before_max_ms = limits.before_max_ms.min(i64::MAX - 1);
}

/// The longest delay in `partition`, if its topic is scheduled.
pub(super) fn max_delay_ms(cx: &Context<'_>, partition: TopicPartition) -> Option<i64> {
    let image = cx.directory.image();
    let settings = &image.topic_by_id(partition.topic)?.settings;
    settings.is_scheduled.then_some(settings.timestamp_after_max_ms)
}

/// The result for an invalid batch. If a delay is too long, it names the key that limits delays.
pub(super) fn refusal(cx: &Context<'_>, partition: TopicPartition, error: &BatchError) -> PartitionResult {
    let result = PartitionResult::bad_batch(error);
    match (error, max_delay_ms(cx, partition)) {
        (BatchError::Timestamp { timestamp, latest, .. }, Some(limit)) if timestamp > latest => {
            let delay = timestamp.saturating_sub(*latest).saturating_add(limit);
            let key = DELIVERY_MAX_DELAY_MS.name;
            result.reworded(format!("a delay of {delay} ms is above the topic's {key} of {limit}"))
        }
        _ => result,
    }
}
