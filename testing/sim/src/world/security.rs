//! The parts of a run that only security needs: its clients, their logins, and the reports of its checkers.

use millrace_metadata::Image;

use super::World;
use super::machine::Duty;
use crate::accounts::WORKER;
use crate::observed::Guarded;
use crate::workload::{Client, Role, SecurityAdmin, Visitor, is_set_up};

impl World {
    /// Makes a new client, or the new core of a client, log in. The minimal clients choose their accounts themselves.
    pub(super) fn log_in(&mut self, client: &mut dyn Client) {
        let Some(own) = self.options.security else { return };
        let entropy = std::array::from_fn(|_| self.rng.number().to_be_bytes()[0]);
        if let Err(error) = client.wire().log_in_core(WORKER, own.mechanism, entropy) {
            self.history.violated("simulator", format!("a client cannot log in: {error}"));
        }
    }

    pub(super) fn seat_security_admin(&mut self) {
        if let Some(own) = self.options.security {
            let admin = SecurityAdmin::new(&self.options, own, self.rng.split());
            self.seat(Box::new(admin));
        }
    }

    /// Adds two guests, so that the records of one can end the waiting fetch of the other, and the outsider.
    pub(super) fn seat_visitors(&mut self) {
        let Some(own) = self.options.security else { return };
        for role in [Role::Guest, Role::Guest, Role::Outsider] {
            let visitor = Visitor::new(role, &self.options, own, self.rng.split());
            self.seat(Box::new(visitor));
        }
    }

    /// Tells the guests which machines they cannot visit.
    pub(super) fn note_absent(&mut self) {
        let absent = (0..).zip(&self.brokers).filter(|(_, machine)| machine.duty != Duty::Member);
        self.history.guest.absent = absent.map(|(at, _)| at).collect();
    }

    /// Whether a broker with `image` lets the ordinary workloads in.
    pub(super) fn admits_workers(&self, image: &Image) -> bool {
        self.options.security.is_none() || is_set_up(&self.options, image)
    }

    /// Counts the cases that a connection on machine `at` has reached.
    pub(super) fn count_guarded(&mut self, at: usize, mut counts: Guarded) {
        let decisions = counts.permissions + counts.refusals;
        if decisions > 0
            && let (Some(process), Some(newest)) = (&self.brokers[at].process, &self.newest)
        {
            let image = process.image();
            let is_outdated = image.epoch() < newest.epoch() && image.security().acls() != newest.security().acls();
            counts.outdated = if is_outdated { decisions } else { 0 };
        }
        self.history.guarded += counts;
    }
}
