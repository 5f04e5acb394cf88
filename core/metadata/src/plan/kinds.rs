//! The table of the kinds of topics against the requests that they refuse (`docs/reference/topic_kinds.md`).
//!
//! A topic can be of several kinds. A request is refused if it would silently end a guarantee of one of them.

use std::collections::BTreeMap;

use millrace_types::ErrorCode;

use super::apps::adoption;
use super::edit::invalid;
use super::{internal_config, limits, stakes, tiering};
use crate::config::{CLEANUP_POLICY, QUEUE_GUARD_ENABLE, REMOTE_LOG_DELETE_ON_DISABLE, TopicSettings, is_tiered};
use crate::image::Image;
use crate::name::{TRANSACTION_STATE, holds_state};
use crate::outcome::{ItemError, Outcome};
use crate::topic::Topic;

/// The store that `millrace lock` creates on its first use, also under a team's prefix.
pub const LOCKS: &str = "millrace-locks";

/// The things that a client can ask of an existing topic, reads aside.
#[derive(Debug, Clone, Copy)]
pub enum Request<'a> {
    /// Append records.
    Produce {
        /// Whether the client is a broker of this cluster.
        is_broker: bool,
    },
    /// Add a partition to a transaction, or write a marker.
    Transact,
    /// Raise the log start offset.
    DeleteRecords {
        /// Whether that gives up corrupt records which no replica can repair. Every cleanup policy allows this.
        passes_corruption: bool,
    },
    /// Add partitions.
    AddPartitions,
    /// Delete the topic.
    Delete,
    /// Replace the topic's settings with these, each of which is valid.
    Configure(&'a BTreeMap<String, String>),
    /// Change the brokers' `log.cleanup.policy`.
    Inherit {
        /// Whether the new policy has `compact`.
        compacts: bool,
    },
}

/// Refuses `request` if a kind of `topic` does not allow it.
///
/// # Errors
/// The first refusal, with its reason.
pub fn check(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    [internal, of_registry, mirror, compacted, tiered, with_keys, with_jobs, under_rules]
        .iter()
        .try_for_each(|kind| kind(image, topic, request))
}

fn internal(_: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    let name = &*topic.name;
    let text = match request {
        _ if !topic.internal => return Ok(()),
        Request::Produce { .. } | Request::DeleteRecords { .. } => {
            format!("Clients cannot change the records of the internal topic '{name}'.")
        }
        Request::Transact if name == TRANSACTION_STATE => {
            format!("The internal topic '{name}' cannot be part of a transaction.")
        }
        // The hash of a group's name modulo the number of partitions selects the partition with its offsets.
        Request::AddPartitions if holds_state(name) => {
            format!("The number of partitions of the internal topic '{name}' cannot be changed.")
        }
        Request::Delete if holds_state(name) => {
            format!("Topic '{name}' is internal to the cluster and cannot be deleted.")
        }
        Request::Configure(overrides) => return internal_config::check_fixed(name, overrides),
        _ => return Ok(()),
    };
    Err(ItemError::new(ErrorCode::InvalidTopicException, text))
}

fn of_registry(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    match request {
        Request::Configure(new) if tiering::is_only_change(&topic.overrides, new) => Ok(()),
        Request::Delete | Request::AddPartitions if topic.is_mirror() => Ok(()),
        Request::Produce { is_broker: false } | Request::AddPartitions | Request::Delete | Request::Configure(_) => {
            internal_config::check_not_of_registry(image, &topic.name)
        }
        _ => Ok(()),
    }
}

/// Only the source changes a mirror (rule E7).
fn mirror(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    match request {
        _ if !topic.is_mirror() => Ok(()),
        Request::Delete | Request::Inherit { .. } => Ok(()),
        Request::Configure(overrides) => adoption::check_own_keys(image, topic, overrides),
        _ => Err(image.mirror_refusal(topic)),
    }
}

