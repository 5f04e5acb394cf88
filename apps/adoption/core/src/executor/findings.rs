//! The executor's part of the status.

use std::collections::BTreeSet;

use millrace_metadata::Image;
use millrace_types::{Offset, Timestamp};
use serde::{Deserialize, Serialize};

use crate::change::topics::LeftOut;

/// The results of the executor's latest rounds. The metadata keep those that a successor may not find anew.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The time of the last read of the source's topics whose mirrors were then created.
    pub read_at: Option<Timestamp>,
    /// The time at which the offsets of the last import were read.
    pub imported_at: Option<Timestamp>,
    /// The number of groups in that import.
    pub groups: usize,
    /// Those of them that keep offsets which they have committed here.
    pub moved_groups: Vec<String>,
    /// A partition that has held the next import back for a round, such as `orders-3`.
    pub offsets_wait_for: Option<String>,
    /// The topics that are not mirrored, because their names exist here.
    pub existing: Vec<String>,
    /// The settings that do not apply here.
    pub left_out: Vec<LeftOut>,
    /// The records that the source has in promoted topics, and that are missing here.
    pub stray: Vec<Stray>,
    /// The source's ACLs and quotas that the link's user may not read, and never could.
    #[serde(default)]
    pub hidden: Vec<String>,
    /// The steps that have failed, and will be repeated.
    pub errors: Vec<String>,
}

impl Findings {
    /// Adds the findings that the metadata have kept from earlier executors.
    pub fn add_noted(&mut self, image: &Image) {
        self.imported_at = self.imported_at.max(image.imported_offsets_at());
        let known: BTreeSet<(String, i32)> = self.stray.iter().map(|one| (one.topic.clone(), one.partition)).collect();
        let noted = image.topics().filter(|topic| image.link_of(topic).is_some()).flat_map(|topic| Stray::noted(topic));
        self.stray
            .extend(noted.map(|(_, stray)| stray).filter(|one| !known.contains(&(one.topic.clone(), one.partition))));
    }
}

/// The source's records above the cut of one partition (rule E13).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stray {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first of the offsets.
    pub from: Offset,
    /// The offset after the last one.
    pub to: Offset,
}
