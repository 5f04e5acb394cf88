//! The brokers of one partition, and their encoded form.

use millrace_types::{BrokerId, DirectoryId};
use serde::{Deserialize, Serialize};

use crate::reassignment::Reassignment;

/// The brokers of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "AssignmentForm", into = "AssignmentForm")]
pub struct Assignment {
    /// The brokers that host the replicas, preferred leader first. The list is not empty and has no duplicates.
    pub replicas: Vec<BrokerId>,
    /// The broker that hosts the witness, the tie-breaking voter for an even number of replicas. It has no replica and
    /// stores no records.
    pub witness: Option<BrokerId>,
    /// The data directory ids of the replicas and then the witness, recorded when the partition was created or its last
    /// reassignment completed. They identify the initial voters.
    ///
    /// If a broker's disk is wiped afterwards, it gets a new directory id, and so is not mistaken for the original
    /// voter. The list is empty for a single replica that is not being reassigned.
    pub directories: Vec<DirectoryId>,
    /// The reassignment in progress. Until it is completed, `replicas` and `witness` keep their old values.
    pub reassignment: Option<Reassignment>,
}

/// The serialized form of an assignment: a plain list of brokers, or an object if the assignment also has a witness,
/// directory ids or a reassignment in progress.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum AssignmentForm {
    Brokers(Vec<BrokerId>),
    Voters {
        replicas: Vec<BrokerId>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        witness: Option<BrokerId>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        directories: Vec<DirectoryId>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reassignment: Option<Reassignment>,
    },
}

impl From<AssignmentForm> for Assignment {
    fn from(form: AssignmentForm) -> Self {
        match form {
            AssignmentForm::Brokers(replicas) => Self::new(replicas),
            AssignmentForm::Voters { replicas, witness, directories, reassignment } => {
                Self { replicas, witness, directories, reassignment }
            }
        }
    }
}

impl From<Assignment> for AssignmentForm {
    fn from(assignment: Assignment) -> Self {
        let Assignment { replicas, witness, directories, reassignment } = assignment;
        if directories.is_empty() && witness.is_none() && reassignment.is_none() {
            Self::Brokers(replicas)
        } else {
            Self::Voters { replicas, witness, directories, reassignment }
        }
    }
}

impl Assignment {
    /// Creates an assignment with replicas on these brokers, and no witness or directory ids.
    #[must_use]
    pub const fn new(replicas: Vec<BrokerId>) -> Self {
        Self { replicas, witness: None, directories: Vec::new(), reassignment: None }
    }

    /// The partition's initial voters: the brokers of the replicas, then the witness.
    pub fn hosts(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.replicas.iter().copied().chain(self.witness)
    }
}