fn compacted(_: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    match request {
        Request::DeleteRecords { passes_corruption: false } if !topic.settings.delete => {
            let text = format!("The cleanup.policy of topic '{}' lacks delete.", topic.name);
            Err(ItemError::new(ErrorCode::PolicyViolation, text))
        }
        _ => Ok(()),
    }
}

fn tiered(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    const WHY: &str = "cannot become compacted, because some of its records may be only in the remote store";
    let name = &topic.name;
    match request {
        _ if !topic.is_tiered() => Ok(()),
        Request::Configure(new) if !is_tiered(new) && !REMOTE_LOG_DELETE_ON_DISABLE.is_true_in(new) => Err(invalid(
            "It is invalid to disable remote storage without deleting remote data. If you want to keep the remote data \
             and turn to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If you want \
             to disable remote storage and delete all remote data, please set \
             `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
        )),
        _ if topic.settings.compact => Ok(()),
        Request::Configure(new) if is_tiered(new) && TopicSettings::resolve(new, &image.layers()).compact => {
            let policy = new.get(CLEANUP_POLICY.name).map_or("", String::as_str);
            Err(invalid(&format!("Invalid value {policy} for configuration cleanup.policy: a tiered topic {WHY}")))
        }
        Request::Inherit { compacts: true } if inherits_policy(topic) => {
            let text = format!("The tiered topic '{name}' {WHY}. Set its own cleanup.policy first.");
            Err(ItemError::new(ErrorCode::InvalidRequest, text))
        }
        _ => Ok(()),
    }
}

fn with_keys(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    const UNREADABLE: &str = "without compact in cleanup.policy, its keys could not be read any more";
    let old = &topic.settings;
    let (code, cause) = match request {
        _ if !has_keys(old, topic.is_tiered()) => return Ok(()),
        Request::AddPartitions => {
            (ErrorCode::InvalidPartitions, "clients would send a key to another partition, where a held lock is free")
        }
        Request::Delete if topic.name.ends_with(LOCKS) && !topic.is_mirror() => {
            (ErrorCode::PolicyViolation, "the next lock would create it anew, with all held locks free")
        }
        Request::Inherit { compacts: false } if old.compact && inherits_policy(topic) => {
            let text = format!("Topic '{}' is a store: {UNREADABLE}. Set its own cleanup.policy first.", topic.name);
            return Err(ItemError::new(ErrorCode::InvalidRequest, text));
        }
        Request::Configure(overrides) => match TopicSettings::resolve(overrides, &image.layers()) {
            new if new.conditional_bytes.is_none_or(|bytes| bytes == 0) => return Ok(()),
            new if old.compact && !new.compact => (ErrorCode::InvalidConfig, UNREADABLE),
            new if has_keys(&new, is_tiered(overrides)) => return Ok(()),
            _ => (
                ErrorCode::InvalidConfig,
                "with tiered storage and without compaction, its old keys would not be on the disk",
            ),
        },
        _ => return Ok(()),
    };
    let name = &topic.name;
    let text =
        format!("Topic '{name}' has conditions on keys: {cause}. Set conditional.append.max.bytes=0 to give them up.");
    Err(ItemError::new(code, text))
}

/// Compaction would also drop the jobs to come. The requests that harm only present ones are in [`stakes`].
fn with_jobs(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    let Request::Configure(overrides) = request else { return Ok(()) };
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

fn under_rules(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    match request {
        Request::Delete | Request::DeleteRecords { passes_corruption: false } => {
            image.defaults().rules.check_deletion(&topic.name)
        }
        Request::Configure(new) => {
            limits::check_settings(image, &topic.name, topic.partitions.len(), Some(&topic.overrides), new)
        }
        _ => Ok(()),
    }
}

fn inherits_policy(topic: &Topic) -> bool {
    !topic.overrides.contains_key(CLEANUP_POLICY.name)
}

/// Whether the replicas know the last record of each key. Only a compacted topic keeps its whole log on the disk when it
/// is tiered (rule B17).
fn has_keys(settings: &TopicSettings, is_tiered: bool) -> bool {
    settings.conditional_bytes.is_some_and(|bytes| bytes > 0) && (settings.compact || !is_tiered)
}
