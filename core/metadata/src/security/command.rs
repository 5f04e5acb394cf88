//! The commands that change users, ACLs and quotas, and their results.

use millrace_types::ScramMechanism;
use millrace_types::acl::{Acl, AclFilter};
use millrace_types::quota::{QuotaEntity, QuotaKey};
use serde::{Deserialize, Serialize};

use super::credential::{Credential, InitialUsers};
use super::quotas::Rate;
use crate::item_error::Outcome;

/// A change of users, ACLs or quotas. Each item of a list is accepted or refused on its own.
///
/// No command holds a password or a salted password, since commands travel between brokers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityCommand {
    /// Create ACLs. One that exists already is accepted and changes nothing.
    CreateAcls(Vec<Acl>),
    /// Delete the ACLs that each filter selects.
    DeleteAcls(Vec<AclFilter>),
    /// Set or delete credentials (KIP-554).
    AlterUsers(Vec<UserChange>),
    /// Set or delete quotas (KIP-546).
    AlterQuotas {
        /// The entities, in the order of the request.
        entities: Vec<QuotaChange>,
        /// Whether the command is only checked and changes nothing.
        validate_only: bool,
    },
    /// Create all of these users, unless the cluster has ever had a user.
    CreateInitialUsers(InitialUsers),
    /// Delete this user, unless the JAAS settings of a broker list it.
    DeleteUnlistedUser(String),
}

/// The changes of one user's credentials. Either all of them take effect, or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserChange {
    /// The user's name, without `User:`.
    pub name: String,
    /// The new credential for each mechanism; `None` deletes the present one.
    pub credentials: Vec<(ScramMechanism, Option<Credential>)>,
}

impl UserChange {
    /// If this replaces one of two credentials with [one password](ScramMechanism::PAIRED_SALT_LEN), returns the
    /// mechanism of the other. That one is deleted, since it would keep the old password valid.
    #[must_use]
    pub fn outdates(&self, security: &super::Security) -> Option<ScramMechanism> {
        let [(mechanism, Some(new))] = &self.credentials[..] else { return None };
        let other = *ScramMechanism::EVERY.iter().find(|other| *other != mechanism)?;
        let paired =
            |one| security.credential(&self.name, one).filter(|it| it.salt.len() == ScramMechanism::PAIRED_SALT_LEN);
        (paired(*mechanism)? != new && paired(other).is_some()).then_some(other)
    }
}

/// The changes of one entity's quotas. Either all of them take effect, or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaChange {
    /// The entity.
    pub entity: QuotaEntity,
    /// The new value of each quota; `None` deletes the present one.
    pub rates: Vec<(QuotaKey, Option<Rate>)>,
}

/// The result of a [`SecurityCommand`] that was not refused as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityResult {
    /// For each ACL, user or entity in the order of the command: whether it has changed anything.
    Altered(Vec<Outcome<bool>>),
    /// For each filter in the order of the command: the ACLs that it has selected, which are now deleted.
    DeletedAcls(Vec<Outcome<Vec<Acl>>>),
    /// The cluster has users.
    InitialUsers {
        /// Whether this command has created them.
        created: bool,
    },
}
