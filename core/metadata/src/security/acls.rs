//! The ACLs of a cluster, sorted in two ways so that no decision has to scan them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::Principal;
use millrace_types::acl::{Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType, WILDCARD};

use super::host::{AddressRange, canonical_host, ip_address};
use super::sorted::Sorted;

/// The resources to which an ACL applies. The name is in bytes, because the search for prefixes may cut a character.
pub(crate) type Pattern<'a> = (ResourceType, PatternType, &'a [u8]);

/// A principal and a host as an ACL names them. Either can be a wildcard.
pub(super) type Subject<'a> = (&'a str, &'a str);

/// The ACLs of a cluster. Their hosts are spelled as by [`super::stored_host`], and those of filters as by
/// [`canonical_host`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acls {
    by_resource: Sorted<Acl>,
    /// The same ACLs, for the question whether a principal may use any resource of a type.
    by_principal: Sorted<Acl>,
    /// The hosts that are ranges, each with the number of its ACLs.
    ranges: Arc<BTreeMap<String, (AddressRange, usize)>>,
    /// The hosts that are addresses in an unusual spelling, each with the number of its ACLs.
    spellings: Sorted<(IpAddr, String, usize)>,
    text_bytes: usize,
}

pub(super) fn pattern(acl: &Acl) -> Pattern<'_> {
    (acl.resource_type, acl.pattern_type, acl.resource_name.as_bytes())
}

fn subject(acl: &Acl) -> Subject<'_> {
    (&acl.principal, &acl.host)
}

/// Orders the principal of `acl` relative to those of all groups.
fn group_order(acl: &Acl) -> std::cmp::Ordering {
    acl.principal.bytes().take(Principal::GROUP.len()).cmp(Principal::GROUP.bytes())
}

fn resource_order(acl: &Acl) -> (Pattern<'_>, Subject<'_>, Operation, Permission) {
    (pattern(acl), subject(acl), acl.operation, acl.permission)
}

fn principal_order(acl: &Acl) -> (Subject<'_>, Permission, Operation, Pattern<'_>) {
    (subject(acl), acl.permission, acl.operation, pattern(acl))
}

