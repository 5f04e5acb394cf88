//! Lets only one task of a broker change a topic's fence or rely on it (rule E12).
//!
//! The claim in the metadata keeps only other brokers out. So a checked promotion, a return and the executor each hold
//! this lock from before their first look at the fence.

use std::collections::BTreeSet;

use millrace_mutation::mutation;
use millrace_types::TopicId;
use parking_lot::Mutex;

use crate::error::{Error, Result};

/// The topics whose fences the tasks of one broker are using.
#[derive(Debug, Default)]
pub struct FenceLock(Mutex<BTreeSet<TopicId>>);

/// Frees its topics when it is dropped, also with a cancelled task.
pub(crate) struct HeldFences<'a>(&'a FenceLock, BTreeSet<TopicId>);

impl FenceLock {
    /// Takes all of `topics`, or none.
    #[mutation(ShareFence => Ok(HeldFences(self, BTreeSet::new())))]
    pub(crate) fn hold(&self, topics: impl IntoIterator<Item = TopicId>) -> Result<HeldFences<'_>> {
        let wanted = BTreeSet::from_iter(topics);
        let mut held = self.0.lock();
        if !held.is_disjoint(&wanted) {
            return Err(Error::UnderWay);
        }
        held.extend(&wanted);
        Ok(HeldFences(self, wanted))
    }
}

impl Drop for HeldFences<'_> {
    fn drop(&mut self) {
        self.0.0.lock().retain(|topic| !self.1.contains(topic));
    }
}
