//! The broker for tests of complete runs.

use std::sync::Arc;

use millrace_fake::Server;

/// Starts a fake broker. Returns it and its address.
pub(crate) fn fake_broker() -> (Arc<Server>, String) {
    let broker = Server::start();
    broker.with(|kafka| {
        kafka.auto_partitions = None;
        kafka.has_sessions = true;
        kafka.fetch_batches = Some(8);
    });
    let address = broker.bootstrap();
    (broker, address)
}
