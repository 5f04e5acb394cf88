//! Invariant I25: a data directory never changes its cluster or its broker id. A second directory gets an id that was
//! already given out only if it asks for that id with `node.id`.
//!
//! A second directory never gets the id while the broker with that id is reachable.

use std::collections::BTreeMap;

use millrace_metadata::Image;
use millrace_types::{BrokerId, DirectoryId};

use super::violation;
use crate::observed::Violation;

const NAME: &str = "bound";

/// The cluster and the broker id of each directory on which a broker has started.
#[derive(Debug, Default)]
pub struct Bindings(BTreeMap<DirectoryId, (String, BrokerId)>);

impl Bindings {
    /// Records that `broker` of `cluster` has started on `directory`. `has_node_id` tells whether the operator has
    /// chosen the id with `node.id`.
    ///
    /// # Errors
    /// The directory had another cluster or broker id before. Or the broker id belonged to another directory, and
    /// `has_node_id` is not set.
    pub fn started(
        &mut self,
        directory: DirectoryId,
        cluster: &str,
        broker: BrokerId,
        has_node_id: bool,
    ) -> Result<(), Violation> {
        let binding = (cluster.to_owned(), broker);
        match self.0.get(&directory) {
            Some(known) if *known == binding => return Ok(()),
            Some(known) => {
                return violation(NAME, format!("{directory} was bound to {known:?}, and now to {binding:?}"));
            }
            None => {}
        }
        if let Some((other, _)) = self.0.iter().find(|(_, known)| **known == binding && !has_node_id) {
            return violation(NAME, format!("the id {broker} was given to {other} and to {directory}"));
        }
        self.0.insert(directory, binding);
        Ok(())
    }
}

/// Checks that no directory is registered or admitted with two ids.
///
/// # Errors
/// Names the directory and its ids.
pub fn check(image: &Image) -> Result<(), Violation> {
    let registered = image.brokers().values().map(|broker| (broker.directory, broker.id));
    let admitted = image.membership().admitted.iter().map(|(id, admission)| (admission.directory, *id));
    let mut ids = BTreeMap::new();
    for (directory, id) in registered.chain(admitted) {
        if let Some(other) = ids.insert(directory, id).filter(|other| *other != id) {
            return violation(NAME, format!("{directory} has the ids {other} and {id} at epoch {}", image.epoch()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_binding_is_a_violation() {
        let first = DirectoryId::from_u128(1);
        let second = DirectoryId::from_u128(2);
        let mut bindings = Bindings::default();
        assert_eq!(bindings.started(first, "a", BrokerId(1), false), Ok(()));
        assert_eq!(bindings.started(first, "a", BrokerId(1), false), Ok(()), "a restart");
        assert!(bindings.started(first, "b", BrokerId(1), false).is_err(), "another cluster");
        assert!(bindings.started(first, "a", BrokerId(2), true).is_err(), "another id");
        assert!(bindings.started(second, "a", BrokerId(1), false).is_err(), "the id is given twice");
        assert_eq!(bindings.started(second, "a", BrokerId(1), true), Ok(()), "a wiped disk with its node.id");
    }
}
