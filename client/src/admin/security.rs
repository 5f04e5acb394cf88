//! The admin client's calls for ACLs, users and quotas. A change reaches the other brokers a moment after it returns.

use millrace_types::acl::{Acl, AclFilter};
use millrace_types::quota::{QuotaEntity, QuotaKey};
use millrace_types::{ErrorCode, ScramMechanism, Secret};

use super::{Admin, Outcomes, Quotas, ScramCredential};
use crate::core::admin::users::Change;
use crate::core::admin::{acls, quotas, users};
use crate::core::cluster::Target;
use crate::error::{ClientError, Result};
use crate::net::entropy;

impl Admin {
    /// Creates ACLs. An ACL that already exists is no error.
    ///
    /// # Errors
    /// No broker has responded in time. Per-ACL errors are returned in the outcomes.
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<Outcomes<Acl, ()>> {
        Ok(self.reported(acls::created(acls, self.send(Target::Any, acls::create(acls)).await?)?))
    }

    /// Returns the ACLs that `filter` selects, sorted by resource.
    ///
    /// # Errors
    /// The broker has refused the request, for example because ACLs are off, or has not responded in time.
    pub async fn describe_acls(&self, filter: &AclFilter) -> Result<Vec<Acl>> {
        acls::described(self.send(Target::Any, acls::describe(filter)).await?)
    }

    /// Deletes the ACLs that each filter selects, and returns them. The default filter selects all ACLs.
    ///
    /// # Errors
    /// No broker has responded in time. Per-filter errors are returned in the outcomes.
    pub async fn delete_acls(&self, filters: &[AclFilter]) -> Result<Outcomes<AclFilter, Vec<Acl>>> {
        Ok(self.reported(acls::deleted(filters, self.send(Target::Any, acls::delete(filters)).await?)?))
    }

    /// Creates `user` or changes its password, for each of `credentials`.
    ///
    /// Its credential of another mechanism stays, unless both were set in one call. Millrace then deletes it, since it
    /// has the old password.
    ///
    /// The client salts and stretches the password. The result is enough to log in, so use a connection with TLS.
    ///
    /// # Errors
    /// The password is empty, the iterations are not from 4,096 to 16,384, or the broker has refused the request.
    pub async fn set_password(&self, user: &str, password: &Secret, credentials: &[ScramCredential]) -> Result<()> {
        let allowed = ScramMechanism::MIN_ITERATIONS..=ScramMechanism::MAX_ITERATIONS;
        if credentials.iter().any(|credential| !allowed.contains(&credential.iterations)) {
            return Err(ClientError::config("the iterations of a SCRAM credential must be from 4096 to 16384"));
        }
        if password.expose().is_empty() || password.expose().contains('\0') {
            return Err(ClientError::config("the password must not be empty or contain a zero byte"));
        }
        let password = password.clone();
        let credentials = credentials.to_vec();
        let salt_len = if credentials.len() > 1 { ScramMechanism::PAIRED_SALT_LEN } else { 32 };
        let stretch = move || {
            credentials.iter().map(|it| Ok(Change::set(*it, &password, entropy()?[..salt_len].to_vec()))).collect()
        };
        let changes: Result<Vec<Change>> =
            tokio::task::spawn_blocking(stretch).await.map_err(|_| ClientError::Closed)?;
        self.alter_user(user, changes?).await
    }

    /// Deletes the credentials of `user` for these mechanisms. A user without credentials no longer exists, but its ACLs
    /// and quotas stay.
    ///
    /// # Errors
    /// The broker has refused the request. The code is `RESOURCE_NOT_FOUND` if one of the credentials does not exist.
    pub async fn delete_credentials(&self, user: &str, mechanisms: &[ScramMechanism]) -> Result<()> {
        self.alter_user(user, mechanisms.iter().copied().map(Change::Delete).collect()).await
    }

    async fn alter_user(&self, user: &str, mut changes: Vec<Change>) -> Result<()> {
        if changes.is_empty() {
            return Err(ClientError::config("name at least one SCRAM mechanism"));
        }
        match users::altered(self.send(Target::Any, users::alter(user, &changes)).await?) {
            Err(error) if error.code() == Some(ErrorCode::DuplicateResource) && changes.len() > 1 => {}
            outcome => return outcome,
        }
        // Kafka changes only one credential of a user per request. This client's own mechanism comes last, because the
        // client may be changing its own password and could not log in afterwards.
        changes.sort_by_key(|change| Some(change.mechanism()) == self.own_mechanism);
        for change in changes {
            users::altered(self.send(Target::Any, users::alter(user, &[change])).await?)?;
        }
        Ok(())
    }

    /// Returns the credentials of `users`, or of all users if the list is empty. The users are sorted by name.
    ///
    /// # Errors
    /// The broker has refused the request, or has not responded in time. An unknown user has the code
    /// `RESOURCE_NOT_FOUND` in its outcome.
    pub async fn describe_users(&self, users: &[&str]) -> Result<Outcomes<String, Vec<ScramCredential>>> {
        users::described(self.send(Target::Any, users::describe(users)).await?)
    }

    /// Returns all quotas. Those with a key or entity type that this client does not know are left out.
    ///
    /// # Errors
    /// The broker has refused the request, or has not responded in time.
    pub async fn describe_quotas(&self) -> Result<Quotas> {
        quotas::described(self.send(Target::Any, quotas::describe()).await?)
    }

    /// Sets quotas of `entity`, and removes those whose value is `None`. With `validate_only`, the broker checks the
    /// request and changes nothing.
    ///
    /// # Errors
    /// The broker has refused the request, or has not responded in time.
    pub async fn alter_quotas(
        &self,
        entity: &QuotaEntity,
        changes: &[(QuotaKey, Option<f64>)],
        validate_only: bool,
    ) -> Result<()> {
        quotas::altered(self.send(Target::Any, quotas::alter(entity, changes, validate_only)).await?)
    }
}
