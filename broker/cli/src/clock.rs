//! Reads times that may be relative to the machine's clock.

use millrace_server::clock::Clock;
use millrace_services::records::form::Start;
use millrace_types::Timestamp;

pub(crate) fn now() -> Timestamp {
    Clock::start().now().wall
}

/// Parses a date, a time ago, or a number since 1970.
pub fn time(text: &str) -> Result<Timestamp, String> {
    millrace_services::time::parse(text, now())
}

pub(crate) fn start(text: &str) -> Result<Start, String> {
    Start::parse(text, now())
}
