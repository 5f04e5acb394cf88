//! The changes of users, ACLs and quotas in an entry of the metadata log.

use millrace_types::acl::Acl;
use millrace_types::quota::EntityName;
use millrace_types::{ScramMechanism, Secret};
use serde::{Deserialize, Serialize};

use super::acls::Acls;
use super::credential::{UserCredential, base64_secret};
use super::quotas::Quota;

/// One change of [`super::Security`]. A release without security refuses the entry, because skipping a DENY or a
/// deleted user would let the wrong clients in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SecurityChange {
    /// Sets the secret from which brokers make up the salts of unknown users. It comes with the first user.
    SetDecoySecret(DecoySecret),
    /// Creates or replaces credentials.
    SetCredentials(Vec<UserCredential>),
    /// Removes credentials, each given by its user and its mechanism.
    RemoveCredentials(Vec<(String, ScramMechanism)>),
    /// Creates ACLs, or takes the link's mark off.
    AddAcls(Vec<Acl>),
    /// Deletes ACLs.
    RemoveAcls(Vec<Acl>),
    /// Replaces all quotas of each entity. An entity without quotas is removed. The link's mark comes off.
    SetQuotas(Vec<Quota>),
    /// As `AddAcls`, but marks the ACLs as the link's (rule E9).
    CopyAcls(Vec<Acl>),
    /// As `SetQuotas`, but marks the entities as the link's.
    CopyQuotas(Vec<Quota>),
}

/// Random bytes that all brokers of a cluster share. See [`super::Security::decoy_secret`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecoySecret(#[serde(with = "base64_secret")] pub Secret<Vec<u8>>);

impl SecurityChange {
    /// The approximate size of the encoded change in bytes.
    pub(crate) fn approximate_size(&self) -> usize {
        let name_len = |name: &Option<EntityName>| match name {
            Some(EntityName::Named(name)) => name.len(),
            Some(EntityName::Default) | None => 0,
        };
        match self {
            Self::SetDecoySecret(_) => 64,
            Self::SetCredentials(users) => {
                users.iter().map(|user| 256 + user.name.len() + 2 * user.credential.salt.len()).sum()
            }
            Self::RemoveCredentials(users) => users.iter().map(|(name, _)| 32 + name.len()).sum(),
            Self::AddAcls(acls) | Self::RemoveAcls(acls) | Self::CopyAcls(acls) => {
                acls.iter().map(|acl| 160 + Acls::text_bytes_of(acl)).sum()
            }
            Self::SetQuotas(quotas) | Self::CopyQuotas(quotas) => {
                quotas.iter().map(|quota| 192 + name_len(&quota.entity.user) + name_len(&quota.entity.client_id)).sum()
            }
        }
    }
}
