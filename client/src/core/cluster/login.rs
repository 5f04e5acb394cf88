//! Drives the logins of all connections, and hands their slow work to the host (the code that owns the sockets).

use std::sync::Arc;

use kafka_protocol::messages::ResponseKind;
use millrace_types::{Instant, Secret};

use super::{Cluster, ConnectionId};
use crate::core::connection::Connection;
use crate::core::login::{Credentials, Login, Pbkdf2Input, Task};
use crate::error::{ClientError, Result};

impl Cluster {
    /// Makes every new connection log in with `credentials`. Call it before the first `advance`, and again to replace a
    /// password or token for later logins.
    ///
    /// SCRAM derives its nonces from `entropy`, which must be new, secret and random for each call. The first SCRAM
    /// login stretches the password inside [`Machine::frame`](crate::core::Machine::frame), which takes milliseconds.
    ///
    /// # Errors
    /// A user name, password or token is empty, or has characters that its mechanism cannot send.
    pub fn log_in(&mut self, credentials: Credentials, entropy: [u8; 32]) -> Result<()> {
        credentials.validate()?;
        self.login = Some(Login::new(Some(credentials), entropy, false));
        Ok(())
    }

    /// Spares the SCRAM logins the stretching of their password, if the broker names this `salt` and these `iterations`.
    ///
    /// `salted` is the result of PBKDF2 for the password of the preceding [`Cluster::log_in`]. A host with many clients
    /// of one user can compute it once for all of them.
    pub fn add_salted_password(&mut self, salt: Vec<u8>, iterations: u32, salted: Secret<Vec<u8>>) {
        if let Some(login) = &mut self.login {
            login.add_salted(salt, iterations, salted);
        }
    }

    /// Like [`Cluster::log_in`], for a host that runs the tasks of [`Cluster::poll_task`]. Without `credentials`, the
    /// host has to fetch a token for each login.
    pub(crate) fn log_in_with_tasks(&mut self, credentials: Option<Credentials>, entropy: [u8; 32]) {
        self.login = Some(Login::new(credentials, entropy, true));
    }

    /// Returns the next task for the host.
    pub(crate) fn poll_task(&mut self) -> Option<Task> {
        self.login.as_mut()?.poll_task()
    }

    /// Passes in the result of [`Task::Stretch`].
    pub(crate) fn stretched(&mut self, now: Instant, stretch: Pbkdf2Input, salted: Secret<Vec<u8>>) {
        let Some(login) = &mut self.login else { return };
        login.stretched(stretch, salted);
        self.resume_logins(now, None);
    }

    /// Passes in the result of [`Task::FetchToken`]. After a failure, the waiting connections are closed and retried.
    pub(crate) fn token_fetched(&mut self, now: Instant, token: std::result::Result<Secret, String>) {
        let Some(login) = &mut self.login else { return };
        login.finished(&Task::FetchToken);
        let check = |token: Secret| Credentials::Token(token.clone()).validate().map(|()| token);
        let reason: Arc<str> = match token.and_then(|token| check(token).map_err(|error| error.to_string())) {
            Ok(token) => return self.resume_logins(now, Some(&token)),
            Err(reason) => Arc::from(format!("there is no token for the login: {reason}")),
        };
        for id in self.connections_where(|connection| connection.exchange.as_ref().is_some_and(|it| it.needs_token())) {
            let Some((_, connection)) = self.connections.get(&id) else { continue };
            let addresses = Arc::clone(&connection.address);
            self.close(now, id, &ClientError::NoBroker { addresses, reason: Arc::clone(&reason) });
        }
    }

    fn resume_logins(&mut self, now: Instant, token: Option<&Secret>) {
        for id in self.connections_where(|connection| connection.exchange.is_some()) {
            let (Some(login), Some((_, connection))) = (&mut self.login, self.connections.get_mut(&id)) else {
                continue;
            };
            let Some(step) = connection.exchange.as_mut().map(|it| it.resume(login, token)) else { continue };
            let arrival = connection.take_step(now, step);
            self.arrived(now, id, arrival);
        }
    }

    /// Logs in again on the connections whose session is about to end.
    pub(super) fn renew_sessions(&mut self, now: Instant) {
        if self.login.is_some() {
            for id in self.connections_where(|connection| connection.can_renew(now)) {
                self.begin_login(now, id);
            }
        }
    }

    pub(super) fn begin_login(&mut self, now: Instant, id: ConnectionId) {
        let (Some(login), Some((_, connection))) = (&self.login, self.connections.get_mut(&id)) else { return };
        let arrival = connection.begin_login(now, login, self.config.connect_timeout);
        self.arrived(now, id, arrival);
    }

    pub(super) fn login_answered(&mut self, now: Instant, id: ConnectionId, response: ResponseKind) {
        let (Some(login), Some((_, connection))) = (&mut self.login, self.connections.get_mut(&id)) else { return };
        let Some(step) = connection.exchange.as_mut().map(|it| it.answered(login, response)) else { return };
        let arrival = step.and_then(|step| connection.take_step(now, step));
        self.arrived(now, id, arrival);
    }

    fn connections_where(&self, wanted: impl Fn(&Connection) -> bool) -> Vec<ConnectionId> {
        self.connections.iter().filter(|(_, (_, connection))| wanted(connection)).map(|(id, _)| *id).collect()
    }
}
