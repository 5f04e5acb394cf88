//! The parts of a run that only security needs: its clients, their logins, and the reports of its checkers.

use std::sync::Arc;

use millrace_metadata::Image;
use millrace_metadata::config::{ALLOW_EVERYONE_IF_NO_ACL_FOUND, AUTHORIZER_CLASS_NAME, BrokerConfig, SUPER_USERS};

use super::World;
use super::machine::Duty;
use crate::accounts::{ADMIN, GUEST};
use crate::observed::Guarded;
use crate::workload::{Client, Role, SecurityAdmin, Visitor, is_set_up};

impl World {
    /// Makes a new client, or the new core of a client, log in. The minimal clients choose their accounts themselves.
    pub(super) fn log_in(&mut self, client: &mut dyn Client) {
        let Some(own) = self.options.security else { return };
        let entropy = std::array::from_fn(|_| self.rng.number().to_be_bytes()[0]);
        let account = client.account();
        if let Err(error) = client.wire().log_in_core(account, own.mechanism, entropy) {
            self.history.violated("simulator", format!("a client cannot log in: {error}"));
        }
    }

    /// Returns the configuration of process `number` on machine `at`. Once the cluster has ACLs on, most starts have
    /// another file than the `usual` one. The choice follows from the number, since a draw would change all later ones.
    pub(super) fn with_other_file(&self, at: usize, number: u64, usual: BrokerConfig) -> BrokerConfig {
        let [class, everyone, users] =
            [AUTHORIZER_CLASS_NAME.name, ALLOW_EVERYONE_IF_NO_ACL_FOUND.name, SUPER_USERS.name];
        let has_acls = |image: &&Arc<Image>| image.membership().switches.contains_key(class);
        let Some(image) = self.brokers[at].image.as_ref().filter(has_acls) else { return usual };
        // A majority could change the switches on purpose.
        let is_minority = at == 0 && image.brokers().len() > 1 && self.options.membership.is_none();
        let more_users = format!("{};{GUEST}", ADMIN.user);
        let own = match number % 4 {
            0 => return usual,
            1 if is_minority => vec![(class, "none")],
            2 if is_minority => vec![(class, "standard"), (everyone, "true"), (users, more_users.as_str())],
            _ => Vec::new(),
        };
        let rest = usual.iter().filter(|(key, _)| ![class, everyone, users].contains(key));
        BrokerConfig::new(rest.chain(own)).unwrap_or_else(|error| panic!("the other file is wrong: {error:?}"))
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
