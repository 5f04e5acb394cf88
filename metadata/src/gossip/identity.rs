//! The names of processes in gossip. Of two names for one broker, the greater is the newer (membership G6).

use millrace_mutation::mutation;
use millrace_types::{BrokerId, Incarnation};

/// One process of a broker. Later processes of a broker compare greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    /// The broker.
    pub broker: BrokerId,
    /// [`crate::Image::start_of`] as the process knows it. The number grows also when the disk is replaced.
    pub start: u64,
    /// The number of the start on its data directory. It orders the starts that the metadata log has not registered.
    pub incarnation: Incarnation,
}

/// A member of SWIM. A member that was declared down stays down, so a living process returns under a new identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity {
    pub(super) process: Process,
    /// How often the process has returned.
    pub(super) renewal: u32,
}

impl Identity {
    /// The identity with which a process begins.
    pub(super) const fn first(process: Process) -> Self {
        Self { process, renewal: 0 }
    }

    pub(super) const fn broker(&self) -> BrokerId {
        self.process.broker
    }
}

impl foca::Identity for Identity {
    type Addr = BrokerId;

    fn renew(&self) -> Option<Self> {
        Some(Self { renewal: self.renewal.checked_add(1)?, ..*self })
    }

    fn addr(&self) -> BrokerId {
        self.broker()
    }

    /// Membership G6: the newest process of a broker wins, in whatever order the rumours arrive.
    #[mutation(OldestStartWins => self.process < other.process || (self.process == other.process && self > other))]
    fn win_addr_conflict(&self, other: &Self) -> bool {
        self > other
    }
}
