//! Watches the last stable offset of a partition, which must never fall or stand still behind a transaction for long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_client::{Consumer, ConsumerConfig, Isolation, OffsetSpec, TopicPartition};
use millrace_driver::clock::now_ns;
use millrace_driver::error::BenchError;
use millrace_driver::security::secure;
use millrace_types::Offset;

use super::progress::Progress;

/// Time between two lookups.
const INTERVAL: Duration = Duration::from_millis(100);

/// The history of one partition's last stable offset.
#[derive(Debug, Default)]
pub(super) struct Stable {
    /// The highest last stable offset so far.
    pub(super) offset: Offset,
    /// The time from which the offset has stood still below the high watermark.
    blocked_since: Option<u64>,
    /// The number of times that the offset has fallen.
    pub(super) falls: u64,
    /// The longest time in nanoseconds for which the offset has stood still below the high watermark.
    pub(super) longest_wait: u64,
}

impl Stable {
    /// Enters the result of a lookup. The high watermark must have been looked up before the last stable offset.
    fn enter(&mut self, now: u64, high_watermark: Offset, offset: Offset) {
        self.falls += u64::from(offset < self.offset);
        if offset > self.offset || offset >= high_watermark {
            self.blocked_since = None;
        }
        self.offset = self.offset.max(offset);
        if offset < high_watermark {
            self.longest_wait = self.longest_wait.max(now - *self.blocked_since.get_or_insert(now));
        }
    }
}

/// Looks up the offsets of `partition` until the copiers are gone and no transaction is open, or one has been open for
/// longer than `limit`.
pub(super) async fn watch(
    bootstrap: String,
    partition: TopicPartition,
    limit: Duration,
    progress: Arc<Progress>,
) -> Result<(TopicPartition, Stable), BenchError> {
    let mut config = ConsumerConfig::new(&bootstrap);
    let all = secure(config.clone()).connect_lazy()?;
    config.isolation = Isolation::ReadCommitted;
    let committed = secure(config).connect_lazy()?;
    let latest = BTreeMap::from([(partition.clone(), OffsetSpec::Latest)]);
    let look_up = async |consumer: &Consumer| {
        consumer.offsets(&latest).await.map(|found| found.get(&partition).map_or(-1, |found| found.offset))
    };
    let mut stable = Stable::default();
    loop {
        let is_over = progress.are_copiers_gone.load(Ordering::SeqCst);
        let high_watermark = look_up(&all).await?;
        let offset = look_up(&committed).await?;
        stable.enter(now_ns(), high_watermark, offset);
        if is_over && (offset >= high_watermark || Duration::from_nanos(stable.longest_wait) > limit) {
            return Ok((partition, stable));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_standing_still_below_the_high_watermark_is_a_wait() {
        let mut stable = Stable::default();
        for (now, high_watermark, offset) in
            [(0, 5, 5), (100, 5, 5), (110, 9, 5), (130, 12, 5), (140, 12, 7), (150, 12, 6)]
        {
            stable.enter(now, high_watermark, offset);
        }
        assert_eq!((stable.longest_wait, stable.falls, stable.offset), (20, 1, 7));
    }
}
