//! The first administrator: a random password in files for clients, and its salted keys in a file for the brokers.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millrace_metadata::security::{InitialUsers, UserCredential};
use millrace_node::login::derive_credential;
use millrace_protocol::scram::salted_password;
use millrace_server::config::security_dir;
use millrace_types::{Principal, ScramMechanism, Secret};

use super::files::{self, FileAccess};
use super::hosts::Hosts;
use super::instructions::{Dialect, settings};
use crate::error::CliError;

/// Checks the name of a user. It becomes part of file names and of `super.users`, so few characters are allowed.
pub(super) fn name(text: &str) -> Result<String, String> {
    let name = text.trim();
    let name = name.strip_prefix("User:").unwrap_or(name);
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-@".contains(c));
    if !is_plain || !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || name.len() > 64 {
        return Err("use up to 64 letters, digits and . _ - @, with a letter or a digit first".to_owned());
    }
    if Principal::user(name).is_anonymous() {
        return Err("this is the name of clients that have not logged in".to_owned());
    }
    Ok(name.to_owned())
}

/// Creates the administrator unless there is one, and returns the text of the brokers' `initial.users.file`.
pub(super) fn ensure(root: &Path, wanted: Option<&str>, broker: Option<&Hosts>) -> Result<Secret, CliError> {
    let path = root.join(security_dir::USERS);
    let text = files::keep_or_create(&path, || {
        let name = wanted.unwrap_or("admin");
        let password = Secret::new(URL_SAFE_NO_PAD.encode(millrace_server::random::bytes::<24>()));
        // The password is written before its keys. After a crash between the two, the next run starts again.
        for dialect in [Dialect::Java, Dialect::Librdkafka] {
            let text = Secret::new(settings(dialect, root, broker, name, password.expose()));
            files::write(&dialect.file(root, name), text.expose(), FileAccess::Owner)?;
        }
        let users = ScramMechanism::EVERY.iter().map(|mechanism| credential(name, *mechanism, &password)).collect();
        let text = serde_json::to_string_pretty(&InitialUsers { users });
        text.map(|text| Secret::new(text + "\n")).map_err(|error| files::failed("write", &path, &error))
    })?;
    match (name_in(root)?, wanted) {
        (found, Some(wanted)) if found != wanted => Err(CliError::new(format!(
            "{} has the administrator {found} already: add more users with `millrace user add NAME`",
            root.display()
        ))),
        _ => Ok(text),
    }
}

/// Returns the name of the administrator that was created in `root`.
pub(super) fn name_in(root: &Path) -> Result<String, CliError> {
    let path = root.join(security_dir::USERS);
    let names = security_dir::user_names(&path).map_err(|reason| files::failed("use", &path, &reason))?;
    names.into_iter().next().ok_or_else(|| files::failed("read", &path, &"it has no user"))
}

fn credential(name: &str, mechanism: ScramMechanism, password: &Secret) -> UserCredential {
    let salt = millrace_server::random::bytes::<{ ScramMechanism::PAIRED_SALT_LEN }>().to_vec();
    let iterations = ScramMechanism::MIN_ITERATIONS;
    let salted = salted_password(mechanism, password.expose().as_bytes(), &salt, iterations);
    UserCredential {
        name: name.to_owned(),
        mechanism,
        credential: derive_credential(mechanism, salted.expose(), salt, iterations),
    }
}
