//! The state that the logins of all connections of one client share: credentials, nonces and stretched passwords.

use std::collections::VecDeque;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millrace_protocol::scram;
use millrace_types::{SaslMechanism, ScramMechanism, Secret};

use super::Credentials;

/// The number of stretched passwords that a client keeps. The brokers of a cluster normally share one salt per user.
const SALTED_MAX: usize = 16;

/// The inputs of PBKDF2, which stretches a password for SCRAM and takes milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pbkdf2Input {
    pub(super) mechanism: ScramMechanism,
    pub(super) password: Secret,
    pub(super) salt: Vec<u8>,
    pub(super) iterations: u32,
}

impl Pbkdf2Input {
    pub(crate) fn run(&self) -> Secret<Vec<u8>> {
        scram::salted_password(self.mechanism, self.password.expose().as_bytes(), &self.salt, self.iterations)
    }
}

/// Slow work that a login leaves to the host (the code that owns the sockets).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Task {
    /// Run this, then call `Cluster::stretched`.
    Stretch(Pbkdf2Input),
    /// Get a token, then call `Cluster::token_fetched`.
    FetchToken,
}

/// The credentials of one client, and the results that its logins reuse.
#[derive(Debug)]
pub(crate) struct Login {
    /// `None` means that the host fetches a token for each login.
    pub(super) credentials: Option<Credentials>,
    entropy: Secret<[u8; 32]>,
    nonces: u64,
    salted: VecDeque<(Pbkdf2Input, Secret<Vec<u8>>)>,
    /// Whether the host runs tasks. Otherwise a login stretches the password itself.
    has_helper: bool,
    /// The tasks without a result, each with whether the host has taken it. Logins that need the same task share it.
    tasks: Vec<(Task, bool)>,
}

impl Login {
    pub(crate) fn new(credentials: Option<Credentials>, entropy: [u8; 32], has_helper: bool) -> Self {
        Self { credentials, entropy: entropy.into(), nonces: 0, salted: VecDeque::new(), has_helper, tasks: Vec::new() }
    }

    pub(super) fn mechanism(&self) -> SaslMechanism {
        self.credentials.as_ref().map_or(SaslMechanism::OAuthBearer, Credentials::mechanism)
    }

    /// Returns a nonce that nobody can predict from the earlier ones.
    pub(super) fn nonce(&mut self) -> String {
        self.nonces += 1;
        URL_SAFE_NO_PAD.encode(scram::hmac(ScramMechanism::Sha256, self.entropy.expose(), &self.nonces.to_be_bytes()))
    }

    /// Returns the result of `stretch`, or `None` if the caller must wait for the host.
    pub(super) fn salted(&mut self, stretch: &Pbkdf2Input) -> Option<Secret<Vec<u8>>> {
        if let Some((_, salted)) = self.salted.iter().find(|(known, _)| known == stretch) {
            return Some(salted.clone());
        }
        if self.has_helper {
            self.request(Task::Stretch(stretch.clone()));
            return None;
        }
        let salted = stretch.run();
        self.stretched(stretch.clone(), salted.clone());
        Some(salted)
    }

    pub(crate) fn stretched(&mut self, stretch: Pbkdf2Input, salted: Secret<Vec<u8>>) {
        self.finished(&Task::Stretch(stretch.clone()));
        self.salted.truncate(SALTED_MAX - 1);
        self.salted.push_front((stretch, salted));
    }

    pub(crate) fn add_salted(&mut self, salt: Vec<u8>, iterations: u32, salted: Secret<Vec<u8>>) {
        if let Some(Credentials::Scram { mechanism, password, .. }) = self.credentials.clone() {
            self.stretched(Pbkdf2Input { mechanism, password, salt, iterations }, salted);
        }
    }

    pub(super) fn request(&mut self, task: Task) {
        if !self.tasks.iter().any(|(known, _)| *known == task) {
            self.tasks.push((task, false));
        }
    }

    pub(crate) fn finished(&mut self, task: &Task) {
        self.tasks.retain(|(known, _)| known != task);
    }

    pub(crate) fn poll_task(&mut self) -> Option<Task> {
        let (task, is_taken) = self.tasks.iter_mut().find(|(_, is_taken)| !is_taken)?;
        *is_taken = true;
        Some(task.clone())
    }
}
