//! `CreateAcls` and `DeleteAcls`.

use std::collections::BTreeSet;

use millrace_types::acl::{Acl, AclFilter, CLUSTER, ResourceType};

use super::{MAX_TEXT_LEN, Plan, change, invalid, over_limit};
use crate::image::Image;
use crate::outcome::Outcome;
use crate::security::{Acls, MAX_ITEMS, SecurityChange, SecurityResult, canonical_host, stored_host};

/// The most ACLs of a cluster.
const MAX_ACLS: usize = 200_000;
/// The most bytes in the resource names, principals and hosts of all ACLs.
const MAX_TEXT_BYTES: usize = 24 << 20;
/// The most ACLs that the filters of one request may examine. Other changes of the metadata wait in the meantime.
const MAX_EXAMINED: usize = 10 * MAX_ACLS;

pub(in crate::plan) fn create(image: &Image, acls: Vec<Acl>) -> Plan {
    let security = image.security();
    let known = security.acls();
    let mut added = BTreeSet::new();
    let mut claimed = BTreeSet::new();
    let mut text_bytes = known.text_bytes();
    let mut add = |acl: Acl| {
        check(&acl)?;
        let acl = Acl { host: stored_host(image.membership(), &acl.host), ..acl };
        // An operator who creates a copied ACL again takes it from the link.
        if security.is_copied_acl(&acl) {
            return Ok(claimed.insert(acl));
        }
        if known.contains(&acl) || added.contains(&acl) {
            return Ok(false);
        }
        let bytes = Acls::text_bytes_of(&acl);
        if known.count() + added.len() >= MAX_ACLS || text_bytes + bytes > MAX_TEXT_BYTES {
            let mebibytes = MAX_TEXT_BYTES >> 20;
            return over_limit(format!("A cluster can have at most {MAX_ACLS} ACLs, with {mebibytes} MiB of text"));
        }
        text_bytes += bytes;
        Ok(added.insert(acl))
    };
    let outcomes = acls.into_iter().map(&mut add).collect();
    added.append(&mut claimed);
    (change(added, SecurityChange::AddAcls).into_iter().collect(), SecurityResult::Altered(outcomes))
}

fn check(acl: &Acl) -> Outcome<()> {
    if acl.resource_type == ResourceType::Cluster && acl.resource_name != CLUSTER {
        invalid(format!("The only valid name for the CLUSTER resource is {CLUSTER}"))
    } else if acl.resource_name.is_empty() {
        invalid("Invalid empty resource name")
    } else if !acl.principal.contains(':') {
        invalid("A principal needs a type and a name, as in User:alice")
    } else if [&acl.resource_name, &acl.principal, &acl.host].iter().any(|text| text.len() > MAX_TEXT_LEN) {
        invalid(format!("A resource name, principal or host must not be longer than {MAX_TEXT_LEN} bytes"))
    } else {
        Ok(())
    }
}

/// Resolves the filters, so that the entry lists the deleted ACLs themselves. As in Kafka, an ACL that several filters
/// select is reported for each of them.
pub(super) fn delete(known: &Acls, filters: Vec<AclFilter>) -> Plan {
    let mut removed: BTreeSet<Acl> = BTreeSet::new();
    let mut examined = 0;
    let mut reported = 0;
    let mut remove = |filter: AclFilter| {
        let filter = AclFilter { host: filter.host.as_deref().map(|host| canonical_host(host).into_owned()), ..filter };
        let mut selected = Vec::new();
        for acl in known.candidates(&filter) {
            examined += 1;
            if examined > MAX_EXAMINED {
                return invalid("The filters search too many ACLs; split the request");
            }
            if Acls::selects(&filter, acl) {
                selected.push(acl);
            }
            if reported + selected.len() > MAX_ITEMS {
                return invalid(format!("A request can delete at most {MAX_ITEMS} ACLs; use narrower filters"));
            }
        }
        reported += selected.len();
        let selected: Vec<Acl> = selected.into_iter().cloned().collect();
        removed.extend(selected.iter().cloned());
        Ok(selected)
    };
    let outcomes = filters.into_iter().map(&mut remove).collect();
    (change(removed, SecurityChange::RemoveAcls).into_iter().collect(), SecurityResult::DeletedAcls(outcomes))
}
