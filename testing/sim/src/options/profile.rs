//! The kinds of runs.

/// How many brokers a run has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Profile {
    /// One standalone broker.
    #[default]
    Single,
    /// A cluster of one to five brokers, as the seed decides.
    Drawn,
    /// A cluster of this many brokers.
    Brokers(usize),
    /// A cluster of this many brokers, with partition reassignments in every run.
    Moving(usize),
    /// A cluster whose brokers join and leave.
    Membership,
    /// A cluster with compaction, transactions and KIP-848 groups.
    ExactlyOnce,
    /// A cluster with a streams group.
    Streams,
    /// A cluster with logins, ACLs and quotas.
    Security,
    /// A cluster with a share group.
    Share,
    /// A cluster with a job queue on compacted, transactional and tiered topics.
    Queue,
    /// A cluster with slow jobs, and an operator who changes their queue.
    Jobs,
    /// A cluster with tiered storage.
    Tiered,
    /// A cluster with a key-value store and locks.
    Keys,
    /// A cluster that adopts another one.
    Adoption,
    /// A cluster in which all replicas have corrupt segments and journals.
    Corruption,
    /// A cluster in which write-ahead logs and metadata journals are damaged.
    Journals,
    /// A cluster that is lost, and restored from its store.
    Restore,
    /// A cluster that gets a queue by a restore or a promotion.
    Carry,
    /// A cluster with a lasting fault of one broker or one link.
    Degraded,
    /// A cluster whose brokers stall and sleep, and whose network has short outages.
    Noise,
    /// A cluster whose users call the registry, the health and other services.
    Services,
    /// A cluster with all features that need no second cluster.
    Everything,
}

impl Profile {
    /// The arguments that select this profile on the command line, each after a space.
    #[must_use]
    pub fn arguments(self) -> String {
        match self {
            Self::Single => String::new(),
            Self::Drawn => " --cluster".to_owned(),
            Self::Brokers(brokers) => format!(" --cluster {brokers}"),
            Self::Moving(brokers) => format!(" --cluster {brokers} --moves"),
            Self::Membership => " --membership".to_owned(),
            Self::ExactlyOnce => " --exactly-once".to_owned(),
            Self::Streams => " --streams".to_owned(),
            Self::Security => " --security".to_owned(),
            Self::Share => " --share".to_owned(),
            Self::Queue => " --queue".to_owned(),
            Self::Jobs => " --jobs".to_owned(),
            Self::Tiered => " --tiered".to_owned(),
            Self::Keys => " --keys".to_owned(),
            Self::Adoption => " --adoption".to_owned(),
            Self::Corruption => " --corruption".to_owned(),
            Self::Journals => " --journals".to_owned(),
            Self::Restore => " --restore".to_owned(),
            Self::Carry => " --carry".to_owned(),
            Self::Degraded => " --degraded".to_owned(),
            Self::Noise => " --noise".to_owned(),
            Self::Services => " --services".to_owned(),
            Self::Everything => " --everything".to_owned(),
        }
    }
}
