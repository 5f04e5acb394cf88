//! The topics of an administrative request that are refused before the request reaches the metadata core.

use std::collections::BTreeMap;

use millrace_metadata::{ItemError, Outcome};
use millrace_types::ErrorCode;

use super::Context;
use super::access::Resource;

/// The refused topics, by name.
#[derive(Default)]
pub(super) struct RefusedTopics(BTreeMap<String, ItemError>);

impl RefusedTopics {
    /// Refuses the topic `name` with `code`.
    pub(super) fn add(&mut self, name: &str, code: ErrorCode) {
        let error =
            if code == ErrorCode::InvalidRequest { named_twice() } else { ItemError::new(code, code.message()) };
        self.refuse(name, error);
    }

    /// Refuses the topic `name` with `error`. A topic that is named twice gets one `INVALID_REQUEST`, as in Kafka.
    pub(super) fn refuse(&mut self, name: &str, error: ItemError) {
        self.0.entry(name.to_owned()).and_modify(|known| *known = named_twice()).or_insert(error);
    }

    /// Refuses the topic `name` unless `is_allowed`, and returns `is_allowed`.
    pub(super) fn unless(&mut self, is_allowed: bool, name: &str) -> bool {
        if !is_allowed {
            self.add(name, ErrorCode::TopicAuthorizationFailed);
        }
        is_allowed
    }

    /// Refuses the topic `name` if it has an injected error, and returns whether it has.
    pub(super) fn injects(&mut self, cx: &Context<'_>, name: &str) -> bool {
        cx.injected(Resource::Topic(name)).inspect_err(|error| self.add(name, *error)).is_err()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns each topic with its error.
    pub(super) fn outcomes<T>(self) -> impl Iterator<Item = (String, Outcome<T>)> {
        self.0.into_iter().map(|(name, error)| (name, Err(error)))
    }
}

fn named_twice() -> ItemError {
    ItemError::new(ErrorCode::InvalidRequest, "The topic is named twice.")
}
