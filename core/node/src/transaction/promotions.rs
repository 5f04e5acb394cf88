//! Tells a coordinator from the metadata which of its imported ids count (adoption E17).

use std::collections::BTreeSet;

use millrace_coordinator::transaction::{NamedPartition, Promotions, Standing};
use millrace_types::{ProducerId, Timestamp};

use crate::front_state::FrontState;

impl Promotions for FrontState {
    fn standing(&self, read: u64, producer: ProducerId, open: &BTreeSet<NamedPartition>) -> Standing {
        let image = self.directory.image();
        if image.epoch() < read {
            return Standing::Waiting;
        }
        if open.is_empty() {
            return match image.imported_ids().unwrap_or_default() {
                ids if read <= ids.void => Standing::Void,
                ids if read <= ids.valid => Standing::Carried,
                _ if image.unsorted_topics().any(|topic| image.feeds(topic)) => Standing::Waiting,
                _ => Standing::Void,
            };
        }
        let mut standing = Standing::Void;
        // A deleted topic needs no marker, so the others decide.
        for topic in open.iter().filter_map(|(name, _)| image.topic(name)) {
            if image.feeds(topic) {
                standing = Standing::Waiting;
            } else if !topic.settings.carried.as_ref().is_some_and(|carried| carried.contains(&producer)) {
                return Standing::Void;
            } else if standing == Standing::Void {
                standing = Standing::Carried;
            }
        }
        standing
    }

    fn has_copied_since(&self, time: Timestamp) -> bool {
        let image = self.directory.image();
        image.imported_ids().is_some() && image.promoted_level_at().is_some_and(|at| at > time)
    }
}
