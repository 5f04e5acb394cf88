//! Logs the changes of the cluster that happen without a command of an operator.

use millrace_metadata::Image;

/// Logs how the acceptors, the brokers and the feature level of `after` differ from `before`.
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
