//! The conditions of a promotion that fail (rule E13).

use std::collections::BTreeMap;

use crate::error::{Error, some_of};

/// A condition that fails for a partition, a group or a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Written,
    OpenTransaction,
    NotLevel,
    NoReport,
    NotAtSource,
    Stopped,
    NotCompared,
    PartitionCount,
    NameTaken,
    MissingUser,
    Members,
}

impl Fault {
    const fn text(self) -> &'static str {
        match self {
            Self::Written => "the source still takes writes (stop the producers; --fence stops all but super users)",
            Self::OpenTransaction => "a transaction is open at the source",
            Self::NotLevel => "the mirror is not level with the source",
            Self::NoReport => "no leader answers here",
            Self::NotAtSource => "the source has deleted the topic, or hides it from the link's user",
            Self::Stopped => "the mirror has stopped (use recopy or --accept-loss)",
            Self::NotCompared => "the last batch is not yet compared with that of the source's leader",
            Self::PartitionCount => "the numbers of partitions differ",
            Self::NameTaken => "topics are not mirrored, since their names exist here (use recopy, or promote by name)",
            Self::MissingUser => "SCRAM users of the source have no password here",
            Self::Members => "groups still have members at the source",
        }
    }
}

/// The failing conditions of one look, and the reads and changes that have failed in it.
#[derive(Default)]
pub(super) struct Faults {
    items: BTreeMap<Fault, Vec<String>>,
    pub(super) errors: Vec<Error>,
}

impl Faults {
    pub(super) fn add(&mut self, fault: Fault, item: String) {
        self.items.entry(fault).or_default().push(item);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty() && self.errors.is_empty()
    }

    /// Whether a fault needs the operator, so that waiting cannot help.
    pub(super) fn is_lasting(&self) -> bool {
        self.items
            .keys()
            .any(|fault| matches!(fault, Fault::Stopped | Fault::NameTaken | Fault::MissingUser | Fault::Members))
            || self.errors.iter().any(|error| match error {
                Error::Source(error) => !error.is_retriable(),
                Error::Here(_) => false,
                Error::Forbidden(..) | Error::Invalid(_) | Error::NoLink | Error::Refused(_) => true,
            })
    }

    /// One line for each condition.
    pub(super) fn conditions(&self) -> impl Iterator<Item = String> {
        self.items.iter().map(|(fault, items)| format!("{}: {}", fault.text(), some_of(items)))
    }
}
