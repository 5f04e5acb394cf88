//! The ACLs, quotas and SCRAM users of a cluster.

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::admin;
use millrace_client::core::raw::Target;
use millrace_host::Brokers;
use millrace_metadata::security::{Quota, Rate};
use millrace_types::ScramMechanism;
use millrace_types::acl::{Acl, AclFilter, Operation};

use super::request::{explain, optional};
use crate::error::Result;

/// The most ACLs in one change. Kafka's controller refuses more than 10,000 records at once.
const ACLS_PER_REQUEST: usize = 2_000;

/// Reads all ACLs that the broker `from` knows, sorted. Returns `None` if the cluster has no authorizer.
pub async fn acls(brokers: &dyn Brokers, from: Target) -> Result<Option<Vec<Acl>>> {
    let acls = brokers.ask(from, admin::acls::describe(&AclFilter::default())).await.and_then(admin::acls::described);
    optional(acls.map_err(|error| explain(error, Operation::Describe, "")))
}

/// Reads all quotas. Returns `None` if the cluster cannot list them.
pub async fn quotas(brokers: &dyn Brokers) -> Result<Option<Vec<Quota>>> {
    let read = |response| {
        let quotas = admin::quotas::described(response)?.into_iter().map(|(entity, rates)| Quota {
            entity,
            rates: rates.into_iter().map(|(key, rate)| (key, Rate(rate))).collect(),
        });
        Ok(quotas.filter(|quota| !quota.rates.is_empty()).collect())
    };
    optional(call(brokers, Operation::DescribeConfigs, admin::quotas::describe(), read).await)
}

/// Reads the SCRAM users and their mechanisms. Returns `None` if the cluster cannot list them.
pub async fn users(brokers: &dyn Brokers) -> Result<Option<Vec<(String, Vec<ScramMechanism>)>>> {
    let read = |response| {
        let users = admin::users::described(response)?.into_iter();
        users.map(|(name, credentials)| Ok((name, credentials?.iter().map(|one| one.mechanism).collect()))).collect()
    };
    optional(call(brokers, Operation::Describe, admin::users::describe(&[]), read).await)
}

/// Creates ACLs in their order. After an error, some of them may exist.
pub async fn create_acls(brokers: &dyn Brokers, acls: &[Acl]) -> Result<()> {
    for acls in acls.chunks(ACLS_PER_REQUEST) {
        let read = |response| admin::acls::created(acls, response)?.into_iter().try_for_each(|row| row.1);
        call(brokers, Operation::Alter, admin::acls::create(acls), read).await?;
    }
    Ok(())
}

/// Deletes exactly these ACLs, if they exist.
pub async fn delete_acls(brokers: &dyn Brokers, acls: &[Acl]) -> Result<()> {
    for acls in acls.chunks(ACLS_PER_REQUEST) {
        let filters: Vec<AclFilter> = acls.iter().cloned().map(AclFilter::from).collect();
        let read = |response| admin::acls::deleted(&filters, response)?.into_iter().try_for_each(|row| row.1.map(drop));
        call(brokers, Operation::Alter, admin::acls::delete(&filters), read).await?;
    }
    Ok(())
}

/// Sends a request that needs `operation` on the cluster.
async fn call<T>(
    brokers: &dyn Brokers,
    operation: Operation,
    request: RequestKind,
    read: impl FnOnce(ResponseKind) -> std::result::Result<T, ClientError>,
) -> Result<T> {
    brokers.ask(Target::Any, request).await.and_then(read).map_err(|error| explain(error, operation, ""))
}
