//! Tells the health, the metrics and the explanations how the mirrors stand.

use std::ops::Range;

use futures_util::future::LocalBoxFuture;
use millrace_metadata::{Image, Topic};
use millrace_services::app::Mirrors;
use millrace_services::caller::Caller;
use millrace_services::mirrors::{Alarms, MirrorFacts, TopicMirrors};

use super::alarms;
use super::gather::{AdoptionQuery, gather};

const STRAY_WRITE: &str =
    "The source has records above the cut, which are missing here. `millrace adopt status` names them.";

/// The state of the link, as the brokers report it.
pub(crate) struct LinkState;

impl Mirrors for LinkState {
    fn alarms(&self, broker: &Caller) -> Alarms {
        alarms::of(broker)
    }

    fn of_topic<'a>(
        &self,
        caller: &'a Caller,
        image: &'a Image,
        topic: &'a Topic,
        numbers: Range<i32>,
    ) -> LocalBoxFuture<'a, TopicMirrors> {
        Box::pin(async move {
            let reports = gather(caller, AdoptionQuery { topic: Some(topic.id), findings: !topic.is_mirror() }).await;
            let now = caller.host.now().wall;
            let bytes_per_second = image.adopt_bytes_per_second();
            let mut found = TopicMirrors::default();
            for mirror in numbers.clone().filter_map(|number| reports.mirror(image, topic, number)) {
                let facts = MirrorFacts { progress: mirror.progress(now), cause: mirror.cause(), bytes_per_second };
                found.partitions.insert(mirror.number, facts);
            }
            if reports.findings.stray.iter().any(|one| one.topic == *topic.name && numbers.contains(&one.partition)) {
                found.notes.push(STRAY_WRITE.to_owned());
            }
            found
        })
    }

    fn has_read_source<'a>(&self, caller: &'a Caller) -> LocalBoxFuture<'a, bool> {
        Box::pin(async {
            gather(caller, AdoptionQuery { topic: None, findings: true }).await.findings.read_at.is_some()
        })
    }
}
