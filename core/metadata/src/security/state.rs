//! The users, ACLs and quotas of an image.

use std::sync::Arc;

use millrace_types::ScramMechanism;
use millrace_types::acl::Acl;
use millrace_types::quota::{QuotaEntity, QuotaKey};

use super::acls::Acls;
use super::change::{DecoySecret, SecurityChange};
use super::credential::{Credential, UserCredential};
use super::host::canonical_entity;
use super::quotas::{Quota, Quotas};
use super::sorted::Sorted;

/// The most items in one change of a snapshot. A snapshot is split into parts only between changes.
const ITEMS_PER_CHANGE: usize = 64;

/// The replicated state of security. It stays empty until the first upgrade is finalized.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Security {
    decoy: DecoySecret,
    credentials: Sorted<UserCredential>,
    acls: Acls,
    quotas: Quotas,
    /// The marks of the ACLs and quotas that the link has copied. It changes no others (rule E9).
    copied_acls: Sorted<Acl>,
    copied_quotas: Sorted<QuotaEntity>,
}

fn order(user: &UserCredential) -> (&str, ScramMechanism) {
    (&user.name, user.mechanism)
}

impl Security {
    /// The credential of `user` for `mechanism`.
    #[must_use]
    pub fn credential(&self, user: &str, mechanism: ScramMechanism) -> Option<&Credential> {
        self.credentials.get(|known| order(known).cmp(&(user, mechanism))).map(|known| &known.credential)
    }

    /// All credentials, sorted by user and then by mechanism.
    pub fn credentials(&self) -> impl Iterator<Item = &UserCredential> {
        self.credentials.iter()
    }

    /// The number of credentials. A user has one or two.
    #[must_use]
    pub const fn credential_count(&self) -> usize {
        self.credentials.len()
    }

    /// Whether any user has a credential.
    #[must_use]
    pub const fn has_users(&self) -> bool {
        self.credentials.len() > 0
    }

    /// Whether the cluster has ever had a user. Its first user brings the decoy secret, which is never removed.
    #[must_use]
    pub fn has_had_users(&self) -> bool {
        !self.decoy_secret().is_empty()
    }

    /// Returns the secret from which a broker makes up the salt of an unknown user (security S7).
    ///
    /// All brokers have the same secret, so comparing their salts does not show which users exist. It is empty until
    /// the first user is created, and never changes afterwards.
    #[must_use]
    pub fn decoy_secret(&self) -> &[u8] {
        self.decoy.0.expose()
    }

    /// The ACLs.
    #[must_use]
    pub const fn acls(&self) -> &Acls {
        &self.acls
    }

    /// Returns the quota `key` of a client, and the entity that sets it. `user` is the name without `User:`.
    ///
    /// The user decides first: its own entities, then those of the default user, then those without a user. Within each
    /// of the three, the client id decides in the same way (security S15).
    #[must_use]
    pub fn quota(&self, key: QuotaKey, user: &str, client_id: &str) -> Option<(f64, &QuotaEntity)> {
        self.quotas.of_client(key, user, client_id)
    }

    /// Returns the new connections per second that the address `ip` may open: its own quota, or else the default.
    #[must_use]
    pub fn ip_quota(&self, ip: &str) -> Option<f64> {
        self.quotas.of_ip(ip)
    }

    /// Whether any entity has a quota.
    #[must_use]
    pub const fn has_quotas(&self) -> bool {
        self.quotas.len() > 0
    }

    /// The entities that have a quota.
    pub fn quotas(&self) -> impl Iterator<Item = &Quota> {
        self.quotas.iter()
    }

    /// The number of entities that have a quota.
    #[must_use]
    pub const fn quota_count(&self) -> usize {
        self.quotas.len()
    }

    /// The quotas that are set for exactly this entity.
    #[must_use]
    pub fn quotas_of(&self, entity: &QuotaEntity) -> Option<&Quota> {
        self.quotas.get(entity)
    }

    /// The ACLs that belong to the link.
    pub fn copied_acls(&self) -> impl Iterator<Item = &Acl> {
        self.copied_acls.iter()
    }

    /// Whether the ACL exists and belongs to the link.
    #[must_use]
    pub fn is_copied_acl(&self, acl: &Acl) -> bool {
        self.copied_acls.get(|known| known.cmp(acl)).is_some()
    }

