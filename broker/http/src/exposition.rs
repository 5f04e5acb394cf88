//! The series of `/metrics` that bypass the recorder. The recorder would keep the series of a deleted topic or group for
//! ever, and its counters hold only whole numbers.

use std::fmt::{Display, Write};

use millrace_server::metrics::{self as names, Kind, Metric, process, quotas, traffic};
use millrace_server::pool_watch::PoolState;
use millrace_server::state::ServerState;
use millrace_services::QueueSample;
use millrace_services::history::{Scrape, write_series};

/// The unit of the processor times in `/proc`, which is the same on every Linux of today.
const TICKS_PER_SECOND: f64 = 100.0;

/// Appends series to `out` in Prometheus's text format. `metrics` has the kind, labels and help text of each name.
struct Text<'a> {
    out: &'a mut String,
    metrics: Vec<Metric>,
}

impl Text<'_> {
    /// Writes the series of a metric with at most one label, each given as the label's value and a number.
    fn write<'v>(&mut self, name: &str, series: impl IntoIterator<Item = (&'v str, impl Display)>) {
        self.write_keyed(name, series.into_iter().map(|(label, value)| (None, label, value)));
    }

    /// Writes the series of a metric with any number of labels. Each series is `(prefix, label_value, value)`, and
    /// becomes the line `name{prefix="label_value"} value`.
    ///
    /// - With at most one label, `prefix` is `None`, and the label's name comes from the metric.
    /// - With several labels, `prefix` is the finished text of all but the last one, followed by the last one's name.
    ///   So the prefix `pool="keys",owner` gives `name{pool="keys",owner="User:a"} 7`.
    ///
    /// Only `label_value` is escaped, so text from a client must not be part of `prefix`.
    fn write_keyed(
        &mut self,
        name: &str,
        series: impl Iterator<Item = (Option<String>, impl AsRef<str>, impl Display)>,
    ) {
        let Some(Metric { kind, labels, doc, .. }) = self.metrics.iter().find(|metric| metric.name == name) else {
            return;
        };
        // Writing to a string does not fail.
        for (at, (prefix, label_value, value)) in series.enumerate() {
            if at == 0 {
                let kind = if *kind == Kind::Counter { "counter" } else { "gauge" };
                let _ = write!(self.out, "\n# HELP {name} {doc}\n# TYPE {name} {kind}\n");
            }
            write_series(self.out, name, prefix.as_deref().unwrap_or(labels), label_value.as_ref(), &value);
        }
    }

    fn write_one(&mut self, name: &str, value: Option<impl Display>) {
        self.write(name, value.map(|value| ("", value)));
    }
}

/// Appends the series to `out`.
pub(crate) fn write(shared: &ServerState, scrape: &Scrape, out: &mut String) {
    let text = &mut Text { out, metrics: names::all() };
    topics(scrape, text);
    queues(&scrape.queues, text);
    pools(&shared.read_pools(), text);
    text.write(traffic::GROUP_LAG_RECORDS, scrape.lags.iter().filter_map(|(id, lag, _)| Some((&**id, (*lag)?))));
    text.write(traffic::GROUP_LAG_SECONDS, scrape.lags.iter().filter_map(|(id, _, lag)| Some((&**id, (*lag)?))));
    text.write_one(traffic::TRANSACTION_OLDEST_AGE, scrape.oldest_transaction_seconds);
    let refusals = shared.node.apps.registered.refusals(&shared.node.directory.image());
    text.write(names::registry::SCHEMA_REFUSALS, refusals.iter().map(|(topic, count)| (&**topic, count)));
    process(shared, text);
    text.write_one(
        process::STORAGE_FLUSH_SECONDS,
        Some(shared.storage.threads.stats().snapshot().flush_micros as f64 / 1e6),
    );
    let throttled = shared.node.quotas.throttled();
    text.write(quotas::QUOTA_THROTTLED_SECONDS, throttled.map(|waits| (waits.quota, waits.time.as_secs_f64())));
}

fn pools(pools: &[PoolState], text: &mut Text<'_>) {
    let mut each = |name: &str, value: fn(&PoolState) -> u64| {
        text.write(name, pools.iter().map(|pool| (pool.kind.name(), value(pool))));
    };
    each(names::memory::POOL_SIZE, |pool| pool.usage.size as u64);
    each(names::memory::POOL_USED, |pool| pool.usage.used as u64);
    each(names::memory::POOL_FULL, |pool| pool.usage.is_full.into());
    each(names::memory::POOL_ALARM, |pool| pool.is_alarming.into());
    each(names::memory::POOL_REFUSALS, |pool| pool.usage.refusals);
    let largest = pools.iter().filter_map(|pool| {
        let (owner, held) = pool.usage.largest.as_ref()?;
        // This metric has two labels. `write_keyed` completes the second one with `="OWNER"`.
        Some((Some(format!("pool=\"{}\",owner", pool.kind.name())), owner.to_string(), held))
    });
    text.write_keyed(names::memory::POOL_LARGEST_OWNER, largest);
}

