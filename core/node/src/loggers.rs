//! The broker's log levels, which Kafka's tools can view and change at runtime (KIP-412).
//!
//! This module only stores the levels. The program that uses this crate does the actual filtering of log lines. It
//! registers a callback, which is called on every change of a level.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;

/// Name of the logger that all others take their level from.
pub const ROOT: &str = "root";

/// The maximum length of a logger name, which is a Rust module path.
const MAX_NAME: usize = 256;

/// The maximum number of loggers whose levels are kept.
const MAX_LOGGERS: usize = 1_000;

/// A log level: the lowest severity that is still logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// Nothing is logged.
    Off,
    /// Errors too, since the broker has no higher severity.
    Fatal,
    /// Errors.
    Error,
    /// Warnings.
    Warn,
    /// Rare events, such as starts and elections.
    Info,
    /// Details for debugging.
    Debug,
    /// Everything.
    Trace,
}

impl Level {
    /// The name of the level in Kafka's tools.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "OFF",
            Self::Fatal => "FATAL",
            Self::Error => "ERROR",
            Self::Warn => "WARN",
            Self::Info => "INFO",
            Self::Debug => "DEBUG",
            Self::Trace => "TRACE",
        }
    }

    /// Parses the name of a level that a client may set.
    pub(crate) fn settable(name: &str) -> Option<Self> {
        [Self::Fatal, Self::Error, Self::Warn, Self::Info, Self::Debug, Self::Trace]
            .into_iter()
            .find(|known| known.name() == name)
    }
}

/// Loggers by name, with the level that is set on each. A logger without a level inherits the level of its nearest
/// parent module.
pub type Levels = BTreeMap<String, Option<Level>>;

/// The callback that receives all levels after each change, and applies them to the log output.
pub type Apply = Box<dyn Fn(&Levels) + Send>;

/// The loggers of the process.
pub struct Loggers(Mutex<(Levels, Option<Apply>)>);

impl Default for Loggers {
    /// Creates only the root logger, with no callback for level changes.
    fn default() -> Self {
        Self(Mutex::new((Levels::from([(ROOT.to_owned(), Some(Level::Info))]), None)))
    }
}

impl fmt::Debug for Loggers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Loggers").field(&self.0.lock().0).finish()
    }
}

impl Loggers {
    /// Sets the known loggers, and the function to call after a change.
    pub fn serve(&self, levels: Levels, apply: Apply) {
        *self.0.lock() = (levels, Some(apply));
    }

    /// Returns every logger with its effective level.
    pub(crate) fn all(&self) -> Vec<(String, Level)> {
        let state = self.0.lock();
        state.0.keys().map(|name| (name.clone(), level(&state.0, name))).collect()
    }

    /// Whether a logger's level can be set: the logger is known, or it is a submodule of a known logger.
    pub(crate) fn knows(&self, name: &str) -> bool {
        let is_path = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_:".contains(&byte));
        if !is_path || name.len() > MAX_NAME {
            return false;
        }
        let state = self.0.lock();
        if state.0.len() >= MAX_LOGGERS {
            return state.0.contains_key(name);
        }
        state.0.contains_key(name) || above(name).any(|name| state.0.contains_key(name))
    }

    /// Sets each named logger's level, then notifies the host. `None` makes the logger inherit its level again.
    pub(crate) fn change(&self, changes: Vec<(String, Option<Level>)>) {
        let mut state = self.0.lock();
        let (levels, apply) = &mut *state;
        for (name, level) in changes {
            // Resetting the level of a submodule removes its entry, because a submodule is listed only while it has a
            // level of its own. A top-level logger keeps its entry.
            if level.is_none() && above(&name).any(|name| levels.contains_key(name)) {
                levels.remove(&name);
            } else {
                levels.insert(name, level);
            }
        }
        if let Some(apply) = apply {
            apply(levels);
        }
    }
}

/// Returns the parent modules of `name`, innermost first.
fn above(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(name.rsplit_once("::").map(|(above, _)| above), |name| {
        name.rsplit_once("::").map(|(above, _)| above)
    })
}

fn level(levels: &Levels, name: &str) -> Level {
    let set = |name: &str| levels.get(name).copied().flatten();
    set(name).or_else(|| above(name).find_map(set)).or_else(|| set(ROOT)).unwrap_or(Level::Off)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loggers_are_bounded_and_removed_with_their_level() {
        let loggers = Loggers::default();
        let crate_name = "millrace_node";
        loggers.serve(
            Levels::from([(ROOT.to_owned(), Some(Level::Info)), (crate_name.to_owned(), None)]),
            Box::new(|_| {}),
        );
        let module = format!("{crate_name}::api");
        assert!(loggers.knows(&module));
        assert!(
            !loggers.knows(&format!("{module},b"))
                && !loggers.knows(&format!("{crate_name}::{}", "a".repeat(MAX_NAME)))
        );

        loggers.change(vec![(module.clone(), Some(Level::Debug))]);
        assert!(loggers.all().contains(&(module.clone(), Level::Debug)));
        loggers.change(vec![(module, None), (crate_name.to_owned(), None)]);
        assert_eq!(loggers.all(), [(crate_name.to_owned(), Level::Info), (ROOT.to_owned(), Level::Info)]);

        let many = (0..MAX_LOGGERS).map(|number| (format!("{crate_name}::m{number}"), Some(Level::Warn))).collect();
        loggers.change(many);
        assert!(!loggers.knows("millrace_node::one_more") && loggers.knows("millrace_node::m1"));
    }
}