    /// The quotas that belong to the link.
    pub fn copied_quotas(&self) -> impl Iterator<Item = &Quota> {
        self.copied_quotas.iter().filter_map(|entity| self.quotas.get(entity))
    }

    /// Whether the entity has quotas, and they belong to the link.
    #[must_use]
    pub fn is_copied_quota(&self, entity: &QuotaEntity) -> bool {
        let entity = canonical_entity(entity);
        self.copied_quotas.get(|known| known.cmp(&entity)).is_some()
    }

    pub(crate) fn remove_marks(&mut self) {
        self.copied_acls = Sorted::default();
        self.copied_quotas = Sorted::default();
    }

    pub(crate) fn apply(&mut self, change: &SecurityChange) {
        let is_copy = matches!(change, SecurityChange::CopyAcls(_) | SecurityChange::CopyQuotas(_));
        match change {
            SecurityChange::SetDecoySecret(secret) => self.decoy.clone_from(secret),
            SecurityChange::SetCredentials(users) => {
                for user in users {
                    self.credentials.put(Arc::new(user.clone()), |known| order(known).cmp(&order(user)));
                }
            }
            SecurityChange::RemoveCredentials(users) => {
                for (name, mechanism) in users {
                    self.credentials.remove(|known| order(known).cmp(&(name.as_str(), *mechanism)));
                }
            }
            SecurityChange::AddAcls(acls) | SecurityChange::CopyAcls(acls) => {
                for acl in acls {
                    self.acls.insert(acl);
                    mark(&mut self.copied_acls, acl, is_copy);
                }
            }
            SecurityChange::RemoveAcls(acls) => {
                for acl in acls {
                    self.acls.remove(acl);
                    mark(&mut self.copied_acls, acl, false);
                }
            }
            SecurityChange::SetQuotas(quotas) | SecurityChange::CopyQuotas(quotas) => {
                for quota in quotas {
                    self.quotas.set(quota);
                    mark(&mut self.copied_quotas, &canonical_entity(&quota.entity), is_copy && !quota.rates.is_empty());
                }
            }
        }
    }

    /// Returns the changes that build this state from an empty one. An empty state has none, so that earlier releases
    /// can read the snapshots of a cluster without security.
    pub(crate) fn snapshot(&self) -> impl Iterator<Item = SecurityChange> {
        let decoy = (!self.decoy_secret().is_empty()).then(|| SecurityChange::SetDecoySecret(self.decoy.clone()));
        decoy
            .into_iter()
            .chain(batches(self.credentials()).map(SecurityChange::SetCredentials))
            .chain(batches(self.acls.iter().filter(|acl| !self.is_copied_acl(acl))).map(SecurityChange::AddAcls))
            .chain(batches(self.quotas()).map(SecurityChange::SetQuotas))
            .chain(batches(self.copied_acls()).map(SecurityChange::CopyAcls))
            .chain(batches(self.copied_quotas()).map(SecurityChange::CopyQuotas))
    }

    /// Describes the first violated invariant, if there is one.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.has_users() && self.decoy_secret().is_empty() {
            return Err("there are users, but no secret for the salts of unknown users".to_owned());
        }
        if let Some(user) = self.credentials().find(|user| user.credential.check(user.mechanism).is_err()) {
            return Err(format!("the {} credential of {:?} is invalid", user.mechanism, user.name));
        }
        if !self.acls.is_consistent() {
            return Err("the ACLs by resource and by principal differ".to_owned());
        }
        let is_valid = |quota: &Quota| quota.rates.values().all(|rate| rate.0.is_finite() && rate.0 > 0.0);
        match self.quotas().find(|quota| !is_valid(quota)) {
            Some(quota) => Err(format!("the quotas of {:?} are invalid", quota.entity)),
            None => Ok(()),
        }
    }
}

fn mark<T: Ord + Clone>(marks: &mut Sorted<T>, item: &T, is_marked: bool) {
    if is_marked {
        marks.put(Arc::new(item.clone()), |known| known.cmp(item));
    } else {
        marks.remove(|known| known.cmp(item));
    }
}

fn batches<'a, T: Clone + 'a>(mut items: impl Iterator<Item = &'a T>) -> impl Iterator<Item = Vec<T>> {
    std::iter::from_fn(move || {
        let batch: Vec<T> = items.by_ref().take(ITEMS_PER_CHANGE).cloned().collect();
        (!batch.is_empty()).then_some(batch)
    })
}
