//! The names of a partition's objects (rule B2).

use std::fmt;

use millrace_types::LeaderEpoch;

/// The name of an object, a page or a manifest. Only the leader of its epoch writes it, and always with the same bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name {
    /// The leader epoch of the writer.
    pub epoch: LeaderEpoch,
    /// Rises with each name of that writer. Its claim has 0.
    pub counter: u32,
}

impl Name {
    /// Whether this is the empty object by which a leader announces itself (rule B5).
    #[must_use]
    pub const fn is_claim(self) -> bool {
        self.counter == 0
    }

    /// The name at the end of `path`, unless an outsider has put the object there.
    #[must_use]
    pub fn of(path: &str) -> Option<Self> {
        let last = path.rsplit('/').next()?;
        let (epoch, counter) = last.split_once('-')?;
        Some(Self { epoch: epoch.parse().ok()?, counter: counter.parse().ok()? })
            .filter(|name| name.to_string() == last)
    }
}

impl fmt::Display for Name {
    /// The fixed width gives a listing the order of the names.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}-{:010}", self.epoch, self.counter)
    }
}

/// The place of one partition in its topic's folder.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionPath(String);

impl PartitionPath {
    /// The place of `partition` in `folder`, which ends with a slash.
    #[must_use]
    pub fn new(folder: &str, partition: i32) -> Self {
        Self(format!("{folder}{partition}/"))
    }

    /// The partition that a name in a topic's folder stands for.
    #[must_use]
    pub fn partition_of(name: &str) -> Option<i32> {
        name.strip_suffix('/')?.parse().ok().filter(|number| *number >= 0 && name == format!("{number}/"))
    }

    /// The folder with all objects of the partition.
    #[must_use]
    pub fn folder(&self) -> &str {
        &self.0
    }

    /// The folder of the claims and manifests.
    #[must_use]
    pub fn manifests(&self) -> String {
        format!("{}manifests/", self.0)
    }

    /// The path of a claim or a manifest.
    #[must_use]
    pub fn manifest(&self, name: Name) -> String {
        format!("{}manifests/{name}", self.0)
    }

    /// The folder of the objects with records, and of the pages.
    #[must_use]
    pub fn objects(&self) -> String {
        format!("{}data/", self.0)
    }

    /// The path of an object with records, or of a page.
    #[must_use]
    pub fn data(&self, name: Name) -> String {
        format!("{}data/{name}", self.0)
    }
}
