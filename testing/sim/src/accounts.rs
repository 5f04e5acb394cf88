//! The users and passwords of the runs with security.
//!
//! Stretching a password with PBKDF2 takes longer than thousands of events. So there are only a few passwords, each has
//! a fixed salt, and each is stretched once per process.

use std::sync::OnceLock;

use millrace_metadata::security::{Credential, InitialUsers, UserCredential};
use millrace_node::login::derive_credential;
use millrace_protocol::scram::salted_password;
use millrace_types::{ScramMechanism, Secret};

/// The super user, as whom both administrators log in.
pub const ADMIN: Account = Account { user: "admin", password: Password(0) };
/// The user of all producers and consumers that the other profiles have too. Its rights and password never change.
pub const WORKER: Account = Account { user: "worker", password: Password(1) };
/// A user with a valid password, to whom no ACL grants anything.
pub const OUTSIDER: Account = Account { user: "stranger", password: Password(2) };
/// The user who takes all the memory that it can get. It owns the groups that begin with its name.
pub const GREEDY: Account = Account { user: "greedy", password: Password(2) };
/// The user whose rights and password come and go.
pub const GUEST: &str = "guest";
/// The passwords that the guest has during the faults.
pub const GUEST_PASSWORDS: [Password; 3] = [Password(3), Password(4), Password(5)];
/// The password that the guest gets after the faults.
pub const FINAL_PASSWORD: Password = Password(6);

const PASSWORDS: usize = 7;

/// One of the fixed passwords.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Password(usize);

/// The name and the password with which a client logs in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Account {
    /// The name, without `User:`.
    pub user: &'static str,
    /// The password.
    pub password: Password,
}

impl Password {
    /// Returns the password from which `credential` was made.
    #[must_use]
    pub fn of(credential: &Credential) -> Option<Self> {
        (0..PASSWORDS).map(Self).find(|password| password.salt() == credential.salt)
    }

    /// Returns the password in clear.
    #[must_use]
    pub fn text(self) -> String {
        format!("password-{}", self.0)
    }

    /// Returns the salt, which no other password has.
    #[must_use]
    pub fn salt(self) -> Vec<u8> {
        format!("salt-{}", self.0).into_bytes()
    }

    /// Returns the password after [`ScramMechanism::MIN_ITERATIONS`] iterations of PBKDF2.
    #[must_use]
    pub fn salted(self, mechanism: ScramMechanism) -> &'static Secret<Vec<u8>> {
        static SALTED: [OnceLock<Secret<Vec<u8>>>; 2 * PASSWORDS] = [const { OnceLock::new() }; 2 * PASSWORDS];
        SALTED[2 * self.0 + usize::from(mechanism == ScramMechanism::Sha512)].get_or_init(|| {
            salted_password(mechanism, self.text().as_bytes(), &self.salt(), ScramMechanism::MIN_ITERATIONS)
        })
    }
}

/// Returns the content of every broker's `initial.users.file`.
#[must_use]
pub fn initial_users(mechanism: ScramMechanism, has_greedy_user: bool) -> InitialUsers {
    let user = |Account { user, password }| {
        let salt = password.salt();
        let iterations = ScramMechanism::MIN_ITERATIONS;
        let credential = derive_credential(mechanism, password.salted(mechanism).expose(), salt, iterations);
        UserCredential { name: String::from(user), mechanism, credential }
    };
    let all = [ADMIN, WORKER, OUTSIDER].into_iter().chain(has_greedy_user.then_some(GREEDY));
    InitialUsers { users: all.map(user).collect() }
}
