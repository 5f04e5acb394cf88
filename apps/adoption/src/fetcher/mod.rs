//! Hosts the mirror fetcher of `apps/adoption/core/`, and connects to the source (`docs/design/remote_data.md#adoption`).

mod source;
mod thread;

use std::sync::{Arc, Weak};

use millrace_host::Brokers;
use millrace_mirror::fetcher::MirrorFetcher;
use millrace_mirror::report::Report;
use millrace_server::state::ServerState;
use millrace_services::caller::Caller;
use millrace_services::host::Task;
use parking_lot::Mutex;

use crate::service::{self, Fetching};

/// The state of the mirror fetcher that threads share.
struct Fetcher {
    /// The fetcher's thread must not keep a broker alive that has stopped inside another program.
    server: Weak<ServerState>,
    /// Only its own thread steps the core. Others read its reports.
    core: Mutex<MirrorFetcher>,
    /// Whether that thread runs.
    is_running: Mutex<bool>,
}

impl Fetching for Fetcher {
    fn connect(&self, addresses: &[String], cluster_id: Option<&str>) -> Result<Box<dyn Brokers>, String> {
        let server = self.server.upgrade().ok_or("it is stopping")?;
        Ok(Box::new(source::connect(&server, addresses, cluster_id)?))
    }

    fn reports(&self) -> Vec<Report> {
        self.core.lock().reports()
    }
}

/// Gives `broker` a fetcher. The task starts its thread whenever the cluster gets a link.
pub(crate) fn attach(server: &Arc<ServerState>, broker: &Caller) -> Task {
    let core = Mutex::new(MirrorFetcher::new(Arc::clone(&server.node.directory)));
    let fetcher = Arc::new(Fetcher { server: Arc::downgrade(server), core, is_running: Mutex::new(false) });
    service::attach(broker, fetcher.clone());
    let mut images = server.image_published.subscribe();
    Box::new(move || {
        Box::pin(async move {
            thread::start_if_linked(&fetcher);
            while images.changed().await.is_ok() {
                thread::start_if_linked(&fetcher);
            }
        })
    })
}
