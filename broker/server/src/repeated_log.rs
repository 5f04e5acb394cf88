//! Suppresses repeated log lines that have the same cause. A full disk or a lost broker affects thousands of partitions
//! or connections, and a line for each would drown out everything else. The first few lines per cause are written
//! immediately; for the rest, only a count is logged every few seconds.
//!
//! This `tracing` layer covers warnings, errors, and info lines about an individual partition or connection. Call sites
//! need not do anything special.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write as _};
use std::hash::{DefaultHasher, Hash, Hasher};

use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// The number of log lines written for one cause. Further lines are only counted.
const MAX_LINES_PER_CAUSE: u64 = 5;

/// The maximum number of distinct causes that are tracked. Beyond it, all lines from one call site count as one cause.
const MAX_CAUSES: usize = 512;

/// The log fields that give the cause of a line. Lines that differ only in other fields count as repeats.
const REASONS: [&str; 5] = ["broker", "code", "error", "reason", "why"];

/// A log line with one of these fields is about an individual connection, partition or peer, so it may repeat often.
const SINGLE: [&str; 3] = ["connection", "partition", "peer"];

/// Log targets that are never suppressed: those with their own rate limit, and this module's summary lines.
const EXEMPT: [&str; 3] = ["millrace_server::election_log", "millrace_server::recovery_log", module_path!()];

/// Identifies a repeated log line by its call site, and by a hash of its message and its `REASONS` fields.
type Cause = (&'static str, u64);

static REPEATED: Mutex<BTreeMap<Cause, Repeated>> = Mutex::new(BTreeMap::new());

/// Counts the log lines of one cause since its first occurrence.
struct Repeated {
    level: Level,
    message: String,
    written: u64,
    /// The number of lines omitted since the last call of [`write_counts`].
    omitted: u64,
    /// Whether this cause has occurred since the last call of `write_counts`.
    is_recent: bool,
}

/// A `tracing` layer that suppresses repeated log lines with the same cause.
pub(crate) struct JoinRepeated;

impl<S: Subscriber> Layer<S> for JoinRepeated {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::INFO || EXEMPT.contains(&metadata.target()) {
            return true;
        }
        let mut line = Line::default();
        event.record(&mut line);
        let joined = line.is_single || *metadata.level() <= Level::WARN;
        !joined || admit(&mut REPEATED.lock(), metadata.name(), *metadata.level(), line)
    }
}

/// Returns whether the log line should be written. If not, counts the line as omitted.
fn admit(repeated: &mut BTreeMap<Cause, Repeated>, place: &'static str, level: Level, line: Line) -> bool {
    let mut cause = (place, line.reasons.finish());
    if repeated.len() >= MAX_CAUSES && !repeated.contains_key(&cause) {
        cause.1 = 0;
    }
    let new = || Repeated { level, message: line.message, written: 0, omitted: 0, is_recent: true };
    let lines = repeated.entry(cause).or_insert_with(new);
    lines.is_recent = true;
    let is_written = lines.written < MAX_LINES_PER_CAUSE;
    if is_written {
        lines.written += 1;
    } else {
        lines.omitted += 1;
    }
    is_written
}

/// Writes the numbers of omitted lines since the last call, one line for each cause. It must be called every few
/// seconds, and at shutdown.
pub(crate) fn write_counts() {
    for (level, message, count) in take_counts(&mut REPEATED.lock()) {
        // `REPEATED` stays locked during the loop. Logging here does not deadlock only because this module is in
        // `EXEMPT`, so the layer does not take the lock for these lines.
        match level {
            Level::ERROR => tracing::error!(count, "repeated: {message}"),
            Level::WARN => tracing::warn!(count, "repeated: {message}"),
            _ => tracing::info!(count, "repeated: {message}"),
        }
    }
}

/// Returns the numbers of lines omitted since the last call, and forgets causes that have not recurred.
fn take_counts(repeated: &mut BTreeMap<Cause, Repeated>) -> Vec<(Level, String, u64)> {
    repeated.retain(|_, lines| std::mem::take(&mut lines.is_recent));
    let omitted = repeated.values_mut().filter(|lines| lines.omitted > 0);
    omitted.map(|lines| (lines.level, lines.message.clone(), std::mem::take(&mut lines.omitted))).collect()
}

