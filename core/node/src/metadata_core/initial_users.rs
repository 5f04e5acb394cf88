//! Proposes the users of `initial.users.file` until the cluster has a user.
//!
//! Every broker with such a file proposes it. The metadata log creates the users only in a cluster that never had one,
//! so the first proposal wins and the others change nothing.

use std::time::Duration;

use millrace_metadata::membership::Feature;
use millrace_metadata::security::{InitialUsers, SecurityCommand, SecurityResult};
use millrace_metadata::{Command, CommandResult, Image};
use millrace_types::Instant;

/// The delay before a failed proposal is repeated.
const RETRY: Duration = Duration::from_secs(1);

/// The users that this broker still has to propose.
#[derive(Debug, Default)]
pub(super) struct PendingUsers {
    /// `None` without a file, and once the cluster has had a user.
    users: Option<InitialUsers>,
    /// The ticket of the command that waits for its result.
    ticket: Option<u64>,
    retry_at: Option<Instant>,
    has_logged_wait: bool,
    has_logged_failure: bool,
}

impl PendingUsers {
    pub(super) fn new(users: Option<InitialUsers>) -> Self {
        Self { users, ..Self::default() }
    }

    /// Returns the command to submit under `ticket`, if one is due. The broker is registered in `image`.
    pub(super) fn due(&mut self, now: Instant, image: &Image, ticket: u64) -> Option<Command> {
        self.users.take_if(|_| image.security().has_had_users());
        self.retry_at.take_if(|at| *at <= now);
        let users = self.users.as_ref()?;
        if !image.membership().supports(Feature::Security) {
            if !std::mem::replace(&mut self.has_logged_wait, true) {
                tracing::info!(
                    "the users of `initial.users.file` are created once the cluster is finalized: a new cluster does \
                     that when all brokers have started, and an upgraded one with `millrace cluster finalize`"
                );
            }
            return None;
        }
        if self.ticket.is_some() || self.retry_at.is_some() || !image.membership().is_open() {
            return None;
        }
        self.ticket = Some(ticket);
        Some(Command::Security(SecurityCommand::CreateInitialUsers(users.clone())))
    }

    /// Takes note of the result of any command. Only the result of the own proposal has an effect.
    pub(super) fn answered(&mut self, now: Instant, ticket: u64, result: &CommandResult) {
        if self.ticket.take_if(|own| *own == ticket).is_none() {
            return;
        }
        if let CommandResult::Security(SecurityResult::InitialUsers { created }) = result {
            if *created {
                tracing::info!("created the users of `initial.users.file`");
            }
            self.users = None;
            return;
        }
        self.retry_at = Some(now.after(RETRY));
        if !std::mem::replace(&mut self.has_logged_failure, true) {
            tracing::warn!(?result, "cannot create the users of `initial.users.file` yet; the broker keeps trying");
        }
    }

    /// The time at which [`PendingUsers::due`] must be called again, even if nothing else happens.
    pub(super) fn deadline(&self) -> Instant {
        self.retry_at.unwrap_or(Instant::NEVER)
    }
}
