//! Decides how far a broker believes another about the user of a call (security S23).
//!
//! On a peer port without TLS, anybody can claim any user. Such a claim must not be a way around a login.

use millrace_mutation::mutation;

use super::mode::PeerTlsMode;

/// The API keys of ListOffsets, OffsetFetch, DescribeGroups, ListGroups, DescribeLogDirs, DescribeProducers,
/// DescribeTransactions, ListTransactions, ConsumerGroupDescribe, ShareGroupDescribe, StreamsGroupDescribe and
/// DescribeShareGroupOffsets.
const DESCRIBING_KEYS: [i16; 12] = [2, 9, 15, 16, 35, 61, 65, 66, 69, 77, 89, 90];

/// Whether `request`, a Kafka request without its length prefix, has an API that reads the state of partitions,
/// groups or transactions. All others need [`relays_everything`].
///
/// The API alone permits nothing: a ListOffsets can be a read by key, which only a decoder of its body can tell.
#[must_use]
#[mutation(RelayAnyRequest => !request.is_empty())]
pub fn is_describing_api(request: &[u8]) -> bool {
    request.first_chunk::<2>().is_some_and(|key| DESCRIBING_KEYS.contains(&i16::from_be_bytes(*key)))
}

/// Whether a broker sends and serves calls that carry records or changes. Either all its peers have shown a
/// certificate, or there is no login and no ACL that a false claim could get around.
#[must_use]
pub fn relays_everything(mode: PeerTlsMode, has_login_or_acls: bool) -> bool {
    !mode.accepts_plain() || !has_login_or_acls
}
