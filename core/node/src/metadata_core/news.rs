//! Logs cluster changes that can happen automatically, so that the operator learns of them.

use millrace_metadata::Image;

/// Logs these changes from `before` to `after`: a forced log, different acceptors (the brokers that vote in the
/// metadata log), removed brokers, a higher feature level, and other safety switches.
pub(super) fn log(before: &Image, after: &Image) {
    if before.generation() < after.generation() {
        let lacking = before.topics().filter(|topic| after.topic_by_id(topic.id).is_none());
        tracing::warn!(
            generation = after.generation(),
            own_epoch = before.epoch(),
            lacking_topics = ?lacking.map(|topic| format!("{} ({})", topic.name, topic.id)).collect::<Vec<_>>(),
            "an operator has forced the metadata log; this broker follows the forced history"
        );
    }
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
    let switches = &after.membership().switches;
    if before.membership().switches != *switches {
        tracing::info!(?switches, "the safety switches of the cluster have changed");
        log_imposed_switches(after);
    }
}

/// Warns of the cluster's values that apply in place of this broker's own.
pub(super) fn log_imposed_switches(image: &Image) {
    let applied = image.imposed_switches().join(" ");
    if !applied.is_empty() {
        tracing::warn!(
            applied,
            "the cluster's safety switches apply in place of this broker's configuration. To change one, set its new \
             value on all brokers, such as authorizer.class.name=none or schema.registry.enable=false: removing a line \
             is not enough"
        );
    }
}
