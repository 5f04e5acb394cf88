//! The executor's part of the status.

use millrace_types::{Offset, Timestamp};
use serde::{Deserialize, Serialize};

use crate::change::topics::LeftOut;

/// The results of the executor's latest rounds. They are only in its memory, so a successor finds them anew.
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
    /// The steps that have failed, and will be repeated.
    pub errors: Vec<String>,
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
