//! The state and the progress of a partition, and their sums for a topic or the cluster.

use millrace_metadata::adoption::{Adopted, Link, Stop};
use millrace_mirror::report::Report;
use millrace_services::mirrors::{MirrorProgress, MirrorState};
use millrace_types::Timestamp;

/// From this lag on, a mirror is behind.
const BEHIND_SECONDS: u64 = 30;

/// Below this lag a mirror has no backlog, but only records that are on their way.
const CAUGHT_UP_SECONDS: u64 = 2;

/// An adopted partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mirror<'a> {
    pub(crate) adopted: &'a Adopted,
    pub(crate) number: i32,
    pub(crate) link: Option<&'a Link>,
    /// `None` if no leader has answered.
    pub(crate) report: Option<&'a Report>,
}

impl Mirror<'_> {
    /// A stop that the metadata holds is known without a leader.
    pub(crate) fn stop(&self) -> Option<Stop> {
        let stop = self.adopted.stopped.get(&self.number).copied().or_else(|| self.report?.stop);
        stop.filter(|_| self.adopted.promotion.is_none())
    }

    /// The error of the last attempt to copy.
    pub(crate) fn error(&self) -> Option<&str> {
        self.report?.error.as_deref()
    }

    /// The cause of the stop, or else that error.
    pub(crate) fn cause(&self) -> Option<String> {
        self.stop().map(|stop| stop.to_string()).or_else(|| self.error().map(str::to_owned))
    }

    pub(crate) fn progress(&self, now: Timestamp) -> MirrorProgress {
        let only = |state| MirrorProgress { state, partitions: 1, ..MirrorProgress::default() };
        if self.adopted.promotion.is_some() {
            let is_done = self.report.is_some_and(|report| report.cut.is_some());
            return only(if is_done { MirrorState::Promoted } else { MirrorState::Promoting });
        }
        if self.stop().is_some() {
            return only(MirrorState::Stopped);
        }
        if self.link.is_none_or(|link| link.cluster_id != self.adopted.source_cluster) {
            return only(MirrorState::Unlinked);
        }
        let Some(report) = self.report else { return MirrorProgress { unknown: 1, ..only(MirrorState::Unknown) } };
        let lag = report.source_end.map(|end| distance(report.end, end));
        let is_copied = self.adopted.is_copied;
        // A new leader knows only the hourly note of the metadata, which says little before its first attempt.
        let lag_seconds = if lag.is_some() || report.error.is_some() { seconds_since(report.level_at, now) } else { 0 };
        let state = match lag_seconds {
            _ if !is_copied => MirrorState::Copying,
            BEHIND_SECONDS.. => MirrorState::Behind,
            _ => MirrorState::Following,
        };
        let progress = MirrorProgress {
            unknown: u64::from(lag.is_none() || report.error.is_some()),
            copied: distance(report.start, report.end),
            lag: lag.unwrap_or(0),
            lag_seconds,
            copied_per_second: report.copied_per_second,
            added_per_second: report.added_per_second,
            backlog: lag.map(|lag| if is_copied && lag_seconds < CAUGHT_UP_SECONDS { 0 } else { lag }),
            ..only(state)
        };
        progress.with_estimate()
    }
}

pub(super) fn seconds_since(then: Timestamp, now: Timestamp) -> u64 {
    distance(then, now) / 1_000
}

fn distance(from: i64, to: i64) -> u64 {
    to.max(from).abs_diff(from)
}

#[cfg(test)]
mod tests {
    use millrace_metadata::adoption::Promotion;
    use millrace_types::{TopicId, TopicPartition};
    use serde_json::{from_value, json};

    use super::MirrorState::*;
    use super::*;

    /// Changes a mirror that lacks 900 offsets of the last 10 s, and gains 90 a second.
    fn progress(change: fn(&mut Adopted, &mut Report)) -> MirrorProgress {
        let link = json!({"name": "n", "addresses": [], "pattern": "", "cluster_id": "s"});
        let adopted = json!({"source_cluster": "s", "is_copied": true, "level_at": 0, "stopped": {}, "returned": {}, "fence": []});
        let report = json!({
            "partition": TopicPartition::new(TopicId::from_u128(1), 0), "epoch": 1, "start": 40, "stable": 100,
            "end": 100, "aborted": [], "source_end": 1_000, "level_at": 90_000, "copied_per_second": 100,
            "added_per_second": 10,
        });
        let mut adopted = from_value(adopted).unwrap();
        let mut report = from_value(report).unwrap();
        change(&mut adopted, &mut report);
        let link = from_value(link).unwrap();
        Mirror { adopted: &adopted, number: 0, link: Some(&link), report: Some(&report) }.progress(100_000)
    }

    #[test]
    fn a_partition_has_a_state_and_a_time_left() {
        let cases = [
            (progress(|_, _| ()), Following, Some(10)),
            (progress(|_, it| it.added_per_second = 100), Following, None),
            (
                progress(|_, it| {
                    it.added_per_second = 100;
                    it.level_at = 99_000;
                }),
                Following,
                Some(0),
            ),
            (progress(|_, it| it.level_at = 70_000), Behind, Some(10)),
            (
                progress(|_, it| {
                    it.source_end = None;
                    it.level_at = 0;
                }),
                Following,
                None,
            ),
            (
                progress(|_, it| {
                    it.end = 1_000;
                    it.level_at = 0;
                    it.error = Some("down".into());
                }),
                Behind,
                None,
            ),
            (
                progress(|topic, it| {
                    topic.is_copied = false;
                    it.level_at = 100_000;
                }),
                Copying,
                Some(10),
            ),
            (progress(|_, it| it.stop = Some(Stop::Gone)), Stopped, None),
            (progress(|topic, _| topic.source_cluster.clear()), Unlinked, None),
            (progress(|topic, _| topic.promotion = Some(Promotion::Forced)), Promoting, None),
            (
                progress(|topic, it| {
                    topic.promotion = Some(Promotion::Forced);
                    it.cut = Some(1);
                }),
                Promoted,
                None,
            ),
        ];
        for (number, (found, state, left)) in cases.into_iter().enumerate() {
            assert_eq!((found.state, found.seconds_left), (state, left), "case {number}");
        }
    }

    #[test]
    fn a_sum_has_the_worst_state_and_shares_the_speed() {
        let waiting = progress(|_, it| {
            it.copied_per_second = 0;
            it.added_per_second = 0;
        });
        let parts = [progress(|_, _| ()), waiting, progress(|_, it| it.stop = Some(Stop::Gone))];
        let sum: MirrorProgress = parts.into_iter().sum();
        assert_eq!((sum.state, sum.copied, sum.lag, sum.seconds_left), (Stopped, 120, 1_800, Some(20)));
        let sum: MirrorProgress = [sum, progress(|_, it| it.source_end = None)].into_iter().sum();
        assert_eq!((sum.partitions, sum.unknown, sum.seconds_left), (4, 1, None));
    }
}