impl Acls {
    /// The number of ACLs.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.by_resource.len()
    }

    /// All ACLs. Those with the same resource pattern follow each other.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_resource.iter()
    }

    /// Whether exactly this ACL exists.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        self.by_resource.get(|known| resource_order(known).cmp(&resource_order(acl))).is_some()
    }

    /// Returns the ACLs that `filter` selects.
    pub fn matching<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        self.candidates(filter).filter(|acl| Self::selects(filter, acl))
    }

    /// Whether `filter` selects `acl`. An address selects all its spellings, so that a revocation misses none.
    pub(crate) fn selects(filter: &AclFilter, acl: &Acl) -> bool {
        match filter.host.as_deref() {
            Some(host) if host != acl.host && canonical_host(&acl.host) == host => {
                filter.matches(&Acl { host: host.to_owned(), ..acl.clone() })
            }
            _ => filter.matches(acl),
        }
    }

    /// Returns a superset of the ACLs that `filter` selects. It is small if the filter names a resource or a principal.
    pub(crate) fn candidates<'a>(&'a self, filter: &'a AclFilter) -> Box<dyn Iterator<Item = &'a Acl> + 'a> {
        let of_pattern = |wanted: Pattern<'a>| self.of_pattern(wanted);
        match (filter.resource_type, &filter.resource_name, &filter.principal, &filter.host) {
            (Some(kind), Some(name), ..) if filter.pattern == PatternFilter::Match => {
                Box::new(self.patterns(kind, name).flat_map(of_pattern))
            }
            (Some(kind), Some(name), principal, host) => {
                let patterns =
                    PatternType::EVERY.iter().map(move |pattern_type| (kind, *pattern_type, name.as_bytes()));
                match principal.as_deref().zip(host.as_deref()) {
                    Some((principal, host)) => Box::new(patterns.flat_map(move |wanted| {
                        let others = ip_address(host).into_iter().flat_map(move |address| self.spellings_of(address));
                        std::iter::once(host).chain(others).flat_map(move |host| self.rules(wanted, (principal, host)))
                    })),
                    None => Box::new(patterns.flat_map(of_pattern)),
                }
            }
            (_, _, Some(principal), _) => Box::new(self.by_principal.range(|acl| acl.principal.cmp(principal))),
            _ => Box::new(self.iter()),
        }
    }

    /// Returns each pattern that has an ACL and applies to the resource `name`.
    pub(super) fn patterns<'a>(&'a self, kind: ResourceType, name: &'a str) -> impl Iterator<Item = Pattern<'a>> {
        let literals = [Some(name).filter(|name| *name != WILDCARD), Some(WILDCARD)].into_iter().flatten();
        let literals = literals.map(move |name| (kind, PatternType::Literal, name.as_bytes()));
        literals.filter(|literal| self.has_pattern(*literal)).chain(self.prefixes(kind, name.as_bytes()))
    }

    pub(crate) fn of_pattern<'a>(&'a self, wanted: Pattern<'a>) -> impl Iterator<Item = &'a Acl> {
        self.by_resource.range(move |acl| pattern(acl).cmp(&wanted))
    }

    /// Whether any ACL names a group of users.
    #[must_use]
    pub fn has_groups(&self) -> bool {
        self.by_principal.get(group_order).is_some()
    }

    /// Returns the ACLs with exactly this pattern that name a group of users.
    pub(super) fn of_groups<'a>(&'a self, wanted: Pattern<'a>) -> impl Iterator<Item = &'a Acl> {
        self.by_resource.range(move |acl| pattern(acl).cmp(&wanted).then_with(|| group_order(acl)))
    }

    /// Returns the other hosts of ACLs that match the IP address `host`: its ranges and its unusual spellings.
    pub(super) fn aliases_of(&self, host: &str) -> Vec<&str> {
        if self.ranges.len() + self.spellings.len() == 0 {
            return Vec::new();
        }
        let Some(address) = ip_address(host) else { return Vec::new() };
        let ranges = self.ranges.iter().filter(|(_, (range, _))| range.contains(address));
        ranges.map(|(text, _)| text.as_str()).chain(self.spellings_of(address)).collect()
    }

    fn spellings_of(&self, address: IpAddr) -> impl Iterator<Item = &str> {
        self.spellings.range(move |known| known.0.cmp(&address)).map(|known| known.1.as_str())
    }

    fn count_spelling(&mut self, host: &str, change: isize) {
        let Some(address) = ip_address(host) else { return };
        if canonical_host(host) == host {
            return;
        }
        let probe = |known: &(IpAddr, String, usize)| (known.0, known.1.as_str()).cmp(&(address, host));
        let count = self.spellings.get(probe).map_or(0_usize, |known| known.2).saturating_add_signed(change);
        if count == 0 {
            self.spellings.remove(probe);
        } else {
            self.spellings.put(Arc::new((address, host.to_owned(), count)), probe);
        }
    }

    pub(super) fn has_pattern(&self, wanted: Pattern<'_>) -> bool {
        self.by_resource.get(|acl| pattern(acl).cmp(&wanted)).is_some()
    }

    /// Returns each prefixed pattern that has an ACL and with which `name` begins, the longest first.
    pub(crate) fn prefixes<'a>(&'a self, kind: ResourceType, name: &'a [u8]) -> impl Iterator<Item = Pattern<'a>> {
        let mut rest = name;
        std::iter::from_fn(move || {
            while !rest.is_empty() {
                let nearest = self.by_resource.floor(|acl| pattern(acl).cmp(&(kind, PatternType::Prefixed, rest)));
                let found = nearest.map(pattern).filter(|found| (found.0, found.1) == (kind, PatternType::Prefixed))?;
                if rest.starts_with(found.2) {
                    rest = remaining_after(found.2);
                    return Some(found);
                }
                // A prefix that is longer than the common part would sort between `found` and `rest`, so there is none.
                let common = rest.iter().zip(found.2).take_while(|(one, other)| one == other).count();
                rest = &rest[..common];
            }
            None
        })
    }

    /// Returns the ACLs with exactly this pattern, principal and host.
    pub(super) fn rules<'a>(&'a self, wanted: Pattern<'a>, named: Subject<'a>) -> impl Iterator<Item = &'a Acl> {
        self.by_resource.range(move |acl| (pattern(acl), subject(acl)).cmp(&(wanted, named)))
    }

    /// Returns the ACLs that allow exactly `operation` on resources of one type, to exactly this principal and host.
    pub(super) fn grants<'a>(
        &'a self,
        named: Subject<'a>,
        operation: Operation,
        kind: ResourceType,
    ) -> impl Iterator<Item = &'a Acl> {
        let wanted = (named, Permission::Allow, operation, kind);
        self.by_principal
            .range(move |acl| (subject(acl), acl.permission, acl.operation, acl.resource_type).cmp(&wanted))
    }

    /// The total length of the names, principals and hosts of all ACLs.
    pub(crate) const fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    /// The length of the name, the principal and the host of `acl`.
    pub(crate) const fn text_bytes_of(acl: &Acl) -> usize {
        acl.resource_name.len() + acl.principal.len() + acl.host.len()
    }

    pub(super) fn insert(&mut self, acl: &Acl) {
        let shared = Arc::new(acl.clone());
        self.by_principal.put(Arc::clone(&shared), |known| principal_order(known).cmp(&principal_order(acl)));
        if self.by_resource.put(shared, |known| resource_order(known).cmp(&resource_order(acl))) {
            self.text_bytes += Self::text_bytes_of(acl);
            self.count_spelling(&acl.host, 1);
            if let Some(range) = AddressRange::parse(&acl.host) {
                Arc::make_mut(&mut self.ranges).entry(acl.host.clone()).or_insert((range, 0)).1 += 1;
            }
        }
    }

    pub(super) fn remove(&mut self, acl: &Acl) {
        self.by_principal.remove(|known| principal_order(known).cmp(&principal_order(acl)));
        if self.by_resource.remove(|known| resource_order(known).cmp(&resource_order(acl))) {
            self.text_bytes -= Self::text_bytes_of(acl);
            self.count_spelling(&acl.host, -1);
            match self.ranges.get(&acl.host).copied() {
                Some((_, 1)) => _ = Arc::make_mut(&mut self.ranges).remove(&acl.host),
                Some((range, count)) => {
                    _ = Arc::make_mut(&mut self.ranges).insert(acl.host.clone(), (range, count - 1))
                }
                None => {}
            }
        }
    }

    /// Whether both lists are sorted and hold the same ACLs.
    pub(super) fn is_consistent(&self) -> bool {
        self.by_resource.iter().map(resource_order).is_sorted_by(|one, next| one < next)
            && self.by_principal.iter().map(principal_order).is_sorted_by(|one, next| one < next)
            && self.by_principal.len() == self.count()
            && self.by_principal.iter().all(|acl| self.contains(acl))
            && self.iter().map(Self::text_bytes_of).sum::<usize>() == self.text_bytes
    }
}

/// Returns the part of a name that is still searched after `prefix` has matched. Shorter prefixes apply too, so a
/// DENY on `pay` holds beside an ALLOW on `payroll` (security S10).
#[mutation(LongestPrefixOnly => &[])]
fn remaining_after(prefix: &[u8]) -> &[u8] {
    &prefix[..prefix.len().saturating_sub(1)]
}
