//! The problems of adoption that one broker knows, for its metrics and for the cluster's verdict.

use std::time::Duration;

use millrace_services::caller::Caller;
use millrace_services::mirrors::{Alarm, Alarms, MirrorState};
use millrace_types::TopicId;

use super::connect::own_reports;
use super::gather::LastRound;
use super::progress::{Mirror, seconds_since};

/// Each election at the source causes errors, so only those that last for this time are an alarm.
const MIN_ERROR_AGE: Duration = Duration::from_secs(30);

/// A mirror that was kept after the end of its link raises no alarm.
pub(super) fn of(broker: &Caller) -> Alarms {
    let image = broker.node.directory.image();
    let clock = &broker.host;
    let mut all = Alarms::default();
    let (link @ Some(_), now) = (image.link(), clock.now().wall) else { return all };
    for report in &own_reports(broker) {
        let id = report.partition.topic;
        let number = report.partition.partition;
        let topic = image.topic_by_id(id).filter(|topic| topic.is_mirror());
        let Some(adopted) = topic.and_then(|topic| topic.adopted.as_deref()) else { continue };
        let progress = Mirror { adopted, number, link, report: Some(report) }.progress(now);
        match progress.state {
            MirrorState::Stopped => raise(&mut all, Alarm::Stopped, id),
            MirrorState::Behind => raise(&mut all, Alarm::Behind, id),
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
            raise(&mut all, Alarm::StrayWrite, topic.id);
        }
        all.is_link_failing |= executor.failing_since.is_some_and(|at| clock.instant().since(at) >= MIN_ERROR_AGE);
        all.offsets_age_seconds = findings.imported_at.map_or(0, |at| seconds_since(at, now));
    }
    all
}

fn raise(all: &mut Alarms, alarm: Alarm, topic: TopicId) {
    all.partitions.entry(alarm).or_default().push(topic);
}
