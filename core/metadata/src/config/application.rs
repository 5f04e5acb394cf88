//! The applications that a build of the broker may have.

use std::fmt;

/// An application on the log. Its code is in `apps/`, and its stored records and settings are in this crate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Application {
    /// The schema registry.
    Registry,
    /// Backups, restore points and restores.
    Backup,
    /// The adoption of another cluster.
    Adoption,
    /// Job queues.
    Queues,
    /// Keys and locks.
    Keys,
}

impl Application {
    /// All applications.
    pub const ALL: [Self; 5] = [Self::Registry, Self::Backup, Self::Adoption, Self::Queues, Self::Keys];

    /// The name of its folder, and of its Cargo feature.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Registry => "registry",
            Self::Backup => "backup",
            Self::Adoption => "adoption",
            Self::Queues => "queues",
            Self::Keys => "keys",
        }
    }

    /// The cause of a refusal by a build without this application.
    #[must_use]
    pub fn absence(self) -> String {
        format!("this build lacks the application `{self}`")
    }
}

impl fmt::Display for Application {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
