//! Reports the work of clients to the recorder of the crate `metrics`. Each series has the label `client_id`.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics::{Counter, Gauge, counter, gauge};
use millrace_types::{Instant, Offset};

use crate::model::TopicPartition;

/// The time between two updates of the lags.
const LAG_INTERVAL: Duration = Duration::from_secs(1);

/// A counter that follows a total of one client. Several clients may have the same id.
pub(crate) struct Total(Counter, u64);

impl Total {
    pub(crate) fn new(name: &'static str, client_id: &str) -> Self {
        Self(counter!(name, "client_id" => client_id.to_owned()), 0)
    }

    pub(crate) fn set(&mut self, total: u64) {
        if total > self.1 {
            self.0.increment(total - std::mem::replace(&mut self.1, total));
        }
    }
}

/// One client's part of a gauge, which is withdrawn when it is dropped.
pub(crate) struct Level(Gauge, f64);

impl Level {
    pub(crate) fn new(name: &'static str, client_id: &str) -> Self {
        Self(gauge!(name, "client_id" => client_id.to_owned()), 0.0)
    }

    pub(crate) fn set(&mut self, level: f64) {
        self.0.increment(level - std::mem::replace(&mut self.1, level));
    }
}

impl Drop for Level {
    fn drop(&mut self) {
        self.set(0.0);
    }
}

/// The lag of each assigned partition.
pub(crate) struct Lags {
    client_id: String,
    levels: BTreeMap<TopicPartition, Level>,
    due: Instant,
}

impl Lags {
    pub(crate) fn new(client_id: &str) -> Self {
        Self { client_id: client_id.to_owned(), levels: BTreeMap::new(), due: Instant::ZERO }
    }

    /// Sets the lags if that is due, or if this may be the last call.
    pub(crate) fn update<'a>(
        &mut self,
        now: Instant,
        is_last: bool,
        lags: impl Iterator<Item = (&'a TopicPartition, Offset)>,
    ) {
        if now < self.due && !is_last {
            return;
        }
        self.due = now.after(LAG_INTERVAL);
        let mut former = std::mem::take(&mut self.levels);
        for (partition, lag) in lags {
            let mut level = former.remove(partition).unwrap_or_else(|| {
                let topic = partition.topic.to_string();
                let index = partition.partition.to_string();
                let labels = [("client_id", self.client_id.clone()), ("topic", topic), ("partition", index)];
                Level(gauge!("millrace_client_lag_records", &labels), 0.0)
            });
            level.set(lag as f64);
            self.levels.insert(partition.clone(), level);
        }
    }
}
