//! The table of the kinds of topics against the requests that they refuse (`docs/reference/topic_kinds.md`).
//!
//! A topic can be of several kinds. A request is refused if it would silently end a guarantee of one of them.

use std::collections::BTreeMap;

use millrace_types::ErrorCode;

pub use super::apps::keys::LOCKS;
use super::apps::{adoption, keys, queues, registry};
use super::edit::invalid;
use super::{internal_config, limits};
use crate::config::{CLEANUP_POLICY, REMOTE_LOG_DELETE_ON_DISABLE, TopicSettings, is_tiered};
use crate::image::Image;
use crate::name::{TRANSACTION_STATE, holds_state};
use crate::outcome::{ItemError, Outcome};
use crate::topic::Topic;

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
    let kinds = [
        internal,
        registry::check_request,
        adoption::check_request,
        compacted,
        tiered,
        keys::check_request,
        queues::check_request,
        under_rules,
    ];
    kinds.iter().try_for_each(|kind| kind(image, topic, request))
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

fn compacted(_: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    match request {
        Request::DeleteRecords { passes_corruption: false } if !topic.settings.allows_trimming() => {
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

pub(super) fn inherits_policy(topic: &Topic) -> bool {
    !topic.overrides.contains_key(CLEANUP_POLICY.name)
}
