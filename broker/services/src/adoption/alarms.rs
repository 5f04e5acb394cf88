//! The problems of adoption that one broker knows, for its metrics and for the cluster's verdict.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_types::TopicId;
use serde::{Deserialize, Serialize};

use super::gather::LastRound;
use super::progress::{Mirror, MirrorState, seconds_since};
use crate::caller::Caller;

/// Each election at the source causes errors, so only those that last for this time are an alarm.
const MIN_ERROR_AGE: Duration = Duration::from_secs(30);

/// A problem of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Alarm {
    /// The source has records above the cut.
    StrayWrite,
    /// The mirror has stopped.
    Stopped,
    /// The mirror is far behind.
    Behind,
}

/// The state of the mirrors that a broker leads, and of its executor.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Alarms {
    /// The topic of each partition with an alarm.
    pub partitions: BTreeMap<Alarm, Vec<TopicId>>,
    /// Whether errors have kept the broker from copying for some time.
    pub is_link_failing: bool,
    /// The number of partitions.
    pub mirrors: u64,
    /// The offsets that they lack.
    pub lag: u64,
    /// The greatest lag in time.
    pub lag_seconds: u64,
    /// The age of the groups' offsets.
    pub offsets_age_seconds: u64,
}

impl Alarms {
    /// A mirror that was kept after the end of its link raises no alarm.
    pub fn of(broker: &Caller) -> Self {
        let image = broker.node.directory.image();
        let clock = &broker.host;
        let mut all = Self::default();
        let (link @ Some(_), now) = (image.link(), clock.now().wall) else { return all };
        for report in &broker.host.mirror_reports() {
            let id = report.partition.topic;
            let number = report.partition.partition;
            let topic = image.topic_by_id(id).filter(|topic| topic.is_mirror());
            let Some(adopted) = topic.and_then(|topic| topic.adopted.as_deref()) else { continue };
            let progress = Mirror { adopted, number, link, report: Some(report) }.progress(now);
            match progress.state {
                MirrorState::Stopped => all.raise(Alarm::Stopped, id),
                MirrorState::Behind => all.raise(Alarm::Behind, id),
                _ => {}
            }
            let is_stuck = progress.copied_per_second == 0 && progress.lag_seconds >= MIN_ERROR_AGE.as_secs();
            all.is_link_failing |= report.error.is_some() && is_stuck;
            all.mirrors += 1;
            all.lag = all.lag.saturating_add(progress.lag);
            all.lag_seconds = all.lag_seconds.max(if adopted.is_copied { progress.lag_seconds } else { 0 });
        }
        if let Some(executor) = &*broker.state::<LastRound>().lock() {
            let mut findings = executor.findings.clone();
            findings.add_noted(&image);
            for topic in findings.stray.iter().filter_map(|stray| image.topic(&stray.topic)) {
                all.raise(Alarm::StrayWrite, topic.id);
            }
            all.is_link_failing |= executor.failing_since.is_some_and(|at| clock.instant().since(at) >= MIN_ERROR_AGE);
            all.offsets_age_seconds = findings.imported_at.map_or(0, |at| seconds_since(at, now));
        }
        all
    }

    fn raise(&mut self, alarm: Alarm, topic: TopicId) {
        self.partitions.entry(alarm).or_default().push(topic);
    }
}
