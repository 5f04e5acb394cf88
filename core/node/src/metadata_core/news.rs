//! Logs cluster changes that can happen automatically, so that the operator learns of them.

use millrace_metadata::Image;

/// Logs three kinds of change from `before` to `after`: different acceptors (the brokers that vote in the metadata
/// log), removed brokers, and a higher feature level.
pub(super) fn log(before: &Image, after: &Image) {
    let acceptors = |image: &Image| image.acceptors().iter().map(|acceptor| acceptor.broker.0).collect::<Vec<_>>();
    if acceptors(before) != acceptors(after) {
        tracing::info!(acceptors = ?acceptors(after), "the acceptors of the metadata log have changed");
    }
    for broker in before.brokers().keys().filter(|id| after.broker(**id).is_none()) {
        tracing::info!(%broker, "a broker was removed from the cluster");
    }
    let level = after.membership().feature_level;
    if before.membership().feature_level < level {
        tracing::info!(level, "the feature level is finalized; earlier releases cannot run in this cluster");
    }
}
