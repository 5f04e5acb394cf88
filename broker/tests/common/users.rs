//! Writes an `initial.users.file` for the tests.

use std::path::Path;

use millrace_metadata::security::{InitialUsers, UserCredential};
use millrace_node::login::derive_credential;
use millrace_protocol::scram::salted_password;
use millrace_types::ScramMechanism;

/// Writes `users.json` into `folder`, with both SCRAM mechanisms for each name and password. Returns the setting
/// `initial.users.file=PATH`. The folder must not be a broker's data directory.
pub fn initial_users(folder: &Path, users: &[(&str, &str)]) -> String {
    let credentials = |(name, password): &(&str, &str)| {
        ScramMechanism::EVERY.iter().map(|mechanism| credential(name, password, *mechanism)).collect::<Vec<_>>()
    };
    let file = InitialUsers { users: users.iter().flat_map(credentials).collect() };
    let path = folder.join("users.json");
    std::fs::write(&path, serde_json::to_vec(&file).expect("JSON")).expect("written");
    format!("initial.users.file={}", path.display())
}

fn credential(name: &str, password: &str, mechanism: ScramMechanism) -> UserCredential {
    let salt = format!("salt of {name}").into_bytes();
    let iterations = ScramMechanism::MIN_ITERATIONS;
    let salted = salted_password(mechanism, password.as_bytes(), &salt, iterations);
    let credential = derive_credential(mechanism, salted.expose(), salt, iterations);
    UserCredential { name: name.to_owned(), mechanism, credential }
}
