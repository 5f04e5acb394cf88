//! The users of the reserve: all work that makes room or starts the broker (rule H1).
//!
//! The name of a file tells its user. So a new writer gets nothing until it is listed here.

use std::path::Path;

/// The folder in which a store inside the data directory writes its objects first.
const STAGING: &str = ".tmp";
/// The end of a name in that folder if the object has records.
pub const STAGED_RECORDS: &str = ".records";

/// Work that may take space from the reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum User {
    /// The write-ahead log: starts, votes, log start offsets, removals of partitions, the progress of compaction.
    Wal,
    /// The metadata: changes of settings, deletions of topics, the registration of a start.
    Metadata,
    /// The small files in the root, which a start or a stop writes.
    SmallFiles,
    /// The replay of the shared journal. It repeats the growth of segments that a power loss has undone.
    Replay,
    /// The index file and the producer snapshot of a roll, and the note of a swap.
    Roll,
    /// The new segment of a swap, by which compaction and a deletion inside a segment free the old one. Also the
    /// copies of the files that a start or `millrace repair` replaces.
    Swap,
    /// The files that a store in the data directory writes before its deletions, such as manifests.
    Store,
}

impl User {
    /// Returns the user that writes `path`. Records and all that can wait have none: preallocation, the shared journal,
    /// repairs, records that are set aside, and the graphs.
    pub(super) fn of(path: &Path, is_starting: bool) -> Option<Self> {
        let parts: Vec<&str> = path.iter().filter_map(|part| part.to_str()).collect();
        match parts[..] {
            ["qstate", ..] => Some(Self::Wal),
            ["metadata", ..] => Some(Self::Metadata),
            [name] => (!name.starts_with("history")).then_some(Self::SmallFiles),
            ["journal", _] => is_starting.then_some(Self::Replay),
            ["set-aside", "qstate" | "metadata" | "journal" | "topics" | "foreign" | "copy.tmp", ..] => {
                is_starting.then_some(Self::Swap)
            }
            ["topics", _, name] => match name.split('.').collect::<Vec<_>>()[..] {
                [_, "log"] => is_starting.then_some(Self::Replay),
                [_, "index" | "snapshot", "tmp"] | [_, "index", _, "tmp"] | ["exchange", "tmp"] => Some(Self::Roll),
                [_, "log", id, "tmp"] if id.parse::<u64>().is_ok() => Some(Self::Swap),
                _ => None,
            },
            [.., STAGING, name] => (!name.ends_with(STAGED_RECORDS)).then_some(Self::Store),
            _ => None,
        }
    }

    /// Whether the user may take all of the first MiB of the reserve. The others can need any amount, and a
    /// deletion must still work when they have taken all that they can get.
    pub(super) const fn is_essential(self) -> bool {
        !matches!(self, Self::Swap | Self::Store)
    }
}
