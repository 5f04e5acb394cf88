//! Remembers the ACL decisions of a connection, so that a producer or consumer does not search the ACLs again for each
//! request.

use std::collections::HashMap;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::Principal;
use millrace_types::acl::{Operation, ResourceType};

/// The most memory of one connection's decisions, in bytes. It is enough for about 400 topics.
const MAX_BYTES: usize = 32 << 10;
/// The memory of an entry apart from its name, in bytes.
const ENTRY_BYTES: usize = 56;

/// The two properties of a client that ACLs match. Clients with equal viewers have equal permissions.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Viewer {
    pub(crate) principal: Principal,
    pub(crate) host: Arc<str>,
}

/// The decisions about the resources of one name. Each pair of resource type and operation has one bit.
#[derive(Debug, Default)]
struct CachedDecisions {
    decided: u128,
    allowed: u128,
}

/// The decisions for one principal in one metadata epoch.
#[derive(Debug, Default)]
pub(crate) struct Decisions {
    basis: Option<(u64, Principal)>,
    by_name: HashMap<Box<str>, CachedDecisions>,
    bytes: usize,
}

impl Decisions {
    /// The bytes in use. Half of the table can be empty.
    pub(crate) const fn memory(&self) -> usize {
        2 * self.bytes
    }

    /// Returns the remembered decision, or else calls `decide`.
    ///
    /// A full cache takes no further names. Evicting would be worse: a client that cycles through more names than fit
    /// would never find one.
    pub(crate) fn get_or_decide(
        &mut self,
        epoch: u64,
        principal: &Principal,
        operation: Operation,
        kind: ResourceType,
        name: &str,
        decide: impl FnOnce() -> bool,
    ) -> bool {
        if !self.hold_for(epoch, principal) {
            *self = Self { basis: Some((epoch, principal.clone())), ..Self::default() };
        }
        // Resource types have codes below 8, and operations below 16.
        let bit = 1_u128 << (kind.code() * 16 + operation.code());
        if let Some(known) = self.by_name.get_mut(name) {
            if known.decided & bit == 0 {
                known.decided |= bit;
                known.allowed |= if decide() { bit } else { 0 };
            }
            return known.allowed & bit != 0;
        }
        let allowed = decide();
        let bytes = self.bytes + ENTRY_BYTES + name.len();
        if bytes <= MAX_BYTES {
            self.bytes = bytes;
            self.by_name.insert(name.into(), CachedDecisions { decided: bit, allowed: if allowed { bit } else { 0 } });
        }
        allowed
    }

    /// Whether the remembered decisions are still valid. Any change of the metadata may have revoked a permission.
    #[mutation(KeepOldDecisions => self.basis.is_some())]
    fn hold_for(&self, epoch: u64, principal: &Principal) -> bool {
        self.basis.as_ref().is_some_and(|basis| basis.0 == epoch && basis.1 == *principal)
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    use super::*;

    #[test]
    fn a_random_walk_gets_the_decisions_of_its_epoch_and_principal_within_the_bound() {
        let hash = BuildHasherDefault::<DefaultHasher>::default();
        let mut decisions = Decisions::default();
        let mut hits = 0;
        let mut fullest = 0;
        for step in 0..20_000_u64 {
            let draw = |salt: u8, sides: usize| usize::try_from(hash.hash_one((step, salt)) >> 40).unwrap() % sides;
            let epoch = step / 5_000;
            let principal = Principal::user(&(step / 3_000).to_string());
            let operation = Operation::EVERY[draw(0, Operation::EVERY.len())];
            let kind = ResourceType::EVERY[draw(1, ResourceType::EVERY.len())];
            let name = draw(2, if step % 2 == 0 { 3 } else { 2_000 }).to_string();
            let model = hash.hash_one((epoch, &principal, operation, kind, &name)) % 2 == 0;
            hits += 1;
            let decide = || {
                hits -= 1;
                model
            };
            assert_eq!(decisions.get_or_decide(epoch, &principal, operation, kind, &name, decide), model, "{step}");
            fullest = fullest.max(decisions.by_name.len());
        }
        assert!(hits > 5_000 && (500..=MAX_BYTES / ENTRY_BYTES).contains(&fullest), "{hits} hits, {fullest} names");
    }
}
