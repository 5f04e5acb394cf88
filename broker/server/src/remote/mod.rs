//! Makes the calls to the store of tiered storage (rule B16).
//!
//! A call blocks a thread of its lane. Threads start when calls arrive and end when they are idle, so a broker without
//! tiered topics has none.

mod queue;
mod threads;

pub use threads::StoreThreads;

/// The store of the broker with `config`, which may be the default of a lone broker.
#[must_use]
pub fn options(config: &crate::config::Config) -> Option<millrace_stores::StoreOptions> {
    millrace_stores::StoreOptions::of(&config.broker)
}

#[cfg(test)]
mod tests;