fn queues(all: &[QueueSample], text: &mut Text<'_>) {
    text.write(names::queues::QUEUE_OLDEST_DUE, all.iter().filter_map(|it| Some((&*it.id, it.oldest_due_seconds?))));
    let mut each = |name: &str, value: fn(&QueueSample) -> Option<i64>| {
        text.write(name, all.iter().filter_map(|it| Some((&*it.id, value(it)?))));
    };
    each(names::queues::QUEUE_WAITING, |it| it.waiting);
    each(names::queues::QUEUE_DELAYED, |it| it.delayed);
    each(names::queues::QUEUE_RUNNING, |it| Some(it.running));
    each(names::queues::QUEUE_RETRYING, |it| Some(it.retrying));
    each(names::queues::QUEUE_DEAD, |it| it.dead);
    each(names::queues::QUEUE_LOST, |it| Some(it.lost));
    each(names::queues::QUEUE_WORKERS, |it| it.workers);
}

fn topics(scrape: &Scrape, text: &mut Text<'_>) {
    text.write(names::TOPIC_LOG_BYTES, scrape.sizes.iter().map(|(name, bytes)| (&**name, bytes)));
    let metrics = [
        traffic::TOPIC_RECEIVED_BYTES,
        traffic::TOPIC_RECEIVED_RECORDS,
        traffic::TOPIC_SENT_BYTES,
        traffic::TOPIC_SENT_RECORDS,
    ];
    for (at, metric) in metrics.into_iter().enumerate() {
        text.write(metric, scrape.busiest.iter().map(|(name, counts)| (&**name, counts[at])));
    }
    let [_, received, _, sent] = scrape.total;
    text.write_one(traffic::RECEIVED_RECORDS, Some(received));
    text.write_one(traffic::SENT_RECORDS, Some(sent));
}

/// Writes the series of the process. Those from `/proc` are left out where it is missing.
fn process(shared: &ServerState, text: &mut Text<'_>) {
    text.write(process::BUILD_INFO, [(env!("CARGO_PKG_VERSION"), 1)]);
    let now = shared.clock.now();
    let started = now.wall as f64 / 1e3 - now.instant.as_micros() as f64 / 1e6;
    text.write_one(process::PROCESS_START_TIME, Some(started.round()));
    let read = |file: &str| millrace_storage::platform::read_proc(&format!("self/{file}")).unwrap_or_default();
    let status = read("status");
    text.write_one(process::PROCESS_MEMORY, memory(&status, "RssAnon:"));
    text.write_one(process::PROCESS_RESIDENT_MEMORY, memory(&status, "VmRSS:"));
    text.write_one(process::PROCESS_CPU, processor_seconds(&read("stat")));
}

fn memory(status: &str, field: &str) -> Option<u64> {
    let kibibytes = status.lines().find_map(|line| line.strip_prefix(field))?.split_whitespace().next()?;
    kibibytes.parse::<u64>().ok()?.checked_mul(1_024)
}

/// The fields 14 and 15 are the times. The second field is the name of the program, and may have any character.
fn processor_seconds(stat: &str) -> Option<f64> {
    let mut times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).map(|ticks| ticks.parse::<f64>().ok());
    Some((times.next()?? + times.next()??) / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_id_cannot_leave_its_label() {
        let mut out = String::new();
        Text { out: &mut out, metrics: names::all() }.write(traffic::GROUP_LAG_RECORDS, [("a\"} 1\nb\\", 2)]);
        assert!(out.ends_with(" gauge\nmillrace_group_lag_records{group=\"a\\\"} 1\\nb\\\\\"} 2\n"), "{out}");
    }

    #[test]
    fn an_unknown_figure_of_a_queue_has_no_series() {
        let queue = "jobs".to_owned();
        let mut out = String::new();
        let sample = QueueSample { id: queue, oldest_due_seconds: Some(3_600.5), ..QueueSample::default() };
        queues(&[sample], &mut Text { out: &mut out, metrics: names::all() });
        assert!(out.contains(r#"millrace_queue_oldest_due_seconds{queue="jobs"} 3600.5"#), "{out}");
        assert!(!out.contains("millrace_queue_waiting_jobs"), "{out}");
    }

    #[test]
    fn a_pool_names_its_largest_owner() {
        let pool = millrace_pools::Pool::new(millrace_pools::Kind::Keys, 100);
        let mut out = String::new();
        let _held = pool.account(&millrace_pools::Owner::User("User:\"a".into())).charge(7);
        let state = PoolState { kind: pool.kind(), usage: pool.usage(), is_alarming: false };
        pools(&[state], &mut Text { out: &mut out, metrics: names::all() });
        assert!(out.contains(r#"millrace_pool_largest_owner{pool="keys",owner="User:\"a"} 7"#), "{out}");
    }

    #[test]
    fn the_files_of_the_kernel_are_read() {
        assert_eq!(processor_seconds("7 (a) b (c) S 1 7 7 0 -1 4194304 99 0 0 0 250 75 8 9 20 0"), Some(3.25));
        assert_eq!(memory("VmRSS:\t 9 kB\nRssAnon:\t    2 kB\n", "RssAnon:"), Some(2_048));
        assert_eq!((processor_seconds(""), memory("", "VmRSS:")), (None, None));
    }
}