/// The message and the cause collected from the fields of a log line.
#[derive(Default)]
struct Line {
    message: String,
    reasons: DefaultHasher,
    /// Whether the log line is about a single partition or connection.
    is_single: bool,
}

impl Line {
    /// Hashes `text` into the line's cause. Skips words with paths or numbers, since they differ between partitions.
    fn add_reason(&mut self, text: &str) {
        let words = text.split_whitespace().filter(|word| !word.contains(|c: char| c == '/' || c.is_ascii_digit()));
        words.for_each(|word| word.hash(&mut self.reasons));
    }
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let name = field.name();
        self.is_single |= SINGLE.contains(&name);
        if name == "message" {
            // Writing to a string does not fail.
            let _written = write!(self.message, "{value:?}");
            let message = self.message.clone();
            self.add_reason(&message);
        } else if name == "broker" {
            format!("{value:?}").hash(&mut self.reasons);
        } else if REASONS.contains(&name) {
            self.add_reason(&format!("{value:?}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    /// Collects the lines that pass the layer.
    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<String>>>);

    impl<S: Subscriber> Layer<S> for Log {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            let mut line = Line::default();
            event.record(&mut line);
            self.0.lock().push(line.message);
        }
    }

    #[test]
    fn thousands_of_lines_for_one_cause_are_a_few_and_a_count() {
        let log = Log::default();
        let subscriber = tracing_subscriber::registry().with(log.clone()).with(JoinRepeated);
        tracing::subscriber::with_default(subscriber, || {
            for partition in 0..9_000 {
                let error = format!("write /data/t-{partition}/0.log: no space left on device (os error 28)");
                tracing::warn!(partition, %error, "records are refused");
            }
            tracing::warn!(partition = 1, error = "input/output error", "records are refused");
            (0..100).for_each(|broker| tracing::warn!(broker, "a broker is unreachable"));
            (0..100).for_each(|_| tracing::info!("a line that names no connection, partition or peer"));
            (0..100).for_each(|connection| tracing::info!(connection, "restarted"));
            let lines = std::mem::take(&mut *log.0.lock());
            let count = |text: &str| lines.iter().filter(|line| *line == text).count();
            assert_eq!(count("records are refused"), 5 + 1, "another error is another cause");
            assert_eq!(count("a broker is unreachable"), 100);
            assert_eq!(count("a line that names no connection, partition or peer"), 100);
            assert_eq!(count("restarted"), 5);
            write_counts();
            write_counts();
            let mut counts = std::mem::take(&mut *log.0.lock());
            counts.retain(|line| line.contains("refused") || line.contains("restarted"));
            counts.sort();
            assert_eq!(counts, ["repeated: records are refused", "repeated: restarted"], "one line for each cause");
        });
    }

    #[test]
    fn a_cause_that_returns_is_written_again() {
        let mut repeated = BTreeMap::new();
        let mut line =
            |count: u64| (0..count).filter(|_| admit(&mut repeated, "here", Level::WARN, Line::default())).count();
        assert_eq!(line(7), 5);
        assert_eq!(line(1), 0);
        assert_eq!(take_counts(&mut repeated).iter().map(|lines| lines.2).collect::<Vec<_>>(), [3]);
        assert!(!admit(&mut repeated, "here", Level::WARN, Line::default()), "the cause continues");
        assert_eq!(take_counts(&mut repeated).len(), 1);
        assert_eq!(take_counts(&mut repeated).len(), 0);
        assert!(admit(&mut repeated, "here", Level::WARN, Line::default()));
    }

    #[test]
    fn causes_are_bounded() {
        let mut repeated = BTreeMap::new();
        for number in 0..10_000_u32 {
            let mut line = Line::default();
            number.hash(&mut line.reasons);
            admit(&mut repeated, "here", Level::WARN, line);
        }
        assert!(repeated.len() <= MAX_CAUSES + 1);
    }
}
