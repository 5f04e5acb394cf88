//! Reports the work of clients to the recorder of the crate `metrics`.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, Label, counter, gauge, histogram};
use millrace_types::{Instant, Offset};

use crate::model::TopicPartition;

/// The time between two updates of the lags.
const LAG_INTERVAL: Duration = Duration::from_secs(1);

/// The name of a series after `millrace_client_`, and its description.
pub(crate) type Series = (&'static str, &'static str);

const LAG: Series = ("lag_records", "Records of the partition from the first that is not processed");

/// The labels that all series of one client have.
#[derive(Debug, Clone)]
pub(crate) struct Labels(Vec<Label>);

impl Labels {
    pub(crate) fn new(client_id: &str, group: Option<&str>) -> Self {
        let group = group.map(|group| Label::new("group", group.to_owned()));
        Self([Label::new("client_id", client_id.to_owned())].into_iter().chain(group).collect())
    }

    pub(crate) fn counter(&self, series: Series) -> Counter {
        let name = format!("millrace_client_{}", series.0);
        metrics::describe_counter!(name.clone(), series.1);
        counter!(name, self.0.clone())
    }

    pub(crate) fn total(&self, series: Series) -> Total {
        Total(self.counter(series), 0)
    }

    pub(crate) fn level(&self, series: Series) -> Level {
        let name = format!("millrace_client_{}", series.0);
        metrics::describe_gauge!(name.clone(), series.1);
        Level(gauge!(name, self.0.clone()), 0.0)
    }

    pub(crate) fn histogram(&self, series: Series) -> Histogram {
        let name = format!("millrace_client_{}", series.0);
        metrics::describe_histogram!(name.clone(), series.1);
        histogram!(name, self.0.clone())
    }

    fn of_partition(&self, partition: &TopicPartition) -> Self {
        let mut labels = self.0.clone();
        labels.push(Label::new("topic", partition.topic.to_string()));
        labels.push(Label::new("partition", partition.partition.to_string()));
        Self(labels)
    }
}

/// A counter that follows a total of one client. Several clients may have the same labels.
pub(crate) struct Total(Counter, u64);

impl Total {
    pub(crate) fn set(&mut self, total: u64) {
        if total > self.1 {
            self.0.increment(total - std::mem::replace(&mut self.1, total));
        }
    }
}

/// One client's part of a gauge, which is withdrawn when it is dropped.
pub(crate) struct Level(Gauge, f64);

impl Level {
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
    labels: Labels,
    levels: BTreeMap<TopicPartition, Level>,
    due: Instant,
}

impl Lags {
    pub(crate) const fn new(labels: Labels) -> Self {
        Self { labels, levels: BTreeMap::new(), due: Instant::ZERO }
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
            let mut level = former.remove(partition).unwrap_or_else(|| self.labels.of_partition(partition).level(LAG));
            level.set(lag as f64);
            self.levels.insert(partition.clone(), level);
        }
    }
}
