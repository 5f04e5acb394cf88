//! Options of the runs in which users call the brokers' services.
//!
//! With `--services`, each broker runs the schema registry and the services of the log. Users register and read schemas
//! through any broker, and sometimes hang up. An operator asks for the health, explanations and the lag of groups.
//!
//! These runs do not cover corrupt or replaced disks, after which the registry's ids leap, nor logins, deletions of
//! schemas, or topics with validation.

use millrace_support::SeededRng;

use super::{Kinds, Options};

/// The options of a run with users of the services.
#[derive(Debug, Clone, Copy)]
pub struct ServicesOptions {
    /// The number of users of the registry.
    pub users: u64,
    /// The longest pause between two requests of a user, in microseconds.
    pub gap: u64,
    /// The percentage of registrations during which the user hangs up.
    pub hang_up_percent: u64,
}

impl Options {
    pub(super) fn draw_services(&mut self, rng: &mut SeededRng, kinds: Kinds) {
        self.cluster.corrupt_machine = None;
        self.cluster.replaced = None;
        self.faults.corruption_percent = 0;
        self.faults.replace_ms = 0;
        self.cluster.churned_clients = false;
        // A leader that returns from a pause has a successor, and does not know it yet.
        if kinds == Kinds::All && rng.chance(40) {
            self.faults.pause_ms = 500;
        }
        // One topic with one group is enough for the health and the lag.
        self.topics.truncate(1);
        self.clients = [1, 0, 1, 1];
        self.services = Some(ServicesOptions {
            users: rng.between(2, 4),
            gap: rng.pick(&[20_000, 200_000]),
            hang_up_percent: rng.pick(&[0, 10, 30]),
        });
    }

    /// Whether the brokers run their services. Other runs save the events of their timers.
    pub(crate) fn has_services(&self) -> bool {
        self.services.is_some() || self.slow_jobs().is_some_and(|own| own.holders > 0)
    }
}
