//! One spelling for each IP address, so that ACLs and quotas can compare addresses as text (security S11).

use std::borrow::Cow;
use std::net::IpAddr;

use millrace_mutation::mutation;
use millrace_types::quota::{EntityName, QuotaEntity};

use crate::membership::{Feature, Membership};

/// Parses an IP address. It may have brackets, an IPv6 zone, or the leading slash with which Java prints addresses.
/// An IPv4 address that is mapped into IPv6 becomes that IPv4 address.
#[must_use]
pub fn ip_address(text: &str) -> Option<IpAddr> {
    let text = text.trim();
    let text = text.strip_prefix('/').unwrap_or(text);
    let text = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let text = text.split_once('%').map_or(text, |(address, _zone)| address);
    text.parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// Returns the usual spelling of the IP address `host`. Any other text, such as `*`, only loses surrounding spaces.
#[must_use]
#[mutation(HostAsSpelled => Cow::Borrowed(host))]
pub fn canonical_host(host: &str) -> Cow<'_, str> {
    let host = host.trim();
    // An IPv4 address has only one spelling, so the requests of most clients need no allocation.
    let bare = host.strip_prefix('/').unwrap_or(host);
    if bare.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return Cow::Borrowed(bare);
    }
    ip_address(host).map_or(Cow::Borrowed(host), |address| Cow::Owned(address.to_string()))
}

/// Returns `host` as an ACL or a quota stores it.
///
/// An IP address keeps the spelling in which it was given, since tools compare the text that they read back with their
/// own. But a broker of an earlier release recognizes only the usual spelling. With any other, the ACL would apply to
/// no client there, and a DENY would be ignored. So the usual spelling is stored until the cluster is upgraded.
#[must_use]
pub fn stored_host(membership: &Membership, host: &str) -> String {
    // The rule has no feature of its own. It uses `DerivedSettings`, since brokers with that one know all spellings.
    let keeps_spelling = membership.supports(Feature::DerivedSettings) && ip_address(host).is_some();
    if keeps_spelling { host.to_owned() } else { canonical_host(host).into_owned() }
}

/// Returns `entity` with the usual spelling of its address.
#[must_use]
pub fn canonical_entity(entity: &QuotaEntity) -> QuotaEntity {
    let mut entity = entity.clone();
    if let Some(EntityName::Named(ip)) = &mut entity.ip {
        *ip = canonical_host(ip).into_owned();
    }
    entity
}

/// A range of IP addresses, such as `10.0.0.0/8`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressRange {
    base: IpAddr,
    bits: u32,
}

impl AddressRange {
    /// Parses the CIDR notation.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (base, bits) = text.trim().split_once('/')?;
        let base = base.parse::<IpAddr>().ok()?.to_canonical();
        let bits = bits.parse::<u32>().ok()?;
        (bits <= if base.is_ipv4() { 32 } else { 128 }).then_some(Self { base, bits })
    }

    pub(super) fn contains(self, address: IpAddr) -> bool {
        match (self.base, address) {
            (IpAddr::V4(base), IpAddr::V4(other)) => (base.to_bits() ^ other.to_bits()).leading_zeros() >= self.bits,
            (IpAddr::V6(base), IpAddr::V6(other)) => (base.to_bits() ^ other.to_bits()).leading_zeros() >= self.bits,
            _ => false,
        }
    }
}
