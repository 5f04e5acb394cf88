//! Hosts the mirror fetcher of `apps/adoption/core/`, and connects to the source (`docs/design/remote_data.md#adoption`).

mod source;
mod thread;

use millrace_mirror::report::Report;

pub(crate) use self::source::credentials_file;
pub use self::source::{Source, connect};
pub(crate) use self::thread::start_if_linked;
use crate::state::ServerState;

/// Describes the adopted partitions that this broker leads.
pub fn reports(shared: &ServerState) -> Vec<Report> {
    shared.mirror.fetcher.lock().reports()
}
