//! The log levels while the process runs, which clients can read and change (KIP-412).

use millrace_node::loggers::{Level, Levels, Loggers, ROOT};
use tracing_subscriber::EnvFilter;

use super::filter::filter;

/// Replaces the filter of the log lines; returns false when that fails.
pub(super) type SetFilter = Box<dyn Fn(EnvFilter) -> bool + Send>;

/// The log filter: `log.level`, plus the level changes that clients make at run time.
pub struct Filter {
    pub(super) level: String,
    pub(super) set: SetFilter,
}

/// The crates that write log lines.
const WRITERS: [&str; 13] = [
    "actix_http",
    "actix_server",
    "millrace_broker",
    "millrace_client",
    "millrace_cluster",
    "millrace_http",
    "millrace_metadata",
    "millrace_mirror",
    "millrace_node",
    "millrace_replica",
    "millrace_server",
    "millrace_services",
    "millrace_storage",
];

impl Filter {
    /// Lets clients read and change the log levels (KIP-412).
    pub(crate) fn serve(self, loggers: &Loggers) {
        let Self { level, set } = self;
        let levels = levels(&level);
        let apply = move |levels: &Levels| {
            let changed = levels.iter().filter_map(|(name, level)| {
                let level = level.map(|level| if level == Level::Fatal { Level::Error } else { level })?.name();
                Some(if name == ROOT { level.to_owned() } else { format!("{name}={level}") })
            });
            let text: Vec<String> = std::iter::once(level.clone()).chain(changed).collect();
            if !filter(&text.join(",")).is_ok_and(&set) {
                tracing::warn!("the log levels cannot be changed");
            }
        };
        loggers.serve(levels, Box::new(apply));
    }
}

/// Parses `text`, the value of `log.level`, into a level per logger. Loggers that it does not mention get `None`.
fn levels(text: &str) -> Levels {
    let mut levels: Levels = WRITERS.iter().map(|name| ((*name).to_owned(), None)).collect();
    levels.insert(ROOT.to_owned(), None);
    let level = |text: &str| LOGGER_LEVELS.into_iter().find(|level| level.name().eq_ignore_ascii_case(text));
    for directive in text.split(',').map(str::trim).filter(|directive| !directive.contains('[')) {
        let (name, text) = directive.split_once('=').unwrap_or((ROOT, directive));
        if let Some(level) = level(text) {
            levels.insert(name.to_owned(), Some(level));
        }
    }
    levels
}

const LOGGER_LEVELS: [Level; 6] = [Level::Off, Level::Error, Level::Warn, Level::Info, Level::Debug, Level::Trace];
