//! Wrappers that compare topics by id or by name, and a wrapper under which colliding topic names compare equal.
//!
//! The wrappers hold a reference to the topic and no copy of its name, since an image is cloned for every change.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::sync::Arc;

use millrace_types::TopicId;

use crate::shards;
use crate::topic::Topic;

/// Wraps a topic so that it is compared by id only.
#[derive(Debug, Clone)]
pub(crate) struct ById(pub(crate) Arc<Topic>);

impl ById {
    /// The hash of a topic id.
    pub(crate) fn hash(id: TopicId) -> u64 {
        shards::hash(id.0.into_bytes().into_iter())
    }
}

impl Borrow<TopicId> for ById {
    fn borrow(&self) -> &TopicId {
        &self.0.id
    }
}

impl Ord for ById {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.id.cmp(&other.0.id)
    }
}

impl PartialOrd for ById {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ById {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ById {}

/// Wraps a topic so that it is compared by name only.
#[derive(Debug, Clone)]
pub(crate) struct ByName(pub(crate) Arc<Topic>);

impl ByName {
    /// The hash of a name.
    pub(crate) fn hash(name: &str) -> u64 {
        shards::hash(name.bytes())
    }
}

impl Borrow<str> for ByName {
    fn borrow(&self) -> &str {
        &self.0.name
    }
}

impl Ord for ByName {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.name.cmp(&other.0.name)
    }
}

impl PartialOrd for ByName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByName {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ByName {}

/// Wraps a topic name so that colliding names compare equal. Metric names replace `.` by `_`, so `a.b` and `a_b`
/// collide.
#[derive(Debug, Clone)]
pub(crate) struct ByCollidingName(pub(crate) Arc<str>);

impl ByCollidingName {
    /// Whether the topic name contains `.` or `_`, and so can collide with another topic name.
    pub(crate) fn is_possible(name: &str) -> bool {
        name.contains(['.', '_'])
    }

    /// The hash of a name. Names that collide have the same hash.
    pub(crate) fn hash(&self) -> u64 {
        shards::hash(self.unified())
    }

    fn unified(&self) -> impl Iterator<Item = u8> + '_ {
        self.0.bytes().map(|byte| if byte == b'.' { b'_' } else { byte })
    }
}

impl Ord for ByCollidingName {
    fn cmp(&self, other: &Self) -> Ordering {
        self.unified().cmp(other.unified())
    }
}

impl PartialOrd for ByCollidingName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByCollidingName {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ByCollidingName {}
