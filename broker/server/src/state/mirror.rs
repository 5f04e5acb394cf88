//! The state of adoption that threads share.

use std::path::PathBuf;

use millrace_mirror::fetcher::MirrorFetcher;
use parking_lot::Mutex;

/// The state of adoption that threads share.
#[derive(Debug)]
pub(crate) struct MirrorState {
    /// Only its own thread steps the mirror fetcher. Others read its reports.
    pub(crate) fetcher: Mutex<MirrorFetcher>,
    /// Whether that thread runs.
    pub(crate) is_running: Mutex<bool>,
    /// The folder with the default file of credentials.
    pub(crate) data_dir: PathBuf,
}
