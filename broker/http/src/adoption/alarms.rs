//! The troubles of adoption that one broker knows, for its metrics and for the cluster's verdict.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics::gauge;
use millrace_server::metrics::adoption as names;
use millrace_types::TopicId;
use serde::{Deserialize, Serialize};

use super::progress::{Mirror, MirrorState, seconds_since};
use crate::State;

/// Each election at the source causes errors, so only those that last for this time are an alarm.
const LASTING: Duration = Duration::from_secs(30);

/// A trouble of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Alarm {
    StrayWrite,
    Stopped,
    Behind,
}

/// The state of the mirrors that a broker leads, and of its executor.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Alarms {
    /// The topic of each partition with an alarm.
    pub(crate) partitions: BTreeMap<Alarm, Vec<TopicId>>,
    pub(crate) is_link_failing: bool,
    mirrors: u64,
    lag: u64,
    lag_seconds: u64,
    offsets_age_seconds: u64,
}

impl Alarms {
    /// A mirror that was kept after the end of its link raises no alarm.
    pub(crate) fn of(state: &State) -> Self {
        let (image, clock, mut all) = (state.shared.node.directory.image(), state.shared.clock, Self::default());
        let (link @ Some(_), now) = (image.link(), clock.now().wall) else { return all };
        for report in &millrace_server::mirror::reports(&state.shared) {
            let (id, number) = (report.partition.topic, report.partition.partition);
            let topic = image.topic_by_id(id).filter(|topic| topic.is_mirror());
            let Some(adopted) = topic.and_then(|topic| topic.adopted.as_deref()) else { continue };
            let progress = Mirror { adopted, number, link, report: Some(report) }.progress(now);
            match progress.state {
                MirrorState::Stopped => all.raise(Alarm::Stopped, id),
                MirrorState::Behind => all.raise(Alarm::Behind, id),
                _ => {}
            }
            let is_stuck = progress.copied_per_second == 0 && progress.lag_seconds >= LASTING.as_secs();
            all.is_link_failing |= report.error.is_some() && is_stuck;
            (all.mirrors, all.lag) = (all.mirrors + 1, all.lag.saturating_add(progress.lag));
            all.lag_seconds = all.lag_seconds.max(if adopted.is_copied { progress.lag_seconds } else { 0 });
        }
        if let Some(executor) = &*state.adoption.executor.lock() {
            for topic in executor.findings.stray.iter().filter_map(|stray| image.topic(&stray.topic)) {
                all.raise(Alarm::StrayWrite, topic.id);
            }
            all.is_link_failing |= executor.failing_since.is_some_and(|at| clock.instant().since(at) >= LASTING);
            all.offsets_age_seconds = executor.findings.imported_at.map_or(0, |at| seconds_since(at, now));
        }
        all
    }

    fn raise(&mut self, alarm: Alarm, topic: TopicId) {
        self.partitions.entry(alarm).or_default().push(topic);
    }

    /// Copies the figures into the metrics.
    pub(crate) fn publish(&self) {
        let count = |alarm| self.partitions.get(&alarm).map_or(0, |topics| topics.len() as u64);
        for (name, value) in [
            (names::LAG, self.lag),
            (names::LAG_SECONDS, self.lag_seconds),
            (names::LINK_FAILING, self.is_link_failing.into()),
            (names::OFFSETS_AGE, self.offsets_age_seconds),
            (names::PARTITIONS, self.mirrors),
            (names::STOPPED, count(Alarm::Stopped)),
            (names::STRAY, count(Alarm::StrayWrite)),
        ] {
            gauge!(name).set(value as f64);
        }
    }
}
