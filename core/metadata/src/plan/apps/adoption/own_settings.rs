//! The settings of a mirror that this cluster decides: the operator's keys, and the number of replicas (rule E9).

use crate::config::{DEFAULT_REPLICATION_FACTOR, PREALLOCATE, UNCLEAN_RECOVERY_STRATEGY, derived};
use crate::image::Image;
use crate::outcome::{ItemError, Outcome};
use crate::plan::edit::Configs;
use crate::topic::Topic;

/// The reason why a key stays the operator's on a mirror, if it does.
pub(super) fn why_own(key: &str) -> Option<&'static str> {
    match key.split('.').next() {
        Some("flush" | "ack") => Some("this cluster keeps its own durability"),
        Some("remote" | "local") => Some("this cluster has its own tiered storage"),
        Some(first) if first == "file" || first == PREALLOCATE.name => Some("it concerns the source's disks"),
        Some("leader" | "follower") => Some("it names the source's brokers"),
        _ => (key == UNCLEAN_RECOVERY_STRATEGY.name).then_some("this cluster keeps its own durability"),
    }
}

pub(super) fn of_link(configs: &Configs) -> impl Iterator<Item = (&String, &String)> {
    configs.iter().filter(|(key, _)| why_own(key).is_none())
}

/// Joins the link's keys of `carried` with the operator's keys of `topic`.
pub(super) fn with_own_keys(carried: &Configs, topic: Option<&Topic>) -> Configs {
    let own = topic.into_iter().flat_map(|topic| &topic.overrides).filter(|(key, _)| why_own(key).is_some());
    of_link(carried).chain(own).map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Refuses a client's `new` overrides of a mirror if they change a key of the link.
pub(super) fn check_own_keys(image: &Image, topic: &Topic, new: &Configs) -> Outcome<()> {
    let old = &topic.overrides;
    match of_link(new)
        .chain(of_link(old))
        .find(|(key, _)| key.as_str() != derived::ENTRY && old.get(*key) != new.get(*key))
    {
        Some((key, _)) if topic.is_mirror() => {
            let ItemError { code, message } = image.mirror_refusal(topic);
            Err(ItemError::new(code, format!("{key} follows the source. {message}")))
        }
        _ => Ok(()),
    }
}

/// The replicas of a new mirror: our default, but no fewer than at the source, as far as brokers exist.
pub(super) fn replication_factor(image: &Image, at_source: i16) -> i16 {
    let brokers = i16::try_from(image.data_brokers().count()).unwrap_or(i16::MAX);
    image.replication_factor(DEFAULT_REPLICATION_FACTOR).max(at_source.min(brokers))
}
