//! The rules for queues, and for the topics that hold their jobs.

pub(super) mod settings;
pub mod stakes;

use std::cell::OnceCell;
use std::collections::BTreeMap;

use millrace_types::ErrorCode;

use crate::config::{
    QUEUE_GUARD_ENABLE, QUEUE_NAMES, SHARE_TOPICS, TopicSettings, derived, escape_queue_name, protects_jobs,
};
use crate::image::Image;
use crate::membership::Feature;
use crate::outcome::{ItemError, Outcome};
use crate::plan::edit::{Configs, invalid};
use crate::plan::kinds::Request;
use crate::plan::topic_config;
use crate::topic::Topic;

/// Refuses the requests that would also harm the jobs to come. Those that harm only present ones are in [`stakes`].
pub(in crate::plan) fn check_request(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    match request {
        Request::Configure(overrides) => check_compaction(image, topic, overrides),
        Request::Delete if topic.settings.is_scheduled && !topic.is_mirror() => check_deletion(image, topic),
        _ => Ok(()),
    }
}

/// The delays are a setting of the topic, so they would end with it.
fn check_deletion(image: &Image, topic: &Topic) -> Outcome<()> {
    match topic.settings.queues.iter().find(|id| image.is_queue(id)) {
        Some(queue) if stakes::is_guarded(image, &topic.overrides) => Err(ItemError::new(
            ErrorCode::PolicyViolation,
            format!(
                "Topic '{}' holds the delayed jobs of queue '{queue}'. A producer would create it again without \
                 delays, and its jobs would run at once. Purge the queue, or delete it first. To force the deletion, \
                 set {QUEUE_GUARD_ENABLE}=false.",
                topic.name
            ),
        )),
        _ => Ok(()),
    }
}

fn check_compaction(image: &Image, topic: &Topic, overrides: &Configs) -> Outcome<()> {
    let new = TopicSettings::resolve(overrides, &image.layers());
    let has_jobs = new.queues.iter().any(|id| image.is_queue(id));
    if has_jobs && new.compact && !topic.settings.compact && stakes::is_guarded(image, overrides) {
        return Err(invalid(&format!(
            "Topic '{}' holds the jobs of a queue: compaction would drop each job whose key has a later one. To force \
             the change, set {QUEUE_GUARD_ENABLE}=false too.",
            topic.name
        )));
    }
    Ok(())
}

/// Completes the settings of the topics that one command creates.
pub(in crate::plan) struct NewTopicSettings<'a> {
    image: &'a Image,
    /// The queues that list each name in `share.topics`.
    readers: OnceCell<BTreeMap<String, Vec<&'a str>>>,
}

impl<'a> NewTopicSettings<'a> {
    pub(in crate::plan) const fn new(image: &'a Image) -> Self {
        Self { image, readers: OnceCell::new() }
    }

    /// Names the queues that await the topic `name`, so that retention spares even its first jobs.
    pub(in crate::plan) fn complete(&self, name: &str, overrides: Configs) -> Configs {
        let readers = self.readers.get_or_init(|| readers(self.image));
        let queues = readers.get(name).into_iter().flatten().filter(|id| self.image.may_bind(id, name, &overrides));
        let names: Vec<_> = queues.map(|id| escape_queue_name(id)).collect();
        if names.is_empty() {
            return overrides;
        }
        let mut named = overrides.clone();
        derived::add(&mut named, QUEUE_NAMES.name, &names.join(","));
        // Too many queues must not prevent the creation. `queue describe` reports those that a topic lacks.
        topic_config::check(name, named, self.image).unwrap_or(overrides)
    }
}

fn readers(image: &Image) -> BTreeMap<String, Vec<&str>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    let is_supported = image.membership().supports(Feature::SlowJobs);
    for (id, own) in image.group_configs().iter().filter(|(_, own)| is_supported && protects_jobs(own)) {
        for name in SHARE_TOPICS.set_in(own).unwrap_or_default() {
            all.entry(name).or_default().push(id.as_str());
        }
    }
    all
}
