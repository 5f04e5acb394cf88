//! Copies ACLs and quotas of the source, with the checks and limits of a client's request (rule E9).

use millrace_types::acl::Acl;
use millrace_types::quota::QuotaKey;

use super::RefusedItems;
use crate::entry::Change;
use crate::image::Image;
use crate::plan::security::{Plan, acls, change, quotas};
use crate::security::{Quota, QuotaChange, SecurityChange, SecurityResult};

pub(super) fn copy_acls(image: &Image, add: Vec<Acl>, remove: Vec<Acl>, refused: &mut RefusedItems) -> Vec<Change> {
    let security = image.security();
    let name = |acl: &Acl| format!("ACL of {} on {} {}", acl.principal, acl.resource_type, acl.resource_name);
    let names = add.iter().map(name).collect();
    let added = accepted(acls::create(image, add), names, refused).filter_map(|planned| {
        let SecurityChange::AddAcls(acls) = planned else { return None };
        change(acls.into_iter().filter(|acl| !security.acls().contains(acl)), SecurityChange::CopyAcls)
    });
    let removed = change(remove.into_iter().filter(|acl| security.is_copied_acl(acl)), SecurityChange::RemoveAcls);
    added.chain(removed).map(Change::Security).collect()
}

pub(super) fn copy_quotas(image: &Image, wanted: Vec<Quota>, refused: &mut RefusedItems) -> Vec<Change> {
    let security = image.security();
    let names = wanted.iter().map(|quota| format!("quota of {}", serde_json::json!(quota.entity))).collect();
    let replace = |Quota { entity, rates }| QuotaChange {
        entity,
        rates: QuotaKey::EVERY.iter().map(|key| (*key, rates.get(key).copied())).collect(),
    };
    let is_due = |quota: &Quota| {
        security.quotas_of(&quota.entity).is_none_or(|known| known != quota && security.is_copied_quota(&quota.entity))
    };
    let plan = quotas::alter(image, wanted.into_iter().map(replace).collect(), false);
    let set = accepted(plan, names, refused).filter_map(|planned| {
        let SecurityChange::SetQuotas(quotas) = planned else { return None };
        change(quotas.into_iter().filter(is_due), SecurityChange::CopyQuotas)
    });
    set.map(Change::Security).collect()
}

/// Returns the changes of a plan, and adds its refused items to `refused`.
fn accepted(plan: Plan, names: Vec<String>, refused: &mut RefusedItems) -> std::vec::IntoIter<SecurityChange> {
    let (changes, result) = plan;
    if let SecurityResult::Altered(outcomes) = result {
        refused.extend(names.into_iter().zip(outcomes).filter_map(|(name, outcome)| Some((name, outcome.err()?))));
    }
    changes.into_iter()
}
