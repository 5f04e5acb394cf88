//! The stored form of a password (security S5), and the file of a cluster's first users.

use std::collections::BTreeSet;

use millrace_types::{ErrorCode, ScramMechanism, Secret};
use serde::{Deserialize, Serialize};

use crate::item_error::{ItemError, Outcome};

/// The longest name of a user with a password, in bytes.
const MAX_NAME_LEN: usize = 255;
/// The longest salt in bytes. Kafka's tools send about 26.
const MAX_SALT_LEN: usize = 256;
/// The most credentials in `initial.users.file`. They must fit into one entry of the metadata log.
const MAX_INITIAL: usize = 1_000;

/// The keys with which a broker checks a password. They are not enough to log in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The salt, which any client learns when it begins a SCRAM login.
    #[serde(with = "base64_bytes")]
    pub salt: Vec<u8>,
    /// The iterations of PBKDF2.
    pub iterations: u32,
    /// The `StoredKey` of RFC 5802, which checks the proof of a client.
    #[serde(with = "base64_secret")]
    pub stored_key: Secret<Vec<u8>>,
    /// The `ServerKey` of RFC 5802, which signs the last message of the broker.
    #[serde(with = "base64_secret")]
    pub server_key: Secret<Vec<u8>>,
}

/// The credential of one user for one mechanism.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserCredential {
    /// The user's name, without `User:`.
    pub name: String,
    /// The mechanism whose hash function has made the keys.
    pub mechanism: ScramMechanism,
    /// The salt, the iterations and the keys.
    #[serde(flatten)]
    pub credential: Credential,
}

/// The content of `initial.users.file`, which is JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialUsers {
    /// The credentials. A user has one for each mechanism.
    pub users: Vec<UserCredential>,
}

fn unacceptable<T>(text: impl Into<String>) -> Outcome<T> {
    Err(ItemError::new(ErrorCode::UnacceptableCredential, text))
}

/// Checks the name of a user with a password.
///
/// # Errors
/// `UNACCEPTABLE_CREDENTIAL` if the name is empty or too long.
pub fn check_user_name(name: &str) -> Outcome<()> {
    match name.len() {
        0 => unacceptable("Username must not be empty"),
        1..=MAX_NAME_LEN => Ok(()),
        _ => unacceptable(format!("Username must not be longer than {MAX_NAME_LEN} bytes")),
    }
}

impl Credential {
    /// Checks that a client could log in with this credential and `mechanism`.
    ///
    /// # Errors
    /// `UNACCEPTABLE_CREDENTIAL` with the reason.
    pub fn check(&self, mechanism: ScramMechanism) -> Outcome<()> {
        let key_len = mechanism.key_len();
        if self.iterations < ScramMechanism::MIN_ITERATIONS {
            unacceptable("Too few iterations")
        } else if self.iterations > ScramMechanism::MAX_ITERATIONS {
            unacceptable("Too many iterations")
        } else if !(1..=MAX_SALT_LEN).contains(&self.salt.len()) {
            unacceptable(format!("The salt must have 1 to {MAX_SALT_LEN} bytes"))
        } else if self.stored_key.expose().len() != key_len || self.server_key.expose().len() != key_len {
            unacceptable(format!("The keys of {mechanism} must have {key_len} bytes"))
        } else {
            Ok(())
        }
    }
}

impl InitialUsers {
    /// Reads and checks the text of `initial.users.file`.
    ///
    /// # Errors
    /// Says why the file cannot be used. The text never quotes a key.
    pub fn parse(text: &str) -> Result<Self, String> {
        // The messages of the JSON parser quote unexpected values, so only the position is passed on.
        let users: Self = serde_json::from_slice(text.as_bytes()).map_err(|error| {
            format!(
                "line {}, column {}: expected {{\"users\":[...]}}, each user with name, mechanism (SCRAM-SHA-256 or \
                 SCRAM-SHA-512), iterations, and salt, stored_key and server_key in base64",
                error.line(),
                error.column()
            )
        })?;
        users.check().map_err(|error| error.message)?;
        Ok(users)
    }

    /// Checks the number of credentials, and each of them.
    pub(crate) fn check(&self) -> Outcome<()> {
        if !(1..=MAX_INITIAL).contains(&self.users.len()) {
            return unacceptable(format!("it must have 1 to {MAX_INITIAL} credentials"));
        }
        let mut seen = BTreeSet::new();
        for (number, UserCredential { name, mechanism, credential }) in (1..).zip(&self.users) {
            if let Err(error) = check_user_name(name).and_then(|()| credential.check(*mechanism)) {
                return unacceptable(format!("credential {number}: {}", error.message));
            }
            if !seen.insert((name, mechanism)) {
                return unacceptable(format!("the user {name:?} has two credentials for {mechanism}"));
            }
        }
        Ok(())
    }
}

mod base64_bytes {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use millrace_types::Secret;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(Secret::new(STANDARD.encode(bytes)).expose())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = Secret::new(String::deserialize(deserializer)?);
        STANDARD.decode(text.expose()).map_err(|_| D::Error::custom("a salt or a key is not base64"))
    }
}

pub(super) mod base64_secret {
    use millrace_types::Secret;
    use serde::{Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(secret: &Secret<Vec<u8>>, serializer: S) -> Result<S::Ok, S::Error> {
        super::base64_bytes::serialize(secret.expose(), serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Secret<Vec<u8>>, D::Error> {
        super::base64_bytes::deserialize(deserializer).map(Secret::new)
    }
}
