//! The answers to clients that may have come from the source of an adoption.

use millrace_metadata::Image;
use millrace_types::ErrorCode;

/// Returns the code that a producer gets for a commit that has failed with `error`.
///
/// The source may have committed the transaction before its producer came here (adoption E17). Clients abort after an
/// unknown producer id, and would then write the same records again. Flink repeats such a commit at each start from a
/// savepoint, also after the end of the link.
pub(in crate::api) fn error_of_commit(image: &Image, error: ErrorCode) -> ErrorCode {
    if error == ErrorCode::InvalidProducerIdMapping && has_adopted(image) { ErrorCode::ProducerFenced } else { error }
}

/// Whether `cluster` is the source of an adoption, whose clients are served whichever broker they expect (KIP-1242).
///
/// Such a client arrives with the source's ids when the name of a source's broker is pointed here. Its bootstrap
/// addresses may lead to the source, or nowhere. Its next Metadata response gives it the ids of this cluster. The
/// topics count too, because the link may end before the last client has moved.
pub(in crate::api) fn takes_clients_of(image: &Image, cluster: &str) -> bool {
    let mut adopted = image.unsorted_topics().filter_map(|topic| topic.adopted.as_ref());
    image.link().is_some_and(|link| link.cluster_id == cluster) || adopted.any(|one| one.source_cluster == cluster)
}

/// A promotion before feature level 4 shows only in its topics.
fn has_adopted(image: &Image) -> bool {
    image.link().is_some() || image.imported_ids().is_some() || image.unsorted_topics().any(|one| one.adopted.is_some())
}
